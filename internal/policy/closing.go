package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// A Meter without a history must have watched for a third of the deadline, or of blindTime if that is shorter. The
// kernel's timestamps give the rest.
const watchDivisor = 3

// Fate is the decision on one connection of a failed pod.
type Fate uint8

// Only Close lets the severer close a connection.
const (
	Close Fate = iota
	// NoClient means that the connection may be a probe of the kubelet.
	NoClient
	// Served means that the server works for clients.
	Served
	// TooEarly means that the stall hasn't lasted for Limits.Deadline.
	TooEarly
	// Begun means that the server has read the request, and that the stall hasn't lasted for Limits.Running.
	Begun
)

// FateOf decides on a connection of the last scan. Ask only for a pod that has stalled, and is out of service.
//
// The clock is the pod's stall, and not the connection's wait. The listener of a stream never seems to wait, and
// each new call on an HTTP/2 connection would restart that connection's clock.
func (m *Meter) FateOf(c Conn, l Limits) Fate {
	t, isTracked := m.conns[c.ID]
	if !isTracked {
		t = m.track(c)
	}
	deadline := max(l.Deadline, MinWait)
	switch {
	case !c.isClient():
		return NoClient
	case !m.hasWatchedEnough(l):
		return TooEarly
	case c.IsQueued && m.queueStuckFor() >= deadline:
		return Close // the server serves only the connections that it has
	case m.Works(l) && m.ignoredBesideStreamsFor(t) > l.forReadRequest():
		return Close
	case m.Works(l), !m.port.IsStopped && m.now.Sub(m.finishedLateAt) < deadline:
		return Served
	case m.now.Sub(m.servedAt) < deadline+MeasurementError: // the stall began a moment after the last answer
		return TooEarly
	case m.hasReadRequest(t) && m.now.Sub(timing.Latest(m.servedAt, m.noStallBefore)) < l.Running:
		return Begun
	}
	return Close
}

// FateBeside is FateOf for a pod with several ports. Work on the main port protects the connections of all ports.
// Work on another port, such as that of an exporter, protects only that port.
func (m *Meter) FateBeside(mainPort *Meter, c Conn, l Limits) Fate {
	if m != mainPort && mainPort.Works(l) {
		return Served
	}
	return m.FateOf(c, l)
}

// Works reports whether the Meter has seen the server serve a client within the deadline.
func (m *Meter) Works(l Limits) bool {
	return m.servedAt.After(m.startedAt) && m.now.Sub(m.servedAt) < max(l.Deadline, MinWait)
}

// ReadsOn reports whether the server has read or sent anything within the deadline, as Go's does in a deadlock.
func (m *Meter) ReadsOn(l Limits) bool { return !m.isBlocked() && m.now.Sub(m.activeAt) < l.Deadline }

// NoStallBefore notes that the server had not stalled at a time. The sockets of a quiet server don't show that: its
// last answer, and the request that it runs, can both be much older than the stall.
func (m *Meter) NoStallBefore(at time.Time) { m.noStallBefore = at }

func (m *Meter) hasWatchedEnough(l Limits) bool {
	enough := min(l.Deadline, blindTime) / watchDivisor
	if m.isInherited {
		enough = min(enough, minWatchTime)
	}
	return m.now.Sub(m.startedAt) >= enough
}

// ignoredBesideStreamsFor returns how long a client has waited for a server that only sends to others. That may be
// a deadlock. But the request may also wait for a stream to end, so it gets as long as one that the server has read.
func (m *Meter) ignoredBesideStreamsFor(c trackedConn) time.Duration {
	if m.unanswered < MinUnanswered || !c.state.Waits() {
		return 0
	}
	return min(c.SinceSend, m.now.Sub(timing.Latest(c.since, m.silentSince, m.noStallBefore)))
}

// hasReadRequest reports whether the server has read a request on a connection, and hasn't finished its answer.
func (m *Meter) hasReadRequest(c trackedConn) bool {
	if m.isBlocked() && c.since.Sub(m.lastRequestAt) >= tick && c.state != Transfer {
		return false // it arrived after the server had stopped reading, so only a sidecar can have read it
	}
	return c.state.IsBegun() || c.state == Unclear && m.endsWithRequest(c)
}

// endsWithRequest reports whether the client's last data on an Unclear connection is a request without an answer.
// The server's data at the same time is then a handshake, a ping, or the answer to an earlier request.
func (m *Meter) endsWithRequest(c trackedConn) bool {
	if !m.isBlocked() {
		hasAnsweredNoneSince := c.since.Sub(m.servedAt) > reactionTime
		return hasAnsweredNoneSince || c.lacksOneAnswer()
	}
	age := m.lastRequestAt.Sub(c.since)
	mayHaveBlockedServer := age < tick && !m.port.IsStopped
	return mayHaveBlockedServer || c.lacksOneAnswer() && age < blindTime
}
