package probe

import "time"

const (
	// Interval is the time between two requests on one session.
	Interval = 200 * time.Millisecond
	// SessionLifetime is how long a session with a heartbeat server lasts before a new one replaces it.
	SessionLifetime = 30 * time.Second
	// DialTimeout limits an attempt to connect. The kernel repeats a SYN after 1 s (RFC 6298), so
	// an attempt sends two.
	DialTimeout = MinHangTimeout
	// TCPKeepAliveIdle is how long a connection may be idle before the kernel sends TCP keepalive probes. The
	// kernel sends three of them.
	TCPKeepAliveIdle = 5 * time.Second
)

// NextTick returns the next time after now at which the probes with this phase send a request. Other periodic
// work of the process uses the same times, so that the process wakes up less often.
func NextTick(now time.Time, phase time.Duration) time.Time {
	offset := time.Duration(now.UnixNano() % int64(Interval))
	at := now.Add(phase - offset) // Truncate would lose the monotonic clock
	if !at.After(now) {
		at = at.Add(Interval)
	}
	return at
}
