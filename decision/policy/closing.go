package policy

import "time"

const (
	// BlindTime is how far back the severer trusts the kernel's timestamps when it begins a watch. A watch is an
	// unbroken series of scans of a pod's sockets. The kernel has timestamps only for open connections, so they miss
	// the answers on connections that have ended. The severer therefore assumes that the application still worked BlindTime
	// before the watch began.
	BlindTime = 4 * time.Second
	// minWatchDivisor sets how long a watch must last before the severer may close a connection, if the severer doesn't
	// know what the application did earlier (see Stall.HasHistory). That time is the deadline or BlindTime, whichever is
	// shorter, divided by minWatchDivisor.
	minWatchDivisor = 3
	// MinWatchTime is how long the severer's own scans must have shown a stall, however old the kernel's timestamps say
	// it is.
	MinWatchTime = 400 * time.Millisecond
)

// Fate is the decision on one connection of a failed pod.
type Fate uint8

// Only Close lets the severer close a connection.
const (
	Close Fate = iota
	// NoClient means that the connection may be a probe of the kubelet.
	NoClient
	// Served means that the application works for clients.
	Served
	// TooEarly means that the stall hasn't lasted for Limits.Deadline.
	TooEarly
	// Begun means that the application has read the request, and that the stall hasn't lasted for Limits.Running.
	Begun
	// MayStillWrite means that the stall has lasted for Limits.Running, but a reset wouldn't stop the request. The
	// application could run it after its client has gone on, and so overwrite newer data.
	MayStillWrite
)

// IsDue reports whether the deadline has passed, so that only a begun request keeps the connection open.
func (f Fate) IsDue() bool { return f == Close || f == Begun || f == MayStillWrite }

// Stall is what the severer has measured on one port of a pod that has stalled, and is out of service.
type Stall struct {
	// WatchedFor is how long the severer has scanned the port without a break. HasHistory is true if it also knows
	// what the application did before.
	WatchedFor time.Duration
	HasHistory bool
	// SinceWork is the time since the application last worked for a client, also on a stream.
	SinceWork time.Duration
	// MaxLength is the longest that the stall can have lasted. SinceWork alone would overstate the stall of an application
	// with little traffic. Its last answer, and the request that it runs, can both be much older than the stall.
	MaxLength time.Duration
	// QueueStuckFor is how long the application has left its accept queue alone.
	QueueStuckFor time.Duration
	// Silence is how long the application has answered no request. It is zero unless at least MinUnanswered requests have
	// waited in that time.
	Silence time.Duration
}

// Conn is what the severer has measured on one connection.
type Conn struct {
	// IsClient is false for a probe. IsQueued is true in the accept queue.
	IsClient, IsQueued bool
	// IsBegun is true if the application has read a request, and hasn't finished its answer. It is also true for an unread
	// request that the severer can't discard.
	IsBegun bool
	// OnlyReads is true if each open request is known to be a GET or a HEAD.
	OnlyReads bool
	// GoesOnSending is true if the client has sent more while its earlier bytes were unread. A client that waits for each
	// answer doesn't do that.
	GoesOnSending bool
	// Wait is how long the client has waited for any data. It is zero without a request.
	Wait time.Duration
}

// FateOf decides whether the severer may close a connection.
//
// The deadline applies to the length of the pod's stall, and not to the wait of each connection. The wait of a
// connection doesn't show how long the pod has stalled. A client that only listens to a stream never seems to wait, and
// each new call on an HTTP/2 connection would start the wait again.
func (s Stall) FateOf(c Conn, l Limits) Fate {
	deadline := max(l.Deadline, MinWait)
	switch {
	case !c.IsClient:
		return NoClient
	case !s.isWatchedLongEnough(l):
		return TooEarly
	case c.IsQueued && s.QueueStuckFor >= deadline:
		// The application may still serve its open connections, but it accepts no new ones.
		return l.FateAfter(s.QueueStuckFor, c)
	case s.ShowsWork(l) && min(c.Wait, s.Silence, s.MaxLength) > l.limitForReadRequest():
		// The application still sends on streams, but answers no request. That may be a deadlock. But this request may also
		// wait for a stream to end, so it gets as much time as a request that the application has read.
		return l.FateAfter(min(c.Wait, s.Silence, s.MaxLength), c)
	case s.ShowsWork(l):
		return Served
	case s.SinceWork < deadline+MeasurementError: // SinceWork starts at the last answer, a moment before the stall
		return TooEarly
	}
	return l.FateAfter(min(s.SinceWork, s.MaxLength), c)
}

// FateAfter decides whether the severer may close a connection whose application has stalled beyond its deadline.
func (l Limits) FateAfter(stalledFor time.Duration, c Conn) Fate {
	switch {
	case !c.IsBegun:
		return Close
	case stalledFor < l.Running:
		return Begun
	case !c.OnlyReads && !l.ResetsWrites:
		return MayStillWrite
	}
	return Close
}

// FateBeside decides whether the severer may close a connection to one of the pod's other ports. s describes that port,
// and mainPort describes servers.port of the Presence. Work on the main port protects the connections of all ports.
// Work on another port, such as that of an exporter, protects only that port.
func (s Stall) FateBeside(mainPort Stall, c Conn, l Limits) Fate {
	if mainPort.ShowsWork(l) {
		return Served
	}
	return s.FateOf(c, l)
}

// ShowsWork reports whether the application has worked for a client within the deadline. Work from before the watch
// doesn't count, because the severer may only have assumed it (see BlindTime).
func (s Stall) ShowsWork(l Limits) bool {
	return s.SinceWork < min(s.WatchedFor, max(l.Deadline, MinWait))
}

func (s Stall) isWatchedLongEnough(l Limits) bool {
	enough := min(l.Deadline, BlindTime) / minWatchDivisor
	if s.HasHistory {
		enough = min(enough, MinWatchTime)
	}
	return s.WatchedFor >= enough
}
