package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
)

// Listener names one of the addresses that a server listens on. The value is the name of the command-line
// flag that sets the address.
type Listener string

// The listeners of a heartbeat server.
const (
	Plain        Listener = "listen"
	TLS          Listener = "tls-listen"
	WebSocket    Listener = "websocket-listen"
	WebSocketTLS Listener = "websocket-tls-listen"
	HTTP         Listener = "beats-listen"
	HTTPS        Listener = "beats-tls-listen"

	Balanced          Listener = "balanced-listen"
	BalancedWebSocket Listener = "balanced-websocket-listen"
	BalancedHTTP      Listener = "balanced-beats-listen"
)

// BalancedListeners are always behind a load balancer that sends PROXY protocol headers.
var BalancedListeners = []Listener{Balanced, BalancedWebSocket, BalancedHTTP}

// Options apply to the connections of one Listener.
type Options struct {
	// Proxied are the networks of load balancers. Every connection must come from one of
	// them and begin with a PROXY protocol v2 header, which names the client. If it is
	// empty, clients connect directly.
	Proxied []netip.Prefix
	// PreservesAddress is true if the load balancer keeps the client's address as the source address of a
	// connection. A connection from outside Proxied is then accepted if its PROXY protocol header matches its
	// source address.
	PreservesAddress bool
	// Connections is the maximum number of open connections, or 0 for no limit. Clients that are up to 25 %
	// over the limit get an error when they connect. Any further connections are closed without being read.
	Connections int
}

func (o Options) validate(name Listener) error {
	for _, p := range o.Proxied {
		if !p.IsValid() {
			return fmt.Errorf("server: Listeners[%s].Proxied contains an invalid network", name)
		}
	}
	if o.PreservesAddress && len(o.Proxied) == 0 {
		return fmt.Errorf("server: Listeners[%s].PreservesAddress needs Proxied", name)
	}
	if o.Connections < 0 {
		return fmt.Errorf("server: Listeners[%s].Connections %d is negative", name, o.Connections)
	}
	return nil
}

// Validate checks the options of listeners, given the addresses that the server listens on.
func Validate(all map[Listener]Options, address func(Listener) string) error {
	for _, name := range BalancedListeners {
		if address(name) != "" && len(all[name].Proxied) == 0 {
			return fmt.Errorf("server: Listeners[%s].Proxied is needed: set the load balancer's networks", name)
		}
	}
	for name, o := range all {
		if address(name) == "" {
			return fmt.Errorf("server: Listeners has options for %q, but the server doesn't listen there", name)
		}
		if err := o.validate(name); err != nil {
			return err
		}
	}
	return nil
}

// Config is what all listeners of a server share.
type Config struct {
	Clock *session.Clock
	// Revision returns the highest etcd revision that this server has seen.
	Revision func() int64
	Refusals *refusals.Log
	// Observe is called with samples of the server's response time, which runs from reading a request to
	// answering it. Event loops also report how late their periodic check runs.
	Observe func(time.Duration)
	// TLS holds the server's TLS settings. It is required only if a listener uses TLS.
	TLS *tls.Config
	// Loops is the number of epoll event loops for each MQTT-over-TCP listener on Linux. The default is one
	// for every two processors. If Loops is negative, and on other systems, each connection is served by its
	// own goroutine.
	Loops int
	// MaxConnections limits the total number of connections. PerAddress limits the connections from one
	// client address, or from one /64 network for IPv6. Zero means no limit. Clients that are up to 25 % over
	// PerAddress get an error, and any further connections are closed.
	MaxConnections, PerAddress int
	// WebSocketPing is the interval between WebSocket pings. Zero disables them.
	WebSocketPing time.Duration
	// AllowPage reports whether the web page that sent the request may open a WebSocket. If it returns false,
	// it has already written the error response.
	AllowPage func(http.ResponseWriter, *http.Request) bool
	// Faults optionally delays everything that the server sends, for demonstrations and tests.
	Faults *Faults
}

// Listeners are all addresses that one server listens on.
type Listeners struct {
	cfg              Config
	limits           connLimits
	handshakeLimiter *certificate.HandshakeLimiter
	transportsByName map[Listener]listenerTransport
	transports       []listenerTransport
	// loopBusyTimeFuncs has one function per listener. Each returns how long the listener's slowest event
	// loop has been handling its current batch of events.
	loopBusyTimeFuncs []func(now time.Time) time.Duration
}

