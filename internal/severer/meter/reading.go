package meter

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// A server leaves data unread on purpose if it does other work for neglectTime.
	neglectTime = time.Second
	// minUploadSize of unread bytes are more likely an upload that the server slows down than a request.
	minUploadSize = 16 << 10
)

// readState says whether a server takes its input. Any activity leads back to reads.
type readState uint8

const (
	reads readState = iota
	// blocked means that the server has left input unread, and has done nothing since.
	blocked
	// provenNotReading means that enough of that input was from clients, and has waited for Reading.Timeout.
	provenNotReading
)

// reader follows the readState. The state outlasts the connections that showed it.
type reader struct {
	state readState
	// activeAt also counts probes and prompt reads, which a runtime such as Go's does while all handlers hang.
	activeAt time.Time
	// lastRequestAt dates the last request that the server has read.
	lastRequestAt time.Time
	// evidenceAt is when a scan last showed that something waits for the blocked server.
	evidenceAt time.Time
}

func (r *reader) isBlocked() bool { return r.state != reads }

func (r *reader) noteActive(at time.Time) {
	r.activeAt = timing.Latest(r.activeAt, at)
	if !r.activeAt.Before(r.evidenceAt) {
		r.state = reads
	}
}

// noteActivity reads the kernel's timestamps of a connection.
func (r *reader) noteActivity(t trackedConn, now time.Time) {
	if t.Written > 0 && !t.IsRetransmitting {
		r.noteActive(now.Add(-t.SinceSend))
	}
	if t.Read > 0 && t.Unread == 0 {
		r.noteActive(t.since)
		r.lastRequestAt = timing.Latest(r.lastRequestAt, t.since)
	}
}

// follow ends a scan.
func (r *reader) follow(now time.Time, ignoresInput, hasWaitingClient bool) {
	switch {
	case ignoresInput && now.After(r.activeAt):
		r.state, r.evidenceAt = max(r.state, blocked), now
	case r.isBlocked() && hasWaitingClient:
		r.evidenceAt = now
	case r.state == provenNotReading && now.Sub(r.evidenceAt) >= policy.StallMemory:
		r.state = blocked
	}
}

// Reading says when unread requests prove that a server doesn't read.
type Reading struct {
	Timeout time.Duration
	// HasProcessPerConn is true for a server such as PostgreSQL. A client may send more while its query runs.
	HasProcessPerConn bool
	// IsSuspect is true if the controller already doubts the server.
	IsSuspect bool
}

// provesNotReading reports whether enough requests of clients have been ignored for long enough.
func (m *Meter) provesNotReading(r Reading) bool {
	if m.port.IsStopped && r.IsSuspect {
		return true
	}
	queued, accepted := 0, 0
	for _, c := range m.conns {
		switch {
		case m.ignoredFor(c) < r.Timeout || !c.isClient() && !c.IsFromProxy:
		case c.IsQueued || m.port.IsStopped:
			queued++
		case c.Unread < minUploadSize && !c.HasCallerLeft && !r.HasProcessPerConn && (c.state == Unread || c.isOneWay()):
			accepted++
		}
	}
	switch {
	case m.now.Sub(m.startedAt) < policy.MinWatchTime:
		return false
	case m.port.IsStopped:
		return queued > 0
	}
	return queued+accepted >= policy.MinUnreadRequests && !m.mayBeStarting()
}

// hasIgnoredInput reports whether a request or a probe is unread, and the server does nothing else.
func (m *Meter) hasIgnoredInput() bool {
	for _, c := range m.conns {
		if m.ignoredFor(c) >= PromptTime {
			return true
		}
	}
	return min(m.queuedFor(), m.now.Sub(m.reader.activeAt)) >= PromptTime
}

// ignoredFor returns how long a connection has had input while the server did nothing at all.
func (m *Meter) ignoredFor(c trackedConn) time.Duration {
	if !c.HasInput() || c.EndsAtProxy || !c.IsQueued && m.reader.activeAt.Sub(c.since) > neglectTime {
		return 0
	}
	return m.now.Sub(timing.Latest(c.since, m.reader.activeAt))
}

// hasWaitingClient reports whether a client has waited since about the server's last work.
func (m *Meter) hasWaitingClient() bool {
	for _, c := range m.conns {
		if c.isClient() && c.state.Waits() && !c.since.Before(m.servedAt) && m.now.Sub(c.since) <= policy.MaxWait {
			return true
		}
	}
	return false
}
