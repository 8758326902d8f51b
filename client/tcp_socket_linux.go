package client

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ackState reports whether the server's kernel has acknowledged everything (TCP_INFO).
func (s tcpSocket) ackState() tcpAckState {
	if s.raw == nil {
		return tcpAckUnknown
	}
	var info *unix.TCPInfo
	var err error
	if e := s.raw.Control(func(fd uintptr) {
		info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	}); e != nil || err != nil {
		return tcpAckUnknown
	}
	if info.Unacked > 0 || info.Notsent_bytes > 0 {
		return tcpAckPending
	}
	return tcpAckComplete
}

// hasQueuedData reports whether the kernel has received data that this process hasn't read (SIOCINQ).
func hasQueuedData(c net.Conn) bool {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	n := 0
	_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ) }) // After an error, n is 0.
	return n != 0
}

// setUserTimeout sets how long data can stay unacknowledged (TCP_USER_TIMEOUT, RFC 5482).
func (s tcpSocket) setUserTimeout(d time.Duration) {
	_ = s.raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
	})
}
