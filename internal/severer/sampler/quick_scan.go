package sampler

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/severer/meter"
	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// A quick scan looks at activeConns of the most recently used connections. Until one shows work, it goes on with up
// to spareConnsPerScan of maxSpareConns random ones. A client's pool may use any of them next.
const activeConns, spareConnsPerLook, spareConnsPerScan, maxSpareConns = 8, 4, 16, 96

// recentWork is the age of an answer that ends a quick scan. A longer one would delay the report of a stall.
const recentWork = 1500 * time.Millisecond

// connSample is a sample of a server's connections, from the last full scan.
type connSample struct {
	active, spare []sockets.Socket
	// offered counts the connections that the sample was drawn from. nextSpare is an index into spare.
	offered, nextSpare int
	// hasShrunk is true if a sampled connection has ended.
	hasShrunk bool
	// hadInput is true if the last quick scan found something that the server had yet to take.
	hadInput bool
	// lastSendAt is when the server last sent on a sampled connection. lastAnswerAt leaves streams out.
	lastSendAt, lastAnswerAt time.Time
}

func (s *connSample) add(c sockets.Socket, random *timing.Source) {
	s.offered++
	i, _ := slices.BinarySearchFunc(s.active, c, func(a, b sockets.Socket) int {
		return cmp.Compare(a.TCPInfo.TimeSinceLastReceive, b.TCPInfo.TimeSinceLastReceive)
	})
	s.active = slices.Insert(s.active, i, c)
	if len(s.active) <= activeConns {
		return
	}
	c, s.active = s.active[activeConns], s.active[:activeConns]
	c.TCPInfo = nil
	if len(s.spare) < maxSpareConns {
		s.spare = append(s.spare, c)
	} else if i := random.IntN(s.offered - activeConns); i < maxSpareConns {
		s.spare[i] = c
	}
}

// nextSpares returns the spare connections in turn.
func (s *connSample) nextSpares() []sockets.Socket {
	if s.nextSpare >= len(s.spare) {
		s.nextSpare = 0
	}
	next := s.spare[s.nextSpare:min(s.nextSpare+spareConnsPerLook, len(s.spare))]
	s.nextSpare += len(next)
	return next
}

// runQuickScan looks at the accept queue and the sample.
func (w *serverWatcher) runQuickScan(ctx context.Context, now time.Time) (needsFullScan bool, err error) {
	listeners, err := w.refreshListeners(ctx)
	if err != nil || len(listeners.Inodes) == 0 {
		return true, err
	}
	s, sinceFullScan := &w.sample, now.Sub(w.lastFullScanAt)
	hasInput, hasOldInput := listeners.Queued > 0, false
	look := func(conns []sockets.Socket) error {
		found := 0
		err := w.podSockets.Refresh(ctx, conns, func(socket sockets.Socket) {
			found++
			w.stuckFinder.noteIfNeglected(socket)
			c := podconns.Counters(socket)
			if c.Written > 0 {
				s.lastSendAt = timing.Latest(s.lastSendAt, now.Add(-c.SinceSend))
				s.lastAnswerAt = timing.Latest(s.lastAnswerAt, now.Add(-c.SinceAnswer()))
			}
			if c.SinceReceive < sinceFullScan+policy.MinWait { // the last full scan has judged older ones
				hasInput = hasInput || c.HasInput()
				hasOldInput = hasOldInput || c.HasInput() && c.SinceReceive >= meter.PromptTime
			}
		})
		s.hasShrunk = s.hasShrunk || found < len(conns)
		return err
	}
	err = look(s.active)
	s.lastAnswerAt = timing.Latest(s.lastAnswerAt, w.requests.silence.WorkedAt())
	isDoubtful := func() bool { return now.Sub(s.lastAnswerAt) >= recentWork || w.stuckFinder.hasSeveralProcesses() }
	for looked := 0; err == nil && looked < min(spareConnsPerScan, len(s.spare)) && isDoubtful(); looked += spareConnsPerLook {
		err = look(s.nextSpares())
	}
	inputWaits := hasOldInput || hasInput && s.hadInput
	s.hadInput = hasInput
	mayMissClients := isDoubtful() && (!w.requests.showClients(now) || w.stuckFinder.hasSeveralProcesses())
	return inputWaits || mayMissClients && w.isSampleOutdated(sinceFullScan), err
}

// isSampleOutdated reports whether the connections have changed since the last full scan.
func (w *serverWatcher) isSampleOutdated(age time.Duration) bool {
	return age >= minConnCountInterval && w.hasMoreSockets() || age >= shortConnRecountDelay && w.sample.hasShrunk
}

// refreshListeners looks the known listeners up, which is much cheaper than a list. That finds only one of the
// sockets that share a port, so these need the list.
func (w *serverWatcher) refreshListeners(ctx context.Context) (l podconns.Listeners, err error) {
	if err = w.podSockets.Refresh(ctx, w.listeners.Sockets, l.Add); err == nil && len(l.Sockets) == max(len(w.listeners.Sockets), 1) {
		return l, nil
	}
	return podconns.ListListeners(ctx, w.podSockets, w.target.Port, w.listeners.Families)
}

// hasMoreSockets reports whether the pod has clearly more sockets than at the last full scan. Requests on new
// connections pile up like that if the server answers none.
func (w *serverWatcher) hasMoreSockets() bool {
	return w.lastSocketCount >= 0 && (w.socketCount()-w.lastSocketCount)*largeCountChangeDivisor > w.lastSocketCount
}
