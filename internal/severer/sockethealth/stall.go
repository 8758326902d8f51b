package sockethealth

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// minStallWatchTime is how long scans must have seen a connection wait. The kernel's timestamps give the
	// rest of its waiting time.
	minStallWatchTime = 400 * time.Millisecond
	// A server neglects data on purpose if it did other work neglectTime after the data had arrived.
	neglectTime = time.Second
	// minQuietForRescan is longer than a working server leaves all of its connections alone while one waits.
	minQuietForRescan = 200 * time.Millisecond
	// stallRescanDelay is the longest time between two scans while connections wait.
	stallRescanDelay = 500 * time.Millisecond
	// minBackPressureBytes of unread data are more likely an upload that the server slows down than a request.
	minBackPressureBytes = 16 << 10
	// BusyWorkersTimeout is how long new connections may wait for a server that holds other connections. All
	// of its workers may have long requests.
	BusyWorkersTimeout = 10 * time.Second
	// maxStartupTime is how long a server that has never served may listen without accepting.
	maxStartupTime = time.Minute
	// StallMemory is how long a stall lasts after its connections have gone, if the server shows no work. A
	// hung server without connections looks like an idle one, and only new clients can show which it is.
	StallMemory = time.Minute
)

// StallConfig configures a StallDetector. The zero value means that a server needs none.
type StallConfig struct {
	// Timeout is how long connections may wait while the server does nothing.
	Timeout time.Duration
	// IsOnlyEvidence is true if no probe checks the result. The detector then ignores all waiting that a healthy
	// server can cause, and remembers a stall for StallMemory.
	IsOnlyEvidence bool
}

// StallDetector finds a stall of a server that gets few probes or none: connections wait, and the server
// accepts, reads and sends nothing. Unlike Tracker, it dates the wait by the kernel's timestamps, so it needs
// few scans. It also works if connections are too short for any scan to see them. These rules avoid false
// alarms:
//
//   - Two connections must wait, and the server must have served before. If a signal has stopped the processes
//     that listen, one connection is enough.
//   - Data that the server left unread while it did other work doesn't count.
//
// With StallConfig.IsOnlyEvidence, and unless the server is stopped:
//
//   - Much unread data doesn't count, and neither does data from a client that has left.
//   - Unread data doesn't count if each connection may have its own process, as in PostgreSQL. The client may
//     have sent more while a query waits for a lock.
//   - If only new connections wait, and the server holds others, it gets BusyWorkersTimeout.
//
// Only one goroutine may use it.
type StallDetector struct {
	cfg StallConfig
	// last is the last finished scan, or nil. The fields below start again with each new listening socket.
	last           *StallScan
	listeningSince time.Time
	// lastWorkAt is when the server last accepted, read or sent something. lastUnseenAcceptAt is when the pod
	// last accepted a connection that no scan saw, possibly on another port.
	lastWorkAt, lastUnseenAcceptAt time.Time
	hasRead, hasAccepted           bool
	// stallSeenAt is when a scan last showed the present stall, or zero. wasStopped is true if a signal was
	// the cause then.
	stallSeenAt time.Time
	wasStopped  bool
}

// NewStallDetector returns a StallDetector without history.
func NewStallDetector(cfg StallConfig) *StallDetector { return &StallDetector{cfg: cfg} }

// ServerProcesses describes the processes of a server. The detector asks only if connections have waited long.
type ServerProcesses interface {
	// Count returns the number of the pod's processes, including its sandbox, or 0 if that isn't known.
	Count() int
	// AreListenersStopped reports whether a signal has stopped all processes that listen on the port.
	AreListenersStopped() bool
}

// Stall is the result of one scan.
type Stall struct {
	// Detail describes the stall to users. It is empty if there is none.
	Detail string
	// RescanAfter is when the next scan should follow, or zero if there is no hurry.
	RescanAfter time.Duration
}

