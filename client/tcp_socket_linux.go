package client

import (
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

// setUserTimeout sets how long data can stay unacknowledged (TCP_USER_TIMEOUT, RFC 5482).
func (s tcpSocket) setUserTimeout(d time.Duration) {
	_ = s.raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
	})
}
