package sampler

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// A quick scan looks at the activeConns most recently used connections. If they show no recent answer, it goes on with
// spare connections, because a client's pool may use any connection next. The spares are a random sample of up to
// maxSpareConns of the other connections. One scan reads up to spareConnsPerScan of them, spareConnsPerLook at a time.
const activeConns, spareConnsPerLook, spareConnsPerScan, maxSpareConns = 8, 4, 16, 96

// maxRecentAnswerAge is how old an answer may be to show that the application works. A quick scan that finds such an
// answer skips the spare connections. A higher limit would delay the report of a stall.
const maxRecentAnswerAge = 1500 * time.Millisecond

// connSample is a sample of an application's connections, from the last full scan.
type connSample struct {
	active, spare []sockets.Socket
	// offered counts the connections that the sample was drawn from. nextSpare is an index into spare.
	offered, nextSpare int
	// hasSessions is true if one of active was a session at the full scan.
	hasSessions bool
	// hasShrunk is true if a sampled connection has ended.
	hasShrunk bool
	// hadInput is true if the last quick scan found a connection that the application had yet to accept, or unread data.
	hadInput bool
	// lastSendAt is when the application last sent anything on a sampled connection. lastAnswerAt is when it last answered
	// a request. Data that it sends later, as on a stream, doesn't count as an answer.
	lastSendAt, lastAnswerAt time.Time
	// stopCheckedAt is when a quick scan last looked for a stopped process.
	stopCheckedAt time.Time
}

// add offers a connection to the sample. active keeps the connections that have received data most recently, and spare
// a uniform random sample of the others.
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

func (s *connSample) noteSend(c meter.Conn, now time.Time) {
	if c.Written > 0 {
		s.lastSendAt = timing.Latest(s.lastSendAt, now.Add(-c.SinceSend))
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

// runQuickScan looks at the accept queue and the sampled connections. It asks for a full scan if nothing listens, if
// input waits for the application, if it may be stopped, or if an outdated sample may hide clients that wait.
func (w *podWatcher) runQuickScan(ctx context.Context, now time.Time) (needsFullScan bool, err error) {
	listeners, err := w.refreshListeners(ctx)
	if err != nil || len(listeners.Inodes) == 0 {
		return true, err
	}
	s, sinceFullScan := &w.sample, now.Sub(w.lastFullScanAt)
	hasInput, hasQueue, hasOldInput := listeners.Queued > 0, listeners.Queued > 0, false
	look := func(conns []sockets.Socket) error {
		found := 0
		err := w.podSockets.Refresh(ctx, conns, func(socket sockets.Socket) {
			found++
			w.stuckFinder.noteIfNeglected(socket)
			c := podconns.Counters(socket)
			s.noteSend(c, now)
			if c.Written > 0 {
				s.lastAnswerAt = timing.Latest(s.lastAnswerAt, now.Add(-c.SinceAnswer()))
			}
			// Skip older input, because the last full scan has judged it already.
			if c.SinceReceive < sinceFullScan+policy.MinWait {
				hasInput = hasInput || c.HasInput()
				hasQueue = hasQueue || c.IsQueuedInput()
				hasOldInput = hasOldInput || c.HasInput() && c.SinceReceive >= meter.PromptTime
			}
		})
		s.hasShrunk = s.hasShrunk || found < len(conns)
		return err
	}
	err = look(s.active)
	s.lastAnswerAt = timing.Latest(s.lastAnswerAt, w.requests.silence.WorkedAt())
	// In a pod with several processes, a recent answer shows only that one of them works.
	isDoubtful := func() bool {
		return now.Sub(s.lastAnswerAt) >= maxRecentAnswerAge || w.stuckFinder.hasSeveralProcesses()
	}
	for looked := 0; err == nil && looked < min(spareConnsPerScan, len(s.spare)) && isDoubtful(); looked += spareConnsPerLook {
		err = look(s.nextSpares())
	}
	inputWaits := hasOldInput || hasInput && s.hadInput
	s.hadInput = hasInput
	w.noteQueue(now, hasQueue)
	mayMissClients := isDoubtful() && (!w.requests.coversCurrentClients(now) || w.stuckFinder.hasSeveralProcesses())
	w.sessions.followSends(now, s.lastSendAt, w.hasSessions)
	w.mayBeStopped = w.hasStoppedSending(now)
	return inputWaits || w.mayBeStopped || mayMissClients && w.isSampleOutdated(sinceFullScan), err
}

// hasStoppedSending reports whether the application has fallen silent, and one of its processes is stopped. Its clients
// may only listen, so that no input would show this. It looks at the processes once in each silence.
func (w *podWatcher) hasStoppedSending(now time.Time) bool {
	s, processes := &w.sample, w.stuckFinder.processes
	if processes == nil || s.lastSendAt.IsZero() || now.Sub(s.lastSendAt) < maxRecentAnswerAge || s.stopCheckedAt.After(s.lastSendAt) {
		return false
	}
	s.stopCheckedAt = now
	return processes.IsAnyStopped()
}

// isSampleOutdated reports whether the connections have changed since the last full scan.
func (w *podWatcher) isSampleOutdated(age time.Duration) bool {
	return age >= minConnCountInterval && w.hasMoreSockets() || age >= shortConnRecountDelay && w.sample.hasShrunk
}

// refreshListeners returns the current state of the listening sockets. It first looks up the known ones, which is much
// cheaper than a listing. If a socket is missing, it lists them all. That also happens if several sockets share the
// port, because a lookup finds only one of them.
func (w *podWatcher) refreshListeners(ctx context.Context) (l podconns.Listeners, err error) {
	if err = w.podSockets.Refresh(ctx, w.listeners.Sockets, l.Add); err == nil && len(l.Sockets) == max(len(w.listeners.Sockets), 1) {
		return l, nil
	}
	return podconns.ListListeners(ctx, w.podSockets, w.target.Port, w.listeners.Families)
}

// hasMoreSockets reports whether the pod has clearly more sockets than at the last full scan. If the application
// answers nothing, the new connections of its clients pile up in this way.
func (w *podWatcher) hasMoreSockets() bool {
	return w.lastSocketCount >= 0 && (w.socketCount()-w.lastSocketCount)*largeCountChangeDivisor > w.lastSocketCount
}
