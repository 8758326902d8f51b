package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// tcpKeepAliveIdleTime is how long a connection is idle before the kernel sends TCP keepalive probes. The probes
	// detect dead connections that no heartbeat timeout would close.
	tcpKeepAliveIdleTime   = 2 * time.Minute
	tcpKeepAliveInterval   = 15 * time.Second
	tcpKeepAliveProbeCount = 4
)

// tcpListener accepts connections on one address, within the limits.
type tcpListener struct {
	*Listeners
	name      Listener
	options   Options
	socket    *net.TCPListener
	openCount atomic.Int64 // counted only if options limit the connections
}

func (l *Listeners) listen(name Listener, address string, o Options) (*tcpListener, error) {
	if errUnsupportedOS != nil {
		return nil, errUnsupportedOS
	}
	config := net.ListenConfig{KeepAliveConfig: net.KeepAliveConfig{
		Enable: true, Idle: tcpKeepAliveIdleTime, Interval: tcpKeepAliveInterval, Count: tcpKeepAliveProbeCount,
	}}
	// Go uses Multipath TCP by default. Older kernels reject TCP_KEEPIDLE on such sockets, and
	// then the event loops can't start.
	config.SetMultipathTCP(false)
	s, err := config.Listen(context.Background(), "tcp", address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("server: %s is in use: choose another address to listen on: %w", address, err)
	} else if err != nil {
		return nil, fmt.Errorf("server: listen: %w", err)
	}
	return &tcpListener{Listeners: l, name: name, options: o, socket: s.(*net.TCPListener)}, nil
}

func (l *tcpListener) Addr() net.Addr { return l.socket.Addr() }

func (l *tcpListener) Close() error { return l.socket.Close() }

// acceptSocket waits for a connection that is within the limits. It fails only after Close:
// temporary errors, such as too many open files, end by themselves.
func (l *tcpListener) acceptSocket(ctx context.Context) (*tcpSocket, error) {
	for {
		c, err := l.socket.AcceptTCP()
		switch {
		case errors.Is(err, net.ErrClosed):
			return nil, err
		case err != nil:
			_ = timing.Sleep(ctx, 10*time.Millisecond)
			continue
		}
		if s := l.admitConn(c); s != nil {
			return s, nil
		}
		_ = c.SetLinger(0)
		_ = c.Close()
	}
}

// admitConn returns nil for a connection that exceeds a limit.
func (l *tcpListener) admitConn(c *net.TCPConn) *tcpSocket {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil
	}
	from := c.RemoteAddr().(*net.TCPAddr).AddrPort()
	from = netip.AddrPortFrom(from.Addr().Unmap(), from.Port())
	e, ok := l.admit(from)
	if !ok {
		return nil
	}
	s := newTCPSocket(l, c, raw, e)
	if !l.limits.pending.add(s, from) {
		l.release(e)
		return nil
	}
	return s
}

// serveEach serves every connection in its own goroutine, until ctx ends and all connections are closed.
func (l *tcpListener) serveEach(ctx context.Context, serve func(*tcpSocket)) error {
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer stop()
	var connections sync.WaitGroup
	defer connections.Wait()
	for {
		s, err := l.acceptSocket(ctx)
		switch {
		case err == nil:
			connections.Go(func() {
				defer s.close()
				serve(s)
			})
		case ctx.Err() != nil:
			return nil
		default:
			return fmt.Errorf("server: accept: %w", err)
		}
	}
}
