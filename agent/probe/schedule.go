package probe

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// RequestInterval is the time between two requests on one session.
	RequestInterval = 200 * time.Millisecond
	// UnusedServerInterval replaces RequestInterval while a heartbeat server has no clients and answers in time. It is
	// no longer than the time between two pings of a node, because the verdict on a dead node also waits for the probes
	// of the node's heartbeat server.
	UnusedServerInterval = 4 * RequestInterval
	// unusedHangTimeout replaces wire.MinHangTimeout for a request that follows an UnusedServerInterval. On average, a hang
	// begins half an interval before the next request. The timeout is shorter by that extra delay, so a hang is found
	// as soon as usual. A false alarm costs little: only agents and severers use such a server, and they leave it after
	// a second without an answer anyway.
	unusedHangTimeout = wire.MinHangTimeout - (UnusedServerInterval-RequestInterval)/2
	// SessionLifetime is how long a session with a heartbeat server lasts before a new one replaces it.
	SessionLifetime = 30 * time.Second
	// DialTimeout limits an attempt to connect. It is long enough for two SYN packets, because the kernel
	// retransmits a SYN after 1 s (RFC 6298).
	DialTimeout = wire.MinHangTimeout
	// TCPKeepAliveIdle is how long a connection may be idle before the kernel sends TCP keepalive probes. The
	// kernel sends three of them.
	TCPKeepAliveIdle = 5 * time.Second
)
