package probe

import "time"

const (
	// RequestInterval is the time between two requests on one session.
	RequestInterval = 200 * time.Millisecond
	// SessionLifetime is how long a session with a heartbeat server lasts before a new one replaces it.
	SessionLifetime = 30 * time.Second
	// DialTimeout limits an attempt to connect. It is long enough for two SYN packets, because the kernel
	// retransmits a SYN after 1 s (RFC 6298).
	DialTimeout = MinHangTimeout
	// TCPKeepAliveIdle is how long a connection may be idle before the kernel sends TCP keepalive probes. The
	// kernel sends three of them.
	TCPKeepAliveIdle = 5 * time.Second
)

// NextRequestTime returns the next time after now at which probes send a request. phase is the offset of
// these times within each RequestInterval. Other periodic work of the process uses the same times, so that
// the process wakes up less often.
func NextRequestTime(now time.Time, phase time.Duration) time.Time {
	offset := time.Duration(now.UnixNano() % int64(RequestInterval))
	at := now.Add(phase - offset) // Time.Truncate isn't used, because it would drop the monotonic clock reading.
	if !at.After(now) {
		at = at.Add(RequestInterval)
	}
	return at
}
