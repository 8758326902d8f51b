package meter

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// If an application still does other I/O more than deliberateUnreadTime after some data has arrived, the Meter assumes
	// that it leaves this data unread on purpose.
	deliberateUnreadTime = time.Second
	// minUploadSize is the number of unread bytes from which they are more likely an upload than a request. A healthy
	// application may leave an upload unread to slow it down.
	minUploadSize = 16 << 10
)

// readState says whether an application takes its input. The states change like this:
//
//   - reads becomes blocked when input has been ignored for PromptTime, or a signal has stopped the application.
//   - blocked becomes provenNotReading in Meter.Waits, if provesNotReading is true.
//   - provenNotReading becomes blocked again after policy.StallMemory without any waiting input or client.
//   - Both become reads as soon as the application does I/O again.
type readState uint8

const (
	reads readState = iota
	// blocked means that the application has left input unread, and has done nothing since.
	blocked
	// provenNotReading means that enough of the unread input came from clients, and has waited for Reading.Timeout.
	provenNotReading
)

// reader follows the readState. The state outlasts the connections that showed it, because a hung application without
// connections looks like an idle one.
//
// None of its times ever moves back.
type reader struct {
	state readState
	// ignoresMany is true if many requests have proved the present provenNotReading.
	ignoresMany bool
	// lastIOAt is when the application last accepted, read or sent anything. Unlike watch.servedAt, it also counts probes
	// and prompt reads. Go's runtime, for example, still reads while all handlers hang.
	lastIOAt time.Time
	// lastRequestAt is when the newest request arrived that the application has read completely. It is never later than
	// lastIOAt.
	lastRequestAt time.Time
	// waitSeenAt is when a scan last showed that input or a client waits for the blocked application. While the state isn't
	// reads, waitSeenAt is later than lastIOAt.
	waitSeenAt time.Time
}

func (r *reader) isBlocked() bool { return r.state != reads }

// noteIO notes I/O of the application. I/O from before waitSeenAt doesn't unblock the application, because each scan
// reports the same old timestamps again.
func (r *reader) noteIO(at time.Time) {
	r.lastIOAt = timing.Latest(r.lastIOAt, at)
	if !r.lastIOAt.Before(r.waitSeenAt) {
		r.state = reads
	}
}

// noteTimestamps notes the I/O that the kernel's timestamps of a connection show. The kernel doesn't record when a
// process reads. So if the application has read everything, the arrival of the data stands in for the time of the read.
func (r *reader) noteTimestamps(t trackedConn, now time.Time) {
	if t.Written > 0 && !t.IsRetransmitting {
		r.noteIO(now.Add(-t.SinceSend))
	}
	if t.Read > 0 && t.Unread == 0 {
		r.noteIO(t.arrivedAt)
		r.lastRequestAt = timing.Latest(r.lastRequestAt, t.arrivedAt)
	}
}

// follow updates the state at the end of a scan. ignoresInput is true if the application is stopped, or has ignored
// input for PromptTime. A waiting client doesn't make an application blocked, but renews waitSeenAt for a blocked
// application.
func (r *reader) follow(now time.Time, ignoresInput, hasWaitingClient bool) {
	switch {
	case ignoresInput && now.After(r.lastIOAt):
		r.state, r.waitSeenAt = max(r.state, blocked), now
	case r.isBlocked() && hasWaitingClient:
		r.waitSeenAt = now
	case r.state == provenNotReading && now.Sub(r.waitSeenAt) >= policy.StallMemory:
		r.state = blocked
	}
}

// Reading says when unread requests prove that an application doesn't read.
type Reading struct {
	// Timeout is how long the application must have ignored the requests.
	Timeout time.Duration
	// TimeoutForMany is a shorter time that is enough for policy.ManyUnreadRequests. Zero: Timeout applies to them too.
	TimeoutForMany time.Duration
	// HasProcessPerConn is true for an application such as PostgreSQL. Its client may send more while a query runs, so
	// unread data on an accepted connection is no evidence.
	HasProcessPerConn bool
	// IsSuspect is true if the controller already doubts the application.
	IsSuspect bool
}

// provesNotReading reports whether enough requests of clients have been ignored for long enough. A running application
// must have ignored policy.MinUnreadRequests. A stopped application needs only one, or a client that may only
// listen. It needs neither if the controller already doubts it.
func (m *Meter) provesNotReading(r Reading) bool {
	if m.port.IsStopped && r.IsSuspect {
		return true
	}
	queued, accepted := m.countIgnored(r, r.Timeout)
	switch {
	case m.now.Sub(m.startedAt) < policy.MinWatchTime:
		return false
	case m.port.IsStopped:
		return queued > 0 || m.hasClients() && m.now.Sub(m.stoppedAt) >= r.Timeout
	}
	return queued+accepted >= policy.MinUnreadRequests && !m.mayBeStarting()
}

// ignoresMany reports whether policy.ManyUnreadRequests have been ignored for Reading.TimeoutForMany.
func (m *Meter) ignoresMany(r Reading) bool {
	if r.TimeoutForMany == 0 || m.now.Sub(m.startedAt) < policy.MinWatchTime || m.mayBeStarting() {
		return false
	}
	queued, accepted := m.countIgnored(r, r.TimeoutForMany)
	return queued+accepted >= policy.ManyUnreadRequests
}

// countIgnored counts the requests of clients that have been ignored for a time.
func (m *Meter) countIgnored(r Reading, atLeast time.Duration) (queued, accepted int) {
	for _, c := range m.conns {
		switch {
		case m.ignoredFor(c) < atLeast || !c.IsClient() && !c.IsFromProxy:
		case c.IsQueued || m.port.IsStopped:
			// All input of a stopped application counts, also on accepted connections.
			queued++
		case c.Unread < minUploadSize && !c.HasCallerLeft && !r.HasProcessPerConn && (c.state == Unread || c.isCallerSendOnly()):
			// A running application may have a reason not to read an accepted connection, so fewer of these count.
			accepted++
		}
	}
	return queued, accepted
}

func (m *Meter) hasClients() bool {
	for _, c := range m.conns {
		if c.IsClient() && !c.HasCallerLeft {
			return true
		}
	}
	return false
}

// hasIgnoredInput reports whether a request or a probe has waited for PromptTime while the application did no I/O.
func (m *Meter) hasIgnoredInput() bool {
	for _, c := range m.conns {
		if m.ignoredFor(c) >= PromptTime {
			return true
		}
	}
	// The accept queue can also hold connections that were reset, which m.conns doesn't have.
	return min(m.queuedFor(), m.now.Sub(m.reader.lastIOAt)) >= PromptTime
}

// ignoredFor returns how long a connection has had input while the application did no I/O on any connection. It returns
// 0 for input that waits for a sidecar, and for input that the application leaves unread on purpose.
func (m *Meter) ignoredFor(c trackedConn) time.Duration {
	if !c.HasInput() || c.EndsAtProxy || !c.IsQueued && m.reader.lastIOAt.Sub(c.arrivedAt) > deliberateUnreadTime {
		return 0
	}
	return m.now.Sub(timing.Latest(c.arrivedAt, m.reader.lastIOAt))
}

// hasWaitingClient reports whether a client waits with a request that has arrived since the application's last work. A
// request that is older than policy.MaxWait doesn't count.
func (m *Meter) hasWaitingClient() bool {
	for _, c := range m.conns {
		if c.IsClient() && c.state.Waits() && !c.arrivedAt.Before(m.servedAt) && m.now.Sub(c.arrivedAt) <= policy.MaxWait {
			return true
		}
	}
	return false
}
