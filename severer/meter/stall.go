package meter

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// Stall returns what the last scan shows about the port. MaxLength and Silence stay zero, because the Meter can't know
// them. Package sever sets them.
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
	described := policy.Conn{IsClient: c.IsClient(), IsQueued: c.IsQueued, IsBegun: t.hasEarlierRequest || m.hasReadRequest(t)}
	described.GoesOnSending = t.goesOnSending(m.now.Sub(t.arrivedAt))
	if t.state.Waits() {
		described.Wait = min(t.SinceSend, m.now.Sub(t.arrivedAt))
	}
	return described
}

// IsActive reports whether the application isn't blocked, and has recently read or sent anything. An active application
// may still answer no client: a Go application in a deadlock goes on reading.
func (m *Meter) IsActive(within time.Duration) bool {
	return !m.reader.isBlocked() && m.now.Sub(m.reader.lastIOAt) < within
}

// IsBlocked reports whether the application has done nothing since it left input unread, or since a signal stopped it.
func (m *Meter) IsBlocked() bool { return m.reader.isBlocked() }

// hasReadRequest reports whether the application has read a request on a connection, and hasn't finished its answer.
func (m *Meter) hasReadRequest(c trackedConn) bool {
	if m.reader.isBlocked() && c.arrivedAt.Sub(m.reader.lastRequestAt) >= kernelTick && c.state != Transfer {
		// The request arrived after the application had stopped reading. If it was read at all, only a sidecar has read it.
		return false
	}
	return c.state.isBegun() || c.state == Unclear && m.endsWithRequest(c)
}

// endsWithRequest reports whether the client's last data on an Unclear connection is a request without an answer. The
// application has sent data at nearly the same time. If the result is true, that data was a handshake, a ping, or the
// answer to an earlier request.
func (m *Meter) endsWithRequest(c trackedConn) bool {
	if !m.reader.isBlocked() {
		// An answer would have advanced servedAt to the time of the request.
		hasAnsweredNoneSince := c.arrivedAt.Sub(m.servedAt) > reactionTime
		return hasAnsweredNoneSince || c.lacksOneAnswer()
	}
	// The last request that a blocked application has read may be the one that blocks it, unless a signal is the cause. An
	// earlier request counts only if no data has followed it, and it arrived shortly before the last one. Within one tick,
	// a quick answer looks like a quick next request. The client's next request then shows that it had its answer.
	age := m.reader.lastRequestAt.Sub(c.arrivedAt)
	mayHaveBlockedApp := age < kernelTick && !m.port.IsStopped
	return mayHaveBlockedApp || c.SinceSend >= c.SinceReceive && age < policy.BlindTime
}
