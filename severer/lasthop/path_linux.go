package lasthop

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/buffers"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// retryInterval is how often Connect tries again while the application's accept queue is full. The kernel would wait a
// second at first, and then ever longer.
const retryInterval = 200 * time.Millisecond

// Path leads from a client's address to an application, for one connection at a time. Only From may be called
// concurrently.
type Path struct {
	router    *Router
	client    netip.Addr
	app       netip.AddrPort
	newSocket func() (int, error)
	// port is 0 while the path has no rule. It changes only under the router's lock.
	port uint16
}

// NewPath returns a Path, which the caller must release. Both addresses must have the same IP version. newSocket returns a
// non-blocking TCP socket of that version in the pod's namespace.
func (r *Router) NewPath(client netip.Addr, app netip.AddrPort, newSocket func() (int, error)) *Path {
	return &Path{router: r, client: client, app: app, newSocket: newSocket}
}

// Connect connects to the application. It waits for room in the accept queue until ctx ends. Closing the connection
// resets it, and so does the end of this process. Another call uses the same port if it can.
func (p *Path) Connect(ctx context.Context) (*net.TCPConn, error) {
	for conflicts := 0; conflicts < MaxPort; {
		if p.port == 0 {
			if err := p.router.reserve(p); err != nil {
				return nil, err
			}
		}
		conn, err := p.dial(ctx)
		switch {
		// A program in the pod listens on the port, or an earlier connection is in TIME_WAIT. The kernel reuses that at once,
		// unless the pod has turned TCP timestamps off.
		case errors.Is(err, unix.EADDRINUSE), errors.Is(err, unix.EADDRNOTAVAIL):
			p.Release()
			conflicts++
		case !os.IsTimeout(err), ctx.Err() != nil:
			return conn, err
		}
	}
	return nil, errNoPort
}

// From returns the address and the port that the application sees.
func (p *Path) From() netip.AddrPort {
	p.router.mu.Lock()
	defer p.router.mu.Unlock()
	return netip.AddrPortFrom(p.client, p.port)
}

// Release gives up the path's port and rule. Close its connection first.
func (p *Path) Release() { p.router.release(p) }

func (p *Path) dial(ctx context.Context) (*net.TCPConn, error) {
	inPod, err := p.newSocket()
	if err != nil {
		return nil, err
	}
	defer unix.Close(inPod)
	level, transparent := unix.SOL_IP, unix.IP_TRANSPARENT
	if p.client.Is6() {
		level, transparent = unix.SOL_IPV6, unix.IPV6_TRANSPARENT
	}
	err = errors.Join(unix.SetsockoptInt(inPod, level, transparent, 1), unix.SetsockoptInt(inPod, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		unix.SetsockoptLinger(inPod, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}),
		unix.SetsockoptInt(inPod, unix.IPPROTO_TCP, unix.TCP_MAXSEG, buffers.MaxSegment))
	if err != nil {
		return nil, os.NewSyscallError("setsockopt", err)
	}
	// The dialer creates its socket in this process's namespace. Control replaces that socket with inPod before the dialer
	// connects. So no thread has to stay in the pod's namespace during the handshake.
	d := net.Dialer{Timeout: retryInterval, KeepAlive: -1, Control: func(_, _ string, c syscall.RawConn) (err error) {
		controlErr := c.Control(func(fd uintptr) { err = unix.Dup3(inPod, int(fd), unix.O_CLOEXEC) })
		return errors.Join(controlErr, err)
	}}
	conn, err := d.DialTCP(ctx, "tcp", netip.AddrPortFrom(p.client, p.port), p.app)
	// On a busy node, the time can run out although the handshake is complete. The application would see a reset.
	if os.IsTimeout(err) && ctx.Err() == nil && isConnected(inPod) {
		return takeover.NewConn(inPod)
	}
	return conn, err
}

func isConnected(fd int) bool {
	_, err := unix.Getpeername(fd)
	return err == nil
}
