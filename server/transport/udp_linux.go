package transport

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/server/datagram"
)

const (
	// udpBatch is how many datagrams are taken from the kernel at once.
	udpBatch = 64
	// gather is the time between two reads, except after a full batch. Datagrams that arrive
	// meanwhile are read together: 10 µs of CPU time per heartbeat instead of 24 µs. The median
	// answer then takes 0.75 ms instead of 0.1 ms, which doesn't matter to a heartbeat.
	gather = time.Millisecond
)

// udpMessage is the kernel's struct mmsghdr.
type udpMessage struct {
	unix.Msghdr
	n uint32 // bytes that were received or sent
}

// multiple receives and answers many datagrams with one system call each. The kernel writes
// to where its headers point, so it must not be copied.
type multiple struct {
	ready [1]unix.PollFd // the socket
	next  time.Time      // the earliest time to read again
	due   int            // how many answers wait for flush
	yielder

	in, out         [udpBatch]udpMessage
	inRoom, outRoom [udpBatch]unix.Iovec
	names           [udpBatch]unix.RawSockaddrInet6 // an IPv4 address is shorter
	bufs            [udpBatch][udpRoom]byte
}

// newBatch takes the socket from the Go runtime, which would wake for every datagram.
func newBatch(socket *net.UDPConn) (batch, error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil, err
	}
	fd := -1
	var dup error
	if err := raw.Control(func(own uintptr) { fd, dup = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) }); err != nil || dup != nil {
		return nil, errors.Join(err, dup)
	}
	l := &multiple{ready: [1]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}}
	if err := socket.Close(); err != nil {
		return nil, errors.Join(err, l.close())
	}
	for i := range udpBatch {
		l.inRoom[i].Base = &l.bufs[i][0]
		l.inRoom[i].SetLen(udpRoom)
		l.in[i].Name, l.in[i].Iov = (*byte)(unsafe.Pointer(&l.names[i])), &l.inRoom[i]
		l.in[i].SetIovlen(1)
		l.outRoom[i].SetLen(datagram.Size)
		l.out[i].Iov = &l.outRoom[i]
		l.out[i].SetIovlen(1)
	}
	return l, nil
}

func (l *multiple) close() error { return unix.Close(int(l.ready[0].Fd)) }

// read waits for a datagram, for at most loopTick, and then for those that follow closely.
func (l *multiple) read(before func() Moment) (int, Moment, error) {
	l.yield(time.Now())
	if n, err := unix.Poll(l.ready[:], int(loopTick/time.Millisecond)); n <= 0 {
		if errors.Is(err, unix.EINTR) {
			err = nil
		}
		return 0, Moment{}, err
	}
	if wait := time.Until(l.next); wait > 0 {
		ts := unix.NsecToTimespec(int64(wait))
		_ = unix.Nanosleep(&ts, nil) // it may end early, which does no harm
	}
	m := before()
	n, err := l.receive()
	m.Read = time.Now()
	l.next = m.Read.Add(gather)
	if n == udpBatch {
		l.next = m.Read
	}
	return n, m, err
}

// receive reads the datagrams that are there, if any.
func (l *multiple) receive() (int, error) {
	for i := range l.in {
		l.in[i].Namelen = unix.SizeofSockaddrInet6
	}
	for {
		n, _, errno := syscall.Syscall6(unix.SYS_RECVMMSG, uintptr(l.ready[0].Fd), uintptr(unsafe.Pointer(&l.in)), udpBatch, unix.MSG_DONTWAIT, 0, 0)
		switch errno {
		case 0:
			return int(n), nil
		case syscall.EINTR:
		case syscall.EAGAIN:
			return 0, nil
		default:
			return 0, errno
		}
	}
}

func (l *multiple) at(i int) []byte { return l.bufs[i][:min(l.in[i].n, udpRoom)] }

func (l *multiple) from(i int) netip.AddrPort {
	if name := &l.names[i]; name.Family == unix.AF_INET6 {
		return netip.AddrPortFrom(netip.AddrFrom16(name.Addr), bigEndian(name.Port))
	}
	name := (*unix.RawSockaddrInet4)(unsafe.Pointer(&l.names[i]))
	return netip.AddrPortFrom(netip.AddrFrom4(name.Addr), bigEndian(name.Port))
}

// bigEndian converts a port from the kernel's byte order.
func bigEndian(port uint16) uint16 {
	var b [2]byte
	binary.NativeEndian.PutUint16(b[:], port)
	return binary.BigEndian.Uint16(b[:])
}

func (l *multiple) answer(i int) {
	l.out[l.due].Name, l.out[l.due].Namelen = l.in[i].Name, l.in[i].Namelen
	l.outRoom[l.due].Base = &l.bufs[i][0]
	l.due++
}

// flush sends the answers that wait. Those that the kernel doesn't take at once are lost, as
// if the network had lost them.
func (l *multiple) flush() {
	for sent := 0; sent < l.due; {
		n, _, errno := syscall.Syscall6(unix.SYS_SENDMMSG, uintptr(l.ready[0].Fd), uintptr(unsafe.Pointer(&l.out[sent])), uintptr(l.due-sent), unix.MSG_DONTWAIT, 0, 0)
		switch errno {
		case 0:
			sent += int(n)
		case syscall.EINTR:
		case syscall.EAGAIN, syscall.ENOBUFS:
			sent = l.due
		default: // the first answer, or an earlier one, can't be delivered
			sent++
		}
	}
	l.due = 0
}
