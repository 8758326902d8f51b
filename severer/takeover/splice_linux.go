package takeover

import (
	"errors"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// LoopbackInterface is the index of lo in every network namespace.
	LoopbackInterface = 1
	// maxLoopbackDelay is how long a packet may take through lo and back. It usually returns within its system call.
	maxLoopbackDelay = 50 * time.Millisecond
	// minQuietTime is how long a connection must have been silent for Undo. The next packet is then unlikely to meet the
	// switch, and the application's TCP timestamps have passed those that the client has seen.
	minQuietTime = 10 * time.Millisecond
)

// ErrNoLoopback means that a splice wouldn't reach the application. The application has kept its connection.
var ErrNoLoopback = errors.New("the pod drops packets on its interface lo, so check the firewall inside it")

// Splice puts this process between an application and its client. Both keep their sockets, with the same addresses and
// ports. So the application needs no listening socket, and keeps all that it knows about the connection.
//
// The kernel tells sockets with equal addresses apart by the interface to which they are bound:
//
//	client <-- eth0 --> Splice.Client    Splice.App <-- lo --> the application's socket
//
// A splice exists only in these sockets. Both ends get a reset when its connections are closed, or when this process
// ends. Only IPv6 needs more: see RouteThroughLoopback.
type Splice struct {
	// Client leads to the client, and App to the application.
	Client, App *net.TCPConn
	// AppCookie is the kernel's number for the socket of App.
	AppCookie uint64

	old Socket
	at  Point
	// podInterface carries the client's packets. boundTo is the interface to which the application has bound its socket,
	// or 0.
	podInterface, boundTo int
}

// SpliceSockets are what a Splice needs from the application's network namespace.
type SpliceSockets struct {
	// Client and App are new TCP sockets. The caller closes both as soon as NewSplice returns.
	Client, App int
	// Interface is the index of the interface that carries the client's packets.
	Interface int
}

// NewSplice splices the connection of old, the application's socket. Unread bytes stay in that socket, so at.Read and
// at.ReadSeq must include them. The caller passes the at.Discarded bytes on. After an error, the application still has
// its connection.
func NewSplice(old Socket, spare SpliceSockets, at Point) (*Splice, error) {
	s := &Splice{old: old, at: at, podInterface: spare.Interface}
	isBound := false
	err := inOrder(
		func() error { return s.bind(spare) },
		func() error {
			return old.withPlainCopy(func(fd int) (err error) {
				if s.boundTo, err = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BINDTOIFINDEX); err != nil {
					return os.NewSyscallError("getsockopt", err)
				}
				isBound = true
				return s.connect(fd, spare)
			})
		},
		func() error { return checkLoopback(spare.App) },
		func() (err error) { s.Client, err = NewConn(spare.Client); return err },
		func() (err error) { s.App, err = NewConn(spare.App); return err },
		func() (err error) {
			s.AppCookie, err = unix.GetsockoptUint64(spare.App, unix.SOL_SOCKET, unix.SO_COOKIE)
			return os.NewSyscallError("getsockopt", err)
		},
		func() error { return old.withCopy(func(fd int) error { return s.divert(fd, spare) }) },
		func() error { return errors.Join(detachFilter(spare.Client), detachFilter(spare.App)) },
	)
	if err == nil {
		return s, nil
	}
	if isBound {
		err = errors.Join(err, old.withCopy(func(fd int) error { return bindToInterface(fd, s.boundTo) }))
	}
	err = errors.Join(err, silence(spare.Client), silence(spare.App))
	s.close()
	return nil, err
}

// bind gives each new socket the address of the end that it imitates.
func (s *Splice) bind(spare SpliceSockets) error {
	level, transparent := unix.SOL_IP, unix.IP_TRANSPARENT
	if s.at.Remote.Addr().Is6() {
		level, transparent = unix.SOL_IPV6, unix.IPV6_TRANSPARENT
	}
	return os.NewSyscallError("bind the sockets of a splice", errors.Join(
		setRepair(spare.Client, unix.TCP_REPAIR_ON), bindToInterface(spare.Client, LoopbackInterface), unix.Bind(spare.Client, socketAddress(s.at.Local)),
		unix.SetsockoptInt(spare.App, level, transparent, 1),
		setRepair(spare.App, unix.TCP_REPAIR_ON), bindToInterface(spare.App, LoopbackInterface), unix.Bind(spare.App, socketAddress(s.at.Remote))))
}

