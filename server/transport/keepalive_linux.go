package transport

import (
	"time"

	"golang.org/x/sys/unix"
)

// KeepAlive sets the interval of TCP keepalive probes on an idle connection.
func KeepAlive(l Link, interval time.Duration) {
	seconds := int(min(max(interval, time.Second), tcpKeepAliveIdleTime) / time.Second)
	l.Control(func(fd int) {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, seconds)
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, seconds)
	})
}

// LastAnswer returns how long ago the client's kernel last sent an ACK or data. It returns false if the
// connection is closed.
func LastAnswer(l Link) (ago time.Duration, ok bool) {
	l.Control(func(fd int) {
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			ago, ok = time.Duration(min(info.Last_ack_recv, info.Last_data_recv))*time.Millisecond, true
		}
	})
	return ago, ok
}
