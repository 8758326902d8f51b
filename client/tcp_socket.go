package client

import (
	"net"
	"syscall"
	"time"
)

// tcpSocket gives access to the options and state of a TCP socket. The zero value does nothing.
type tcpSocket struct {
	tcp *net.TCPConn
	raw syscall.RawConn
}

// unwrapTCPSocket finds the TCP connection below c, for example below TLS.
func unwrapTCPSocket(c net.Conn) tcpSocket {
	for range 8 { // Unwrap at most 8 layers of connections.
		switch layer := c.(type) {
		case *net.TCPConn:
			raw, err := layer.SyscallConn()
			if err != nil {
				return tcpSocket{}
			}
			return tcpSocket{layer, raw}
		case interface{ NetConn() net.Conn }:
			c = layer.NetConn()
		default:
			return tcpSocket{}
		}
	}
	return tcpSocket{}
}

// maxTCPKeepAliveIdle is the longest time before the first keepalive probe that Linux allows
// (MAX_TCP_KEEPIDLE).
const maxTCPKeepAliveIdle = 32767 * time.Second

// setTimeouts sets the socket's TCP keepalive and user timeout, which detect a dead connection in case the
// heartbeats don't. Keepalive probes start only when heartbeats are overdue, so they don't wake a phone's
// radio. The kernel closes the connection if sent data stays unacknowledged for longer than userTimeout.
func (s tcpSocket) setTimeouts(interval, userTimeout time.Duration) {
	if s.tcp == nil {
		return
	}
	_ = s.tcp.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable: true, Idle: min(interval+interval/2, maxTCPKeepAliveIdle), Interval: min(max(interval/2, time.Second), time.Minute), Count: 3,
	})
	s.setUserTimeout(userTimeout)
}
