package probe

import "time"

const (
	// RequestInterval is the time between two requests on one session.
	RequestInterval = 200 * time.Millisecond
	// UnusedServerInterval replaces it while a heartbeat server without clients answers at once. It is as long as the
	// time between the pings of a node, because a dead node's verdict also waits for the probes of its server.
	UnusedServerInterval = 4 * RequestInterval
	// unusedHangTimeout makes up for that interval, on average. Only agents and severers wait for such a server, and
	// they leave it after a second anyway.
	unusedHangTimeout = MinHangTimeout - (UnusedServerInterval-RequestInterval)/2
	// SessionLifetime is how long a session with a heartbeat server lasts before a new one replaces it.
	SessionLifetime = 30 * time.Second
	// DialTimeout limits an attempt to connect. It is long enough for two SYN packets, because the kernel
	// retransmits a SYN after 1 s (RFC 6298).
	DialTimeout = MinHangTimeout
	// TCPKeepAliveIdle is how long a connection may be idle before the kernel sends TCP keepalive probes. The
	// kernel sends three of them.
	TCPKeepAliveIdle = 5 * time.Second
)
