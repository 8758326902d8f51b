package takeover

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// noInterface is an index that no network interface has. A socket that is bound to it gets and sends no packets.
const noInterface = math.MaxInt32

var (
	// ErrChanged means that a connection or a process is no longer in the state that the caller has seen. Nothing was
	// taken from the application.
	ErrChanged = errors.New("the connection has moved on")
	// ErrMultipath is an ErrChanged that lasts: this package can't take a connection with Multipath TCP, or write to it.
	ErrMultipath = fmt.Errorf("%w: it has Multipath TCP", ErrChanged)
	// ErrTorn means that the connection was damaged, and has been reset. In Take, the application and the caller have each
	// got a part of the client's bytes, so neither may serve the connection. In Insert, only a part of the data
	// was written.
	ErrTorn = errors.New("the connection was damaged, and has been reset")
)

// Point is the state in which a connection may be taken.
type Point struct {
	Local, Remote netip.AddrPort
	// Read and Written count the bytes that the application has read and written. ReadSeq and WriteSeq are the sequence
	// numbers of the next byte that it would read and write.
	Read, Written     uint64
	ReadSeq, WriteSeq uint32
	// MaxUnread limits the bytes that Take returns. If it is zero, the connection must have no unread bytes. Otherwise
	// it must have at least one.
	MaxUnread int
	// Harmless counts the first unread bytes, which the application can't act on without the rest. Take still succeeds if
	// the application reads only these at the last moment.
	Harmless int
	// Discarded counts the client's next bytes, which a socket filter has dropped, and which the caller has got in
	// another way. A Splice acknowledges them, and continues after them. Take doesn't support that.
	Discarded int
}

// Take moves a connection from old, the application's socket, to the socket replacement. It returns the connection, and
// the bytes that the application hasn't read. The application reads the end of its connection. The client gets a reset
// when the returned connection is closed, or when this process ends.
//
// replacement and shield must be new TCP sockets in the application's network namespace. The caller closes both as soon
// as Take returns.
//
// At first, Take only cuts the old socket off from the network. If the application turns out to have read the bytes
// first, Take undoes that step, and the application keeps the connection. Call Take within WhileSuspended to keep the
// application from reading at the same moment.
func Take(old Socket, replacement, shield int, at Point) (conn *net.TCPConn, unread []byte, err error) {
	if err := errors.Join(bindDroppingPackets(replacement, at.Local), bindDroppingPackets(shield, at.Local)); err != nil {
		return nil, nil, err
	}
	err = old.withPlainCopy(func(fd int) (err error) {
		unread, err = replace(fd, replacement, shield, at)
		return err
	})
	if err == nil {
		err = detachFilter(replacement)
	}
	if err != nil {
		return nil, nil, err
	}
	conn, err = NewConn(replacement)
	return conn, unread, err
}

// replace connects the replacement in place of the old socket, and returns the unread bytes.
func replace(old, replacement, shield int, at Point) (unread []byte, err error) {
	info, size, err := inspect(old, at)
	boundTo, boundErr := unix.GetsockoptInt(old, unix.SOL_SOCKET, unix.SO_BINDTOIFINDEX)
	if err := errors.Join(err, boundErr); err != nil {
		return nil, err
	}
	unread, next := make([]byte, size), state{at, info, at.ReadSeq + uint32(size)}
	err = inOrder(
		func() error { return next.prepare(replacement, old) },
		func() error {
			return whileShielded(shield, func() error { return bindToInterface(old, noInterface) }, func() error { return next.connect(replacement, unix.TCP_REPAIR_OFF) })
		},
		func() error { return claim(old, at, unread) },
		func() error { return seal(old, at.Read+uint64(size)) },
	)
	switch {
	case errors.Is(err, ErrTorn):
		disconnect(old) // the application must not read the rest of a request
	case err != nil:
		// Give the connection back to the application. In repair mode, the replacement closes without sending a packet.
		err = errors.Join(err, bindToInterface(old, boundTo), setRepair(replacement, unix.TCP_REPAIR_ON))
	}
	return unread, err
}

// whileShielded runs the steps during which the connection has no socket. Its packets would reach the application's
// listening socket, which would answer with a reset. So the shield listens meanwhile, and drops them. The kernel prefers
// the shield, because it is newer and is bound to the exact address. It therefore drops new connections, too.
func whileShielded(shield int, steps ...func() error) error {
	return finishOrDie(func() error {
		if err := unix.Listen(shield, 0); err != nil {
			return os.NewSyscallError("listen", err)
		}
		return errors.Join(inOrder(steps...), os.NewSyscallError("shutdown", unix.Shutdown(shield, unix.SHUT_RD)))
	})
}

// IsCutOff reports whether Take has cut a socket off from the network. If the process that has called Take has died,
// the two ends of the connection may never learn that it has ended. A Resetter tells them.
func IsCutOff(s sockets.Socket) bool { return s.BoundInterface() == noInterface }

// inOrder runs steps until one fails.
func inOrder(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// inspect returns the TCP state of a socket, and the number of its unread bytes. It returns ErrChanged unless the
// socket is at the given point, and the client has acknowledged all that the application has written.
func inspect(fd int, at Point) (*unix.TCPInfo, int, error) {
	info, err := settledInfo(fd)
	if err != nil {
		return nil, 0, err
	}
	switch unread, err := unix.IoctlGetInt(fd, unix.SIOCINQ); {
	case err != nil:
		return nil, 0, fmt.Errorf("read the socket's counters: %w", err)
	case info.Bytes_acked != at.Written, unread == 0 && at.MaxUnread > 0, unread > at.MaxUnread, info.Bytes_received != at.Read+uint64(unread):
		return nil, 0, ErrChanged
	default:
		return info, unread, nil
	}
}

// settledInfo returns ErrChanged unless a socket is connected, and all that it has sent is acknowledged.
func settledInfo(fd int) (*unix.TCPInfo, error) {
	unacknowledged, outErr := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	info, infoErr := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	switch err := errors.Join(outErr, infoErr); {
	case err != nil:
		return nil, fmt.Errorf("read the socket's counters: %w", err)
	case info.State != unix.BPF_TCP_ESTABLISHED, unacknowledged > 0:
		return nil, ErrChanged
	}
	return info, nil
}

func bindToInterface(fd, index int) error {
	return os.NewSyscallError("bind the socket to an interface", unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BINDTOIFINDEX, index))
}

func resetOnClose(fd int) error {
	return unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
}

// NewConn returns a connection with a copy of the descriptor.
func NewConn(fd int) (*net.TCPConn, error) {
	copied, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("copy the socket", err)
	}
	file := os.NewFile(uintptr(copied), "connection")
	defer file.Close()
	conn, err := net.FileConn(file)
	if err != nil {
		return nil, err
	}
	return conn.(*net.TCPConn), nil
}
