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

// FailedPod is what the controller knows about a pod that is out of service. It says when the severer may begin to
// close connections.
type FailedPod struct {
	// StalledSince is zero while the pod answers, even late or with errors.
	StalledSince     time.Time
	Patience         time.Duration
	MetricsShowStall bool
}

// TimeToRecover returns what is left of the patience.
func (p FailedPod) TimeToRecover(now time.Time) time.Duration {
	return p.StalledSince.Add(p.Patience + MeasurementError).Sub(now)
}

// MayLoseConns reports whether the pod has stalled for the patience.
func (p FailedPod) MayLoseConns(now time.Time) bool {
	return !p.StalledSince.IsZero() && p.TimeToRecover(now) <= 0
}

// LosesAllConns reports whether the severer closes without asking Meter.FateOf. If a pod's own metrics show
// that it finishes no work, activity on its sockets means nothing.
func (p FailedPod) LosesAllConns() bool { return p.MetricsShowStall }

// Limits say how long connections may wait before they are closed.
type Limits struct {
	// Patience is how long a server may serve no client.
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

// stall describes a server that serves no client, or one such process of a server.
type stall struct {
	// length is how long it has lasted. usual is the longest stall that has ended by itself during the Failover.
	// From minSlowWait on, it shows that the server is only slow. It doesn't predict how long the next request takes.
	length, usual time.Duration
	// mayWork is true if the server runs a request, and no signal has stopped it.
	mayWork bool
}

// fateIn decides on a connection that has waited for the Patience. begunFor is how long the stall has held its
// request up. It only counts if the server began that request before it stalled.
func (l Limits) fateIn(s stall, isBegun bool, begunFor time.Duration) Fate {
	switch {
	case isBegun && begunFor < l.Running:
		return Begun
	case s.mayWork && (s.length < l.longPatience() || s.usual >= minSlowWait && s.length < l.Running):
		return TooEarly
	}
	return Close
}

// Works reports whether the Meter has seen the server serve a client within the patience.
func (m *Meter) Works(l Limits) bool {
	return m.servedAt.After(m.startedAt) && m.now.Sub(m.servedAt) < max(l.Patience, MinWait)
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
	longestStall := m.now.Sub(timing.Latest(m.firstScanAt, m.noStallBefore))
	switch {
	case !c.isClient():
		return NoClient
	case m.now.Sub(m.startedAt) < watchTime:
		return TooEarly
	case c.IsQueued && m.queueStuckFor() >= max(l.longPatience(), MinWait):
		return Close // the server serves only the connections that it has
	case m.Works(l) && min(m.ignoredBesideStreamsFor(t), longestStall) > l.Running:
		return Close
	case m.Works(l), !m.port.IsStopped && m.now.Sub(m.finishedLateAt) < l.longPatience():
		return Served
	case m.now.Sub(m.servedAt) < max(l.Patience, MinWait):
		return TooEarly
	}
	s := stall{length: m.now.Sub(m.stalledSince(m.servedAt)), usual: m.usualSilence, mayWork: m.runsRequests && !m.port.IsStopped}
	return l.fateIn(s, t.isBegun, min(m.runningFor(t, m.servedAt), longestStall))
}

// FateBeside is FateOf for a pod with several ports. Work on the main port protects the connections of all ports.
// Work on another port, such as that of an exporter, protects only that port.
func (m *Meter) FateBeside(mainPort *Meter, c Conn, l Limits) Fate {
	if m != mainPort && mainPort.Works(l) {
		return Served
	}
	return m.FateOf(c, l)
}

// ignoredBesideStreamsFor returns how long a client has waited for a server that only sends to others. That may be
// a deadlock. But the request may also wait for a stream to end, so it gets as long as a begun one.
func (m *Meter) ignoredBesideStreamsFor(c trackedConn) time.Duration {
	if m.unanswered < MinUnanswered || !c.state.Waits() {
		return 0
	}
	return min(c.SinceSend, m.now.Sub(timing.Latest(c.since, m.silentSince)))
}

// stalledSince returns since when a request has waited, if the server's last progress was at a given time.
func (m *Meter) stalledSince(progressAt time.Time) time.Time {
	return timing.Latest(progressAt, timing.Earliest(m.silentSince, m.startedAt))
}

func (m *Meter) runningFor(c trackedConn, progressAt time.Time) time.Duration {
	if c.state == Running {
		progressAt = timing.Latest(progressAt, c.since)
	}
	return m.now.Sub(m.stalledSince(progressAt))
}

// markBegunRequests finds the requests that the server began before it stalled. One of them may be the cause.
//
// A blocked server began all that it has read. A server that reads on, or a proxy, also takes later requests. Then
// the stall began with the first request that followed the last send, or with the one that took the last worker.
func (m *Meter) markBegunRequests() {
	causes := m.port.BusyWorkers
	if m.servedAt.After(m.workedAt) {
		causes = max(causes, 1) // silentSince only dates the first request after an answer
	}
	until := timing.Latest(m.silentSince, m.arrivalAfter(m.servedAt, causes))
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

// arrivalAfter dates the nth running request after a time, or the last if there are fewer. Workers take requests in
// the order of arrival, and keep one whose client has left. Older ones may be long polls to another server.
func (m *Meter) arrivalAfter(start time.Time, n int) time.Time {
	if n == 0 {
		return start
	}
	m.arrivals = append(m.arrivals[:0], start) // the first request gets the index 1
	for _, c := range m.conns {
		if c.state == Running && c.isClient() && c.since.After(start) {
			m.arrivals = append(m.arrivals, c.since)
		}
	}
	slices.SortFunc(m.arrivals, time.Time.Compare)
	return m.arrivals[min(n, len(m.arrivals)-1)]
}

// mayHoldRequest reports whether the last data of an Unclear connection may be a request that followed an answer
// at once. Either it was the last thing that a blocked server read, or one recent segment lacks its answer.
func (m *Meter) mayHoldRequest(c trackedConn) bool {
	age := m.lastRequestAt.Sub(c.since)
	return m.isBlocked() && (age.Abs() < tick && !m.port.IsStopped || age < DefaultPatience && c.SegmentsIn == c.SegmentsOut+1 && c.SinceSend >= c.SinceReceive)
}
