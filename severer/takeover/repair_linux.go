package takeover

import (
	"encoding/binary"
	"errors"
	"math"
	"math/bits"
	"net/netip"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// These constants are from include/uapi/linux/tcp.h.
const (
	receiveQueue, sendQueue                = 1, 2
	hasTimestamps, hasSACK, hasWindowScale = 1, 2, 4
	// windowScalesOffset is the place of both scales in struct tcp_info. unix.TCPInfo omits them.
	windowScalesOffset = 6
)

// bindDroppingPackets binds a socket to the application's address and port, which repair mode (TCP_REPAIR) allows. It
// also attaches a filter, so the socket drops all packets until that filter is detached.
func bindDroppingPackets(fd int, local netip.AddrPort) error {
	return os.NewSyscallError("bind a socket with TCP_REPAIR", errors.Join(setRepair(fd, unix.TCP_REPAIR_ON), dropPackets(fd), unix.Bind(fd, socketAddress(local))))
}

func dropPackets(fd int) error {
	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	return os.NewSyscallError("attach a filter", unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll))
}

func detachFilter(fd int) error {
	return os.NewSyscallError("detach the filter", unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0))
}

// state is the TCP state that the new socket starts with. It is that of the old socket, without the unread bytes.
type state struct {
	Point
	info *unix.TCPInfo
	// expectedSeq is the sequence number of the client's first byte after the unread ones.
	expectedSeq uint32
}

// otherEnd returns the state of a socket that imitates the client. It sends no timestamps, because the client's clock is
// unknown. Linux accepts that.
func (s state) otherEnd() state {
	info := &unix.TCPInfo{Options: s.info.Options &^ hasTimestamps, Snd_mss: s.info.Snd_mss, Snd_wnd: min(s.info.Rcv_ssthresh, math.MaxUint16)}
	*windowScales(info) = bits.RotateLeft8(*windowScales(s.info), 4)
	return state{Point{Local: s.Remote, Remote: s.Local, WriteSeq: s.ReadSeq}, info, s.WriteSeq}
}

func windowScales(info *unix.TCPInfo) *uint8 {
	return (*uint8)(unsafe.Add(unsafe.Pointer(info), windowScalesOffset))
}

// prepare copies the part of the state that the kernel accepts before a socket is connected.
func (s state) prepare(fd, old int) error {
	set := func(option, value int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, option, value) }
	timestamp, err := unix.GetsockoptInt(old, unix.IPPROTO_TCP, unix.TCP_TIMESTAMP)
	return os.NewSyscallError("prepare the new socket", errors.Join(err,
		// The kernel rounds the timestamp down, and uses its lowest bit as a flag. Adding 2 keeps the new socket's
		// timestamps from going back, and leaves that bit as it is.
		set(unix.TCP_TIMESTAMP, timestamp+2),
		set(unix.TCP_REPAIR_QUEUE, receiveQueue), set(unix.TCP_QUEUE_SEQ, int(s.expectedSeq)),
		set(unix.TCP_REPAIR_QUEUE, sendQueue), set(unix.TCP_QUEUE_SEQ, int(s.WriteSeq)),
		set(unix.TCP_MAXSEG, int(min(s.info.Snd_mss, math.MaxInt16))), resetOnClose(fd)))
}

// connect establishes the connection without a handshake, and ends the repair mode. repairOff says whether the socket
// then sends a window probe.
func (s state) connect(fd, repairOff int) error {
	if err := unix.Connect(fd, socketAddress(s.Remote)); err != nil {
		return os.NewSyscallError("connect the new socket", err)
	}
	// The fields of struct tcp_repair_window are snd_wl1, snd_wnd, max_window, rcv_wnd and rcv_wup.
	window, err := binary.Append(nil, binary.NativeEndian, []uint32{s.expectedSeq, s.info.Snd_wnd, s.info.Snd_wnd, math.MaxUint16, s.expectedSeq})
	return os.NewSyscallError("restore the connection", errors.Join(err,
		unix.SetsockoptTCPRepairOpt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR_OPTIONS, negotiatedOptions(s.info)),
		unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR_WINDOW, string(window)),
		setRepair(fd, repairOff),
		// Without SO_REUSEADDR, this socket would keep a restarted application from binding its port.
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)))
}

func setRepair(fd, mode int) error {
	return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR, mode)
}

func negotiatedOptions(info *unix.TCPInfo) []unix.TCPRepairOpt {
	options := []unix.TCPRepairOpt{{Code: unix.TCPOPT_MAXSEG, Val: info.Snd_mss}}
	if info.Options&hasWindowScale != 0 {
		scales := uint32(*windowScales(info))
		options = append(options, unix.TCPRepairOpt{Code: unix.TCPOPT_WINDOW, Val: scales&0xf | scales>>4<<16})
	}
	if info.Options&hasSACK != 0 {
		options = append(options, unix.TCPRepairOpt{Code: unix.TCPOPT_SACK_PERMITTED})
	}
	if info.Options&hasTimestamps != 0 {
		options = append(options, unix.TCPRepairOpt{Code: unix.TCPOPT_TIMESTAMP})
	}
	return options
}

func socketAddress(a netip.AddrPort) unix.Sockaddr {
	if a.Addr().Is4() {
		return &unix.SockaddrInet4{Port: int(a.Port()), Addr: a.Addr().As4()}
	}
	return &unix.SockaddrInet6{Port: int(a.Port()), Addr: a.Addr().As16()}
}

// disconnect ends the connection of a socket for all processes that hold it, and discards the unread bytes.
func disconnect(fd int) {
	none := unix.RawSockaddr{Family: unix.AF_UNSPEC}
	if _, _, errno := unix.Syscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&none)), unsafe.Sizeof(none)); errno != 0 {
		// Some kernels refuse to disconnect a socket while a thread waits on it. Shutdown fails only if the connection
		// is already closed.
		_ = unix.Shutdown(fd, unix.SHUT_RDWR)
		// No more bytes arrive now. The calls fail only if none are left.
		size, _ := unix.IoctlGetInt(fd, unix.SIOCINQ)
		if size > 0 {
			_, _, _ = unix.Recvfrom(fd, make([]byte, size), unix.MSG_TRUNC|unix.MSG_DONTWAIT)
		}
	}
}
