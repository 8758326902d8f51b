package meter

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
)

// Stall returns what the last scan shows about the port. The caller adds what the Meter can't know.
func (m *Meter) Stall() policy.Stall {
	return policy.Stall{
		WatchedFor: m.now.Sub(m.startedAt), HasHistory: m.watchState == withHistory,
		SinceWork: m.now.Sub(m.servedAt), QueueStuckFor: m.queueStuckFor(),
	}
}

// Describe returns what the last scan shows about one of its connections.
func (m *Meter) Describe(c Conn) policy.Conn {
	t, isTracked := m.conns[c.ID]
	if !isTracked {
		t = m.track(c)
	}
	described := policy.Conn{IsClient: c.isClient(), IsQueued: c.IsQueued, IsBegun: m.hasReadRequest(t)}
	if t.state.Waits() {
		described.Wait = min(t.SinceSend, m.now.Sub(t.since))
	}
	return described
}

// IsActive reports whether the server has read or sent anything within a time, as Go's does in a deadlock.
func (m *Meter) IsActive(within time.Duration) bool {
	return !m.reader.isBlocked() && m.now.Sub(m.reader.activeAt) < within
}

// hasReadRequest reports whether the server has read a request on a connection, and hasn't finished its answer.
func (m *Meter) hasReadRequest(c trackedConn) bool {
	if m.reader.isBlocked() && c.since.Sub(m.reader.lastRequestAt) >= tick && c.state != Transfer {
		return false // it arrived after the server had stopped reading, so only a sidecar can have read it
	}
	return c.state.isBegun() || c.state == Unclear && m.endsWithRequest(c)
}

// endsWithRequest reports whether the client's last data on an Unclear connection is a request without an answer.
// The server's data at the same time is then a handshake, a ping, or the answer to an earlier request.
func (m *Meter) endsWithRequest(c trackedConn) bool {
	if !m.reader.isBlocked() {
		hasAnsweredNoneSince := c.since.Sub(m.servedAt) > reactionTime
		return hasAnsweredNoneSince || c.lacksOneAnswer()
	}
	age := m.reader.lastRequestAt.Sub(c.since)
	mayHaveBlockedServer := age < tick && !m.port.IsStopped
	return mayHaveBlockedServer || c.lacksOneAnswer() && age < policy.BlindTime
}
