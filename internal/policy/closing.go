package policy

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// DefaultRunningLimit is the default of Limits.Running.
	DefaultRunningLimit = time.Minute
	// A Meter without a history must have watched for 1/watchDivisor of the patience. The kernel's timestamps give the rest.
	watchDivisor = 3
)

// Limits say how long connections may wait before they are closed.
type Limits struct {
	// Patience is how long a server may work for no client.
	Patience time.Duration
	// Running is the time for a request that the server began before it stalled. The kernel dates only the request,
	// which can be much older than the stall. So the time counts from the first scan or NoStallBefore at the earliest.
	Running time.Duration
}

// longPatience is the time for a server that may only be slow.
func (l Limits) longPatience() time.Duration { return l.Patience + 2*min(l.Patience, DefaultPatience) }

// Fate is the decision on one connection of a failed pod.
type Fate uint8

// Only Close lets the severer close a connection.
const (
	Close Fate = iota
	// NoClient means that the connection may be a probe of the kubelet.
	NoClient
	// Served means that the server works for clients.
	Served
	// TooEarly means that the stall may still end by itself.
	TooEarly
	// Begun means that the server began the request before it stalled.
	Begun
)

// Works reports whether the Meter has seen the server work for a client within the patience.
func (m *Meter) Works(l Limits) bool {
	return m.workedAt.After(m.startedAt) && m.now.Sub(m.workedAt) < max(l.Patience, MinWait)
}

// ReadsOn reports whether the server has read or sent anything within the patience, as Go's does in a deadlock.
func (m *Meter) ReadsOn(l Limits) bool { return !m.isBlocked() && m.now.Sub(m.activeAt) < l.Patience }

// NoStallBefore notes that the server had not stalled at a time. The sockets of a quiet server don't show that.
func (m *Meter) NoStallBefore(at time.Time) { m.noStallBefore = at }

// FateOf decides on a connection of the last scan. Ask only for a pod that has stalled, and is out of service.
func (m *Meter) FateOf(c Conn, l Limits) Fate {
	t, isTracked := m.conns[c.ID]
	if !isTracked {
		t = trackedConn{Conn: c, state: c.State(), isBegun: c.State().IsBegun()}
	}
	watchTime := l.Patience / watchDivisor
	if m.isInherited {
		watchTime = min(watchTime, minWatchTime)
	}
	switch {
	case !c.isClient():
		return NoClient
	case m.now.Sub(m.startedAt) < watchTime:
		return TooEarly
	case c.IsQueued && m.queueStuckFor() >= max(l.longPatience(), MinWait):
		return Close // the server serves only the connections that it has
	case m.Works(l):
		return Served
	case m.now.Sub(m.workedAt) < max(l.Patience, MinWait):
		return TooEarly
	case t.isBegun && min(m.runningFor(t), m.now.Sub(m.firstScanAt), m.now.Sub(m.noStallBefore)) < l.Running:
		return Begun
	case m.runsRequests && !m.port.IsStopped && m.now.Sub(m.stalledSince()) < l.longPatience():
		return TooEarly
	}
	return Close
}

// stalledSince returns since when a request has waited without an answer to any client.
func (m *Meter) stalledSince() time.Time {
	return timing.Latest(m.workedAt, timing.Earliest(m.silentSince, m.startedAt))
}

func (m *Meter) runningFor(c trackedConn) time.Duration {
	if c.state == Running {
		return m.now.Sub(timing.Latest(c.since, m.stalledSince()))
	}
	return m.now.Sub(m.stalledSince())
}

// markBegunRequests finds the requests that the server began before it stalled. One of them may be the cause.
//
// A blocked server began all that it has read. A server that reads on, or a proxy, also takes later requests. Then
// the stall began with the first request that followed the last answer, or with the one that took the last worker.
func (m *Meter) markBegunRequests() {
	until := timing.Latest(timing.Latest(m.workedAt, m.silentSince), m.lastWorkerTakenAt())
	if m.isBlocked() {
		until = m.lastRequestAt
	}
	for id, c := range m.conns {
		if c.state == Transfer || c.state == Running && c.since.Sub(until) < tick || c.state == Unclear && m.mayHoldRequest(c) {
			c.isBegun = true
			m.conns[id] = c
		}
	}
}

// lastWorkerTakenAt dates the newest request that a busy worker may have. Workers take requests in the order of
// arrival. Those before the last answer don't count, because they may be long polls to another server.
func (m *Meter) lastWorkerTakenAt() time.Time {
	if m.port.BusyWorkers == 0 {
		return time.Time{}
	}
	arrivals := []time.Time{{}} // the first request gets the index 1
	for _, c := range m.conns {
		if c.state == Running && c.isClient() && !c.HasPeerLeft && c.since.After(m.workedAt) {
			arrivals = append(arrivals, c.since)
		}
	}
	slices.SortFunc(arrivals, time.Time.Compare)
	return arrivals[min(m.port.BusyWorkers, len(arrivals)-1)]
}

// mayHoldRequest reports whether the last data of an Unclear connection may be a request that followed an answer
// at once. Either it was the last thing that a blocked server read, or one recent segment lacks its answer.
func (m *Meter) mayHoldRequest(c trackedConn) bool {
	age := m.lastRequestAt.Sub(c.since)
	return m.isBlocked() && (age.Abs() < tick && !m.port.IsStopped || age < DefaultPatience && c.SegmentsIn == c.SegmentsOut+1 && c.SinceSend >= c.SinceReceive)
}
