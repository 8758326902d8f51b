package prober

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/probe"
)

// socket reads what the kernel knows about a TCP connection.
type socket struct {
	raw syscall.RawConn
	// base is what the kernel counted as acknowledged before the first payload byte. It counts the
	// SYN too.
	base uint64
}

func newSocket(c net.Conn) (socket, probe.Kernel) {
	s := socket{}
	if sc, ok := c.(syscall.Conn); ok {
		s.raw, _ = sc.SyscallConn()
	}
	k, _ := s.sample()
	s.base, k.Acked = k.Acked, 0
	return s, k
}

// sample reads tcp_info, which exists since Linux 4.2. Duplicates are counted since 4.18, and
// packets in the wrong order since 5.4. It returns false if the connection is closed, or isn't a
// TCP connection of this kernel.
func (s socket) sample() (probe.Kernel, bool) {
	if s.raw == nil {
		return probe.Kernel{}, false
	}
	var info *unix.TCPInfo
	var err error
	if e := s.raw.Control(func(fd uintptr) {
		info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	}); e != nil || err != nil {
		return probe.Kernel{}, false
	}
	return probe.Kernel{
		Acked:       info.Bytes_acked - s.base,
		Disturbance: uint64(info.Total_retrans) + uint64(info.Rcv_ooopack) + uint64(info.Dsack_dups),
	}, true
}