// New returns Listeners that don't listen on any address yet.
func New(cfg Config) *Listeners {
	reserveDescriptors(cfg.MaxConnections)
	return &Listeners{
		cfg: cfg, handshakeLimiter: newHandshakeLimiter(), transportsByName: map[Listener]listenerTransport{},
		limits: connLimits{
			maxTotal: cfg.MaxConnections, maxPerAddress: cfg.PerAddress, refusals: cfg.Refusals, pending: pendingConns{refusals: cfg.Refusals},
		},
	}
}

// Listen binds an address for MQTT over TCP, with TLS if secure is true.
func (l *Listeners) Listen(name Listener, address string, o Options, secure bool) error {
	if secure {
		return l.addListener(name, address, o, l.listenTLS)
	}
	return l.addListener(name, address, o, l.listenPlain)
}

// ListenWebSocket binds an address for MQTT over WebSocket.
func (l *Listeners) ListenWebSocket(name Listener, address string, o Options, secure bool) error {
	return l.addListener(name, address, o, func(listener *tcpListener) (listenerTransport, error) {
		return newWebSocketTransport(listener, secure), nil
	})
}

// ListenHTTP binds an address for HTTP requests, which handler serves. RequestOf returns the connection of a
// request.
func (l *Listeners) ListenHTTP(name Listener, address string, o Options, secure bool, handler http.Handler) error {
	return l.addListener(name, address, o, func(listener *tcpListener) (listenerTransport, error) {
		return newHTTPTransport(listener, secure, handler), nil
	})
}

func (l *Listeners) addListener(name Listener, address string, o Options, newTransport func(*tcpListener) (listenerTransport, error)) error {
	listener, err := l.listen(name, address, o)
	if err != nil {
		return err
	}
	c, err := newTransport(listener)
	if err != nil {
		_ = listener.Close() // the listener may be closed already
		return err
	}
	l.transportsByName[name] = c
	l.transports = append(l.transports, c)
	return nil
}

// Addr returns the address of the named Listener, or nil. For an empty name, it returns the address of the
// first listener.
func (l *Listeners) Addr(name Listener) net.Addr {
	if c := l.transportsByName[name]; c != nil {
		return c.Addr()
	}
	if name == "" && len(l.transports) > 0 {
		return l.transports[0].Addr()
	}
	return nil
}

// Run accepts connections until ctx ends, and returns when all connections are closed. When ctx ends, Run
// closes the connections that have no session yet, and the caller must close the rest.
func (l *Listeners) Run(ctx context.Context, accept func(Link) Peer) error {
	if l.cfg.Faults != nil {
		queue := l.cfg.Faults.startDelayQueue()
		defer queue.stop()
		accept = queue.wrapAccept(accept, l.cfg.Observe)
	}
	group, ctx := errgroup.WithContext(ctx)
	stop := context.AfterFunc(ctx, l.limits.pending.closeAll)
	defer stop()
	for _, c := range l.transports {
		group.Go(func() error { return c.Run(ctx, accept) })
	}
	return group.Wait()
}

// Close releases the addresses if Run was never called.
func (l *Listeners) Close() error {
	var errs []error
	for _, c := range l.transports {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// Busy returns how long the slowest event loop has spent on its current batch of events. This reveals a hung
// loop, which never reports a response time.
func (l *Listeners) Busy(now time.Time) time.Duration {
	worst := time.Duration(0)
	for _, busy := range l.loopBusyTimeFuncs {
		worst = max(worst, busy(now))
	}
	return worst
}

// HandshakeWait returns how long the oldest TLS handshake has been waiting for a processor, or 0 if none waits.
func (l *Listeners) HandshakeWait(now time.Time) time.Duration {
	return l.handshakeLimiter.LongestWait(now)
}

// Connections returns how many connections are open.
func (l *Listeners) Connections() int { return int(l.limits.openCount.Load()) }

// Addresses returns how many client addresses have a connection. It returns 0 unless Config.PerAddress is
// set.
func (l *Listeners) Addresses() int { return l.limits.addressCount() }

// tlsConfigFor returns the TLS settings with the given ALPN protocols. MQTT passes none.
func (l *Listeners) tlsConfigFor(protocols ...string) *tls.Config {
	c := l.cfg.TLS.Clone()
	c.MinVersion = max(c.MinVersion, tls.VersionTLS12)
	if len(protocols) > 0 {
		c.NextProtos = protocols
	}
	return c
}
