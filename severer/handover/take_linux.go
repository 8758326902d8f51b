package handover

import (
	"errors"
	"maps"
	"net"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// usualReadSize is how much most applications read at once. They get all of a smaller request, or none of it.
const usualReadSize = 4 << 10

// appSocket is a socket that a process of the pod holds.
type appSocket struct {
	takeover.Socket
	lifetimes
}

// appConnection is a connection that the severer is about to take.
type appConnection struct {
	appSocket
	// readers has the processes that must not run while the connection is taken.
	readers []int
}

// findSocket returns takeover.ErrChanged if no process holds the socket. The caller holds roundMu.
func (p *pod) findSocket(inode uint32) (s appSocket, err error) {
	if s.Socket, err = p.holders.Find(inode); err != nil {
		return s, err
	}
	maps.DeleteFunc(p.lifetimes, func(_ int, l lifetimes) bool { return l.container.Err() != nil })
	s.lifetimes = p.lifetimes[s.MainProcess]
	if s.container != nil {
		return s, nil
	}
	if s.container, err = takeover.LifetimeOf(p.lifetime, s.MainProcess); err == nil {
		s.relays = p.lingering.extend(p.lifetime, s.container)
		p.lifetimes[s.MainProcess] = s.lifetimes
	}
	return s, err
}

// findConnection sets readers only if more than usualReadSize is unread, because an application that wakes could then
// read just a part of the request. The caller holds roundMu.
func (p *pod) findConnection(s sockets.Socket) (c appConnection, err error) {
	if s.ReadQueue > usualReadSize {
		c.readers = p.holders.Sharing(s.Inode)
	}
	c.appSocket, err = p.findSocket(s.Inode)
	return c, err
}

// take moves a connection from old, the application's socket, to a new socket of the severer. It also returns the bytes
// that the application hasn't read.
func (p *pod) take(s sockets.Socket, old appConnection, at takeover.Point, slot *slot) (client *net.TCPConn, unread []byte, err error) {
	// takeover.Take needs two new sockets: one replaces the application's socket, and the other drops the client's packets
	// during the switch.
	var spare [2]int
	for i := range spare {
		if spare[i], err = p.newSockets.takeTCP(s.Remote); err != nil {
			return nil, nil, err
		}
		defer unix.Close(spare[i])
	}
	slot.concealSockets(socketCookie(spare[0]), socketCookie(spare[1]))
	p.node.owned.Store(s.Cookie, true)
	take := func() { client, unread, err = takeover.Take(old.Socket, spare[0], spare[1], at) }
	// If the suspension fails, take the connection without one. The application is unlikely to wake at this very moment,
	// and the client would otherwise wait until its connection is reset.
	if len(old.readers) == 0 || p.suspender.whileSuspended(old.readers, take) != nil {
		take()
	}
	if errors.Is(err, takeover.ErrMultipath) {
		p.disown(keyOf(s))
	}
	if err != nil {
		p.node.owned.Delete(s.Cookie)
		return nil, nil, err
	}
	slot.concealSockets(s.Cookie)
	p.disown(keyOf(s))
	return client, unread, nil
}

// disown stops following a connection. What happens on it from now on says nothing about the application.
func (p *pod) disown(k httpflow.Key) {
	p.withFlows(func(flows *httpflow.Table) { flows.Forget(k) })
}

// takeFromHolder takes a connection from the process that holds it. The caller holds roundMu.
func (p *pod) takeFromHolder(s sockets.Socket, at takeover.Point, slot *slot) (*net.TCPConn, lifetimes, error) {
	old, err := p.findConnection(s)
	if err != nil {
		return nil, lifetimes{}, err
	}
	client, _, err := p.take(s, old, at, slot)
	return client, old.lifetimes, err
}

// cookieOf returns 0 for a closed connection.
func cookieOf(c *net.TCPConn) (cookie uint64) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { cookie = socketCookie(int(fd)) })
	}
	return cookie
}

func socketCookie(fd int) uint64 {
	cookie, _ := unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_COOKIE) // every open socket has one
	return cookie
}
