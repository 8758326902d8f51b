package prober

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/agent/probe"
)

// tcpStatsReader reads the kernel's counters for a TCP connection.
type tcpStatsReader struct {
	raw syscall.RawConn
	// initialBytesAcked is the kernel's count before the first payload byte. It includes the SYN.
	initialBytesAcked uint64
}

func newTCPStatsReader(c net.Conn) (tcpStatsReader, probe.TCPStats) {
	s := tcpStatsReader{}
	if sc, ok := c.(syscall.Conn); ok {
		s.raw, _ = sc.SyscallConn()
	}
	k, _ := s.readStats()
	s.initialBytesAcked, k.BytesAcked = k.BytesAcked, 0
	return s, k
}

// readStats reads the connection's counters from the socket option TCP_INFO. It needs Linux 4.2; duplicate
// packets are counted since 4.18, and out-of-order packets since 5.4. It returns false if the connection is
// closed, or isn't a TCP socket.
func (s tcpStatsReader) readStats() (probe.TCPStats, bool) {
	if s.raw == nil {
		return probe.TCPStats{}, false
	}
	var info *unix.TCPInfo
	var err error
	if e := s.raw.Control(func(fd uintptr) {
		info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	}); e != nil || err != nil {
		return probe.TCPStats{}, false
	}
	return probe.TCPStats{
		BytesAcked:       info.Bytes_acked - s.initialBytesAcked,
		PacketLossEvents: uint64(info.Total_retrans) + uint64(info.Rcv_ooopack) + uint64(info.Dsack_dups),
	}, true
}