// Finish ends a scan. isSuspect is true if the server has the status Suspect or worse, which may date from
// before this detector.
func (d *StallDetector) Finish(scan *StallScan, processes ServerProcesses, isSuspect bool) Stall {
	if d.last == nil || !slices.ContainsFunc(scan.listenerIDs, func(id uint64) bool { return slices.Contains(d.last.listenerIDs, id) }) {
		*d, scan.previous = StallDetector{cfg: d.cfg, listeningSince: scan.now}, nil
	}
	if len(scan.listenerIDs) == 0 {
		return Stall{}
	}
	isAfterGap := d.last == nil || scan.now.Sub(d.last.now) > 2*stallRescanDelay
	d.recordWork(scan)
	d.last, scan.previous = scan, nil

	now, waits := scan.now, d.countWaits(scan)
	isQuiet := now.Sub(d.lastWorkAt) >= d.cfg.Timeout
	wasStalled := d.cfg.IsOnlyEvidence && !d.stallSeenAt.IsZero()
	var stall Stall
	switch {
	case !isQuiet:
	case (waits.overdue > 0 || wasStalled || d.cfg.IsOnlyEvidence && isSuspect) && processes.AreListenersStopped():
		d.stallSeenAt, d.wasStopped = now, true
		stall.Detail = "a signal has stopped the server, so it accepts and reads nothing"
	case d.provesStall(scan, waits, processes), wasStalled && scan.queueLength > 0:
		d.stallSeenAt, d.wasStopped = now, false
		stall.Detail = fmt.Sprintf("%d connections wait, and the server has accepted, read and sent nothing for %v",
			max(waits.overdue, int(scan.queueLength)), roundTo100ms(max(waits.longest, d.cfg.Timeout)))
	case wasStalled && !d.wasStopped && now.Sub(d.stallSeenAt) < StallMemory:
		stall.Detail = "the server has done nothing since connections waited for it"
	}
	if stall.Detail != "" {
		stall.RescanAfter = stallRescanDelay
		return stall
	}
	d.stallSeenAt = time.Time{}
	if !waits.nextDueAt.IsZero() && (isAfterGap || now.Sub(d.lastWorkAt) >= minQuietForRescan) {
		stall.RescanAfter = min(stallRescanDelay, waits.nextDueAt.Sub(now))
	}
	return stall
}

// recordWork notes what the server has done since the last scan.
func (d *StallDetector) recordWork(scan *StallScan) {
	d.lastWorkAt = timing.Latest(d.lastWorkAt, scan.lastWorkAt)
	d.hasRead, d.hasAccepted = d.hasRead || scan.hasRead, d.hasAccepted || scan.acceptedConns > 0
	if scan.hasAcceptedQueuedConn() {
		d.lastWorkAt, d.hasAccepted = scan.now, true
	}
	// The kernel has completed more connections than wait in the queue, so a process has accepted the others.
	if last := d.last; last != nil && last.queueLength == 0 && last.passiveOpens >= 0 && scan.passiveOpens > last.passiveOpens+scan.queueLength {
		d.hasAccepted = true
		if scan.previous != nil && scan.queueLength == 0 {
			d.lastUnseenAcceptAt = scan.now
		}
	}
}

// waitCounts counts the connections that have waited for StallConfig.Timeout while the server did nothing.
type waitCounts struct {
	// overdue counts all of them. The next three leave out neglected data: queued are in the accept queue,
	// unread have unread data, and requests are those of unread that look like a request of a waiting client.
	overdue, queued, unread, requests int
	// queuedLong counts the connections that have been queued for BusyWorkersTimeout.
	queuedLong int
	longest    time.Duration
	// nextDueAt is when another connection becomes overdue, or zero.
	nextDueAt time.Time
}

func (d *StallDetector) countWaits(scan *StallScan) (w waitCounts) {
	neglectedBefore := timing.Latest(d.lastWorkAt, d.listeningSince).Add(-neglectTime)
	for _, c := range scan.waiting {
		since := timing.Latest(c.waitingSince, d.lastWorkAt)
		isNeglected := c.IsAccepted && c.waitingSince.Before(neglectedBefore)
		if dueAt := timing.Latest(since.Add(d.cfg.Timeout), c.firstSeenAt.Add(minStallWatchTime)); dueAt.After(scan.now) {
			if !isNeglected {
				w.nextDueAt = timing.Earliest(w.nextDueAt, dueAt)
			}
			continue
		}
		w.overdue, w.longest = w.overdue+1, max(w.longest, scan.now.Sub(since))
		switch {
		case isNeglected:
		case c.IsAccepted:
			if w.unread++; c.BytesUnread < minBackPressureBytes && !c.HasClientLeft {
				w.requests++
			}
		default:
			if w.queued++; scan.now.Sub(since) >= BusyWorkersTimeout {
				w.queuedLong++
			}
		}
	}
	return w
}

// provesStall reports whether enough connections wait for a server that no signal has stopped.
func (d *StallDetector) provesStall(scan *StallScan, w waitCounts, processes ServerProcesses) bool {
	if !d.hasRead {
		w.unread, w.requests = 0, 0
	}
	if !d.hasAccepted && scan.now.Sub(d.listeningSince) < maxStartupTime || w.queued+w.unread < minStuckConnsForHang {
		return false
	}
	switch {
	case !d.cfg.IsOnlyEvidence:
		return true
	case scan.now.Sub(d.lastUnseenAcceptAt) < d.cfg.Timeout:
		return false
	case w.queued == 0:
		const sandboxAndListener = 2
		return w.requests >= minStuckConnsForHang && processes.Count() < scan.acceptedConns+sandboxAndListener
	}
	return scan.acceptedConns == 0 || w.requests > 0 || w.queuedLong >= minStuckConnsForHang
}
