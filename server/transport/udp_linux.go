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

	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// udpBatchSize limits the datagrams of one recvmmsg call.
	udpBatchSize = 64
	// udpReadInterval is the delay between two reads of the UDP socket, unless the last read filled a batch.
	// Reading datagrams in batches cuts the CPU time per heartbeat from 24 µs to 10 µs. It raises the
	// median response time from 0.1 ms to 0.75 ms, which doesn't matter for heartbeats.
	udpReadInterval = time.Millisecond
)

// mmsghdr is the kernel's struct mmsghdr.
type mmsghdr struct {
	unix.Msghdr
	byteCount uint32 // bytes that were received or sent
}

// mmsgBatch receives many datagrams with one recvmmsg call, and replies with one sendmmsg call. Its headers
// point into the struct itself, so it must not be copied.
type mmsgBatch struct {
	pollFDs           [1]unix.PollFd // contains only the UDP socket
	nextReadAt        time.Time      // the earliest time to read again
	pendingReplyCount int            // replies that wait for flush
	schedulerYielder

	receivedHeaders, replyHeaders [udpBatchSize]mmsghdr
	inIovecs, outIovecs           [udpBatchSize]unix.Iovec
	addrs                         [udpBatchSize]unix.RawSockaddrInet6 // large enough for IPv4 and IPv6 addresses
	bufs                          [udpBatchSize][udpReadBufferSize]byte
}

// newUDPBatch removes the socket from Go's network poller, which would wake up for every datagram, and
// returns a batch that polls the socket itself.
func newUDPBatch(socket *net.UDPConn) (udpBatch, error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil, err
	}
	fd := -1
	var dupErr error
	if err := raw.Control(func(own uintptr) { fd, dupErr = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) }); err != nil || dupErr != nil {
		return nil, errors.Join(err, dupErr)
	}
	l := &mmsgBatch{pollFDs: [1]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}}
	if err := socket.Close(); err != nil {
		return nil, errors.Join(err, l.close())
	}
	for i := range udpBatchSize {
		l.inIovecs[i].Base = &l.bufs[i][0]
		l.inIovecs[i].SetLen(udpReadBufferSize)
		l.receivedHeaders[i].Name, l.receivedHeaders[i].Iov = (*byte)(unsafe.Pointer(&l.addrs[i])), &l.inIovecs[i]
		l.receivedHeaders[i].SetIovlen(1)
		l.outIovecs[i].SetLen(wire.DatagramSize)
		l.replyHeaders[i].Iov = &l.outIovecs[i]
		l.replyHeaders[i].SetIovlen(1)
	}
	return l, nil
}

func (l *mmsgBatch) close() error { return unix.Close(int(l.pollFDs[0].Fd)) }

// read waits up to deadlineCheckInterval for a datagram. It then waits briefly for more, and reads them as
// one batch.
func (l *mmsgBatch) read(newReadInfo func() ReadInfo) (int, ReadInfo, error) {
	l.yieldIfDue(time.Now())
	if n, err := unix.Poll(l.pollFDs[:], int(deadlineCheckInterval/time.Millisecond)); n <= 0 {
		if errors.Is(err, unix.EINTR) {
			err = nil
		}
		return 0, ReadInfo{}, err
	}
	if wait := time.Until(l.nextReadAt); wait > 0 {
		ts := unix.NsecToTimespec(int64(wait))
		_ = unix.Nanosleep(&ts, nil) // a signal may end the sleep early, which does no harm
	}
	m := newReadInfo()
	n, err := l.recvmmsg()
	m.Read = time.Now()
	l.nextReadAt = m.Read.Add(udpReadInterval)
	if n == udpBatchSize {
		l.nextReadAt = m.Read
	}
	return n, m, err
}

// recvmmsg reads the datagrams that have arrived, without blocking.
func (l *mmsgBatch) recvmmsg() (int, error) {
	for i := range l.receivedHeaders {
		l.receivedHeaders[i].Namelen = unix.SizeofSockaddrInet6
	}
	for {
		n, _, errno := syscall.Syscall6(unix.SYS_RECVMMSG, uintptr(l.pollFDs[0].Fd), uintptr(unsafe.Pointer(&l.receivedHeaders)), udpBatchSize, unix.MSG_DONTWAIT, 0, 0)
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

func (l *mmsgBatch) payload(i int) []byte {
	return l.bufs[i][:min(l.receivedHeaders[i].byteCount, udpReadBufferSize)]
}

func (l *mmsgBatch) sourceAddr(i int) netip.AddrPort {
	if name := &l.addrs[i]; name.Family == unix.AF_INET6 {
		return netip.AddrPortFrom(netip.AddrFrom16(name.Addr), ntohs(name.Port))
	}
	name := (*unix.RawSockaddrInet4)(unsafe.Pointer(&l.addrs[i]))
	return netip.AddrPortFrom(netip.AddrFrom4(name.Addr), ntohs(name.Port))
}

// ntohs converts a port from network byte order.
func ntohs(port uint16) uint16 {
	var b [2]byte
	binary.NativeEndian.PutUint16(b[:], port)
	return binary.BigEndian.Uint16(b[:])
}

func (l *mmsgBatch) reply(i int) {
	l.replyHeaders[l.pendingReplyCount].Name, l.replyHeaders[l.pendingReplyCount].Namelen = l.receivedHeaders[i].Name, l.receivedHeaders[i].Namelen
	l.outIovecs[l.pendingReplyCount].Base = &l.bufs[i][0]
	l.pendingReplyCount++
}

// flush sends the pending replies. Replies that the kernel doesn't take at once are dropped, as if the
// network had lost them.
func (l *mmsgBatch) flush() {
	for sent := 0; sent < l.pendingReplyCount; {
		n, _, errno := syscall.Syscall6(unix.SYS_SENDMMSG, uintptr(l.pollFDs[0].Fd), uintptr(unsafe.Pointer(&l.replyHeaders[sent])), uintptr(l.pendingReplyCount-sent), unix.MSG_DONTWAIT, 0, 0)
		switch errno {
		case 0:
			sent += int(n)
		case syscall.EINTR:
		case syscall.EAGAIN, syscall.ENOBUFS:
			sent = l.pendingReplyCount
		default: // the error concerns the first remaining reply or an earlier one; skip one reply
			sent++
		}
	}
	l.pendingReplyCount = 0
}
