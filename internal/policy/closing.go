package policy

import "time"

const (
	// BlindTime is how far back a new watch of a pod trusts the kernel's timestamps. They miss the connections that have
	// ended, so the severer assumes that the server worked until then.
	BlindTime = 4 * time.Second
	// A watch without a history must last for a third of the deadline, or of BlindTime if that is shorter.
	watchDivisor = 3
	// MinWatchTime is how long scans must have shown a stall in any case. The kernel's timestamps give the rest.
	MinWatchTime = 400 * time.Millisecond
)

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

// Stall is what the severer has measured on one port of a pod that has stalled, and is out of service.
type Stall struct {
	// WatchedFor is how long the severer has scanned the port without a break. HasHistory is true if it also knows
	// what the server did before.
	WatchedFor time.Duration
	HasHistory bool
	// SinceWork is the time since the server last worked for a client, also on a stream.
	SinceWork time.Duration
	// MaxLength is the longest that the stall can have lasted. The sockets of a quiet server don't show that: its last
	// answer, and the request that it runs, can both be much older than the stall.
	MaxLength time.Duration
	// QueueStuckFor is how long the server has left its accept queue alone.
	QueueStuckFor time.Duration
	// Silence is how long the server has answered no request. It is zero unless at least MinUnanswered have waited.
	Silence time.Duration
}

// Conn is what the severer has measured on one connection.
type Conn struct {
	// IsClient is false for a probe. IsQueued is true in the accept queue.
	IsClient, IsQueued bool
	// IsBegun is true if the server has read a request, and hasn't finished its answer.
	IsBegun bool
	// Wait is how long the client has waited for any data. It is zero without a request.
	Wait time.Duration
}

// FateOf decides on a connection.
//
// The clock is the pod's stall, and not the connection's wait. The listener of a stream never seems to wait, and
// each new call on an HTTP/2 connection would restart that connection's clock.
func (s Stall) FateOf(c Conn, l Limits) Fate {
	deadline := max(l.Deadline, MinWait)
	switch {
	case !c.IsClient:
		return NoClient
	case !s.isWatchedEnough(l):
		return TooEarly
	case c.IsQueued && s.QueueStuckFor >= deadline:
		return Close // the server serves only the connections that it has
	case s.ShowsWork(l) && min(c.Wait, s.Silence, s.MaxLength) > l.forReadRequest():
		// The server only sends to others. That may be a deadlock. But the request may also wait for a stream to end,
		// so it gets as long as one that the server has read.
		return Close
	case s.ShowsWork(l):
		return Served
	case s.SinceWork < deadline+MeasurementError: // the stall began a moment after the last answer
		return TooEarly
	case c.IsBegun && min(s.SinceWork, s.MaxLength) < l.Running:
		return Begun
	}
	return Close
}

// FateBeside is FateOf for another port than the main one. Work on the main port protects the connections of all
// ports. Work on another port, such as that of an exporter, protects only that port.
func (s Stall) FateBeside(mainPort Stall, c Conn, l Limits) Fate {
	if mainPort.ShowsWork(l) {
		return Served
	}
	return s.FateOf(c, l)
}

// ShowsWork reports whether the severer has seen the server work for a client within the deadline.
func (s Stall) ShowsWork(l Limits) bool {
	return s.SinceWork < min(s.WatchedFor, max(l.Deadline, MinWait))
}

func (s Stall) isWatchedEnough(l Limits) bool {
	enough := min(l.Deadline, BlindTime) / watchDivisor
	if s.HasHistory {
		enough = min(enough, MinWatchTime)
	}
	return s.WatchedFor >= enough
}