// connect connects the new sockets to each other through lo. The old socket makes room for them there, and goes on
// working on the pod's interface. The second socket sends a window probe, which checkLoopback needs.
func (s *Splice) connect(old int, spare SpliceSockets) error {
	info, err := s.inspect(old)
	if err != nil {
		return err
	}
	asApp := state{Point: s.at, info: info, expectedSeq: s.at.ReadSeq + uint32(s.at.Discarded)}
	asClient := asApp.otherEnd()
	err = inOrder(
		func() error { return bindToInterface(old, s.podInterface) },
		func() error {
			return errors.Join(asApp.prepare(spare.Client, old), asClient.prepare(spare.App, old))
		},
		func() error { return asApp.connect(spare.Client, unix.TCP_REPAIR_OFF_NO_WP) },
		func() error { return asClient.connect(spare.App, unix.TCP_REPAIR_OFF) },
	)
	if errors.Is(err, unix.EADDRNOTAVAIL) { // an earlier splice with the same client port is in TIME_WAIT
		return ErrChanged
	}
	return err
}

// checkLoopback waits for the answer to a socket's window probe. The kernel has no event for that.
func checkLoopback(fd int) error {
	for waited := time.Duration(0); waited < maxLoopbackDelay; waited += time.Millisecond {
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err != nil || info.Segs_in > 0 {
			return os.NewSyscallError("getsockopt", err)
		}
		time.Sleep(time.Millisecond)
	}
	return ErrNoLoopback
}

// divert lets the old socket and its imitation swap their interfaces. The new sockets drop all packets meanwhile, so
// that the swap can be undone if the connection has just moved on.
//
// Another CPU may still deliver a packet to the old socket. That does no harm: the client sends it again, and the old
// socket recognises the copy by its sequence number.
func (s *Splice) divert(old int, spare SpliceSockets) error {
	check := func() error { _, err := s.inspect(old); return err }
	return inOrder(
		func() error { return errors.Join(dropPackets(spare.Client), dropPackets(spare.App)) },
		check,
		func() error { return bindToInterface(spare.Client, s.podInterface) },
		func() error { return bindToInterface(old, LoopbackInterface) },
		check,
	)
}

// inspect returns ErrChanged unless the old socket is at the point of the splice.
func (s *Splice) inspect(old int) (*unix.TCPInfo, error) {
	info, err := settledInfo(old)
	if err == nil && (info.Bytes_acked != s.at.Written || info.Bytes_received != s.at.Read) {
		return nil, ErrChanged
	}
	return info, err
}

// Undo connects the application directly to its client again, and closes Client and App. The caller must not have
// changed a byte, and may go on copying during the call. Undo returns ErrChanged unless all bytes have arrived, and the
// connection is silent. The splice then still works.
func (s *Splice) Undo() error {
	err := withDescriptor(s.Client, func(client int) error {
		return withDescriptor(s.App, func(app int) error {
			if !s.isQuiet(client, app) {
				return ErrChanged
			}
			return s.old.withCopy(func(old int) error { return s.undo(old, client, app) })
		})
	})
	if err == nil || errors.Is(err, ErrTorn) {
		s.close()
	}
	return err
}

func (s *Splice) undo(old, client, app int) error {
	if errors.Join(dropPackets(client), dropPackets(app)) != nil || !s.isQuiet(client, app) || bindToInterface(old, s.boundTo) != nil {
		return errors.Join(ErrChanged, detachFilter(client), detachFilter(app))
	}
	// A packet may have passed a filter on another CPU just before. If it was acknowledged, its data is lost.
	if errors.Join(silence(client), silence(app)) != nil || !s.isQuiet(client, app) {
		disconnect(old)
		return ErrTorn
	}
	return nil
}

// isQuiet reports whether each end has acknowledged all that the other has sent, and neither has just sent data.
func (s *Splice) isQuiet(client, app int) bool {
	outer, outerErr := settledInfo(client)
	inner, innerErr := settledInfo(app)
	return outerErr == nil && innerErr == nil &&
		outer.Bytes_received+uint64(s.at.Discarded) == inner.Bytes_acked && inner.Bytes_received == outer.Bytes_acked &&
		time.Duration(min(outer.Last_data_sent, inner.Last_data_sent))*time.Millisecond >= minQuietTime
}

func (s *Splice) close() {
	for _, c := range []*net.TCPConn{s.Client, s.App} {
		if c != nil {
			_ = c.Close() // it has no data left to deliver
		}
	}
}

// silence cuts a socket off from the network. In repair mode, it then closes at once.
func silence(fd int) error {
	return errors.Join(bindToInterface(fd, noInterface), setRepair(fd, unix.TCP_REPAIR_ON))
}

func withDescriptor(c *net.TCPConn, use func(fd int) error) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	controlErr := raw.Control(func(fd uintptr) { err = use(int(fd)) })
	return errors.Join(controlErr, err)
}
