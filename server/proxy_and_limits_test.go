package server_test

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// proxyHeaderFor returns the PROXY protocol header that a load balancer sends for a client.
func proxyHeaderFor(client string) []byte {
	b := []byte("\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x13")
	a := netip.MustParseAddrPort(client)
	b = append(b, a.Addr().AsSlice()...)
	b = append(b, 10, 0, 0, 1, byte(a.Port()>>8), byte(a.Port()), 0x22, 0xb3)
	return append(b, 1, 0, 4, 'm', 'q', 't', 't')
}

var proxyLocalHeader = []byte("\r\n\r\n\x00\r\nQUIT\n\x20\x00\x00\x00")

var loopbackNetworks = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}

// addressRecorder accepts every client and remembers its address.
type addressRecorder struct {
	mu              sync.Mutex
	addressByClient map[string]string
}

func (a *addressRecorder) Authenticate(_ context.Context, c auth.Credentials) (auth.Principal, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.addressByClient == nil {
		a.addressByClient = map[string]string{}
	}
	a.addressByClient[c.ClientID] = c.Remote()
	return auth.Principal{Name: "anyone", Rights: auth.Connect}, nil
}

func (a *addressRecorder) addressOf(client string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.addressByClient[client]
}

// listenerRoute reaches one listener of a server. wrap adds TLS or WebSocket to a TCP connection, so that it
// carries MQTT.
type listenerRoute struct {
	name string
	addr net.Addr
	wrap func(t *testing.T, conn net.Conn) (net.Conn, error)
}

// startBehindProxy starts a server whose listeners are all behind a load balancer.
func startBehindProxy(t *testing.T, authenticator auth.Authenticator, loops int) (*testServer, []listenerRoute) {
	t.Helper()
	files := newPKI(t)
	options := map[transport.Listener]transport.Options{}
	for _, l := range []transport.Listener{
		transport.Plain, transport.TLS, transport.Balanced, transport.WebSocket, transport.WebSocketTLS,
	} {
		options[l] = transport.Options{Proxied: loopbackNetworks}
	}
	a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) {
		const any = "127.0.0.1:0"
		c.Authenticator, c.TLS, c.Listeners, c.Loops = authenticator, files.server.ServerConfig(false), options, loops
		c.ListenTLS, c.ListenBalanced, c.ListenWebSocket, c.ListenWebSocketTLS = any, any, any, any
	})
	plain := func(_ *testing.T, c net.Conn) (net.Conn, error) { return c, nil }
	secure := func(t *testing.T, c net.Conn) (net.Conn, error) {
		s := tls.Client(c, files.client.ClientConfig("rollcall"))
		return s, s.HandshakeContext(t.Context())
	}
	web := func(over func(*testing.T, net.Conn) (net.Conn, error)) func(*testing.T, net.Conn) (net.Conn, error) {
		return func(t *testing.T, c net.Conn) (net.Conn, error) {
			c, err := over(t, c)
			if err != nil {
				return c, err
			}
			client := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return c, nil }}}
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			defer cancel()
			ws, _, err := websocket.Dial(ctx, "ws://rollcall/mqtt", //nolint:bodyclose // there is none after an upgrade
				&websocket.DialOptions{HTTPClient: client, Subprotocols: []string{"mqtt"}})
			if err != nil {
				return c, err
			}
			return websocket.NetConn(t.Context(), ws, websocket.MessageBinary), nil
		}
	}
	return a, []listenerRoute{
		{"plain", a.AddrOf(transport.Plain), plain},
		{"tls", a.AddrOf(transport.TLS), secure},
		{"balanced", a.AddrOf(transport.Balanced), secure},
		{"websocket", a.AddrOf(transport.WebSocket), web(plain)},
		{"websocket-tls", a.AddrOf(transport.WebSocketTLS), web(secure)},
	}
}

// connect connects a client, and first sends header byte by byte. It returns the reason code of CONNACK, or
// false if there was none.
func (w listenerRoute) connect(t *testing.T, client string, header []byte) (net.Conn, byte, bool) {
	t.Helper()
	conn, err := net.DialTimeout("tcp", w.addr.String(), testTimeout)
	if err != nil { // the connection was reset while it was being made
		return nil, 0, false
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(testTimeout))
	for i := range header {
		if _, err := conn.Write(header[i : i+1]); err != nil {
			return conn, 0, false
		}
	}
	wrapped, err := w.wrap(t, conn)
	if err != nil {
		return conn, 0, false
	}
	if _, err := wrapped.Write(connect5Packet(client, "im/phone", "", 5)); err != nil {
		return conn, 0, false
	}
	p, err := packets.ReadPacket(wrapped)
	if err != nil {
		return conn, 0, false
	}
	ack, ok := p.Content.(*packets.Connack)
	if !ok {
		t.Fatalf("%s: got %v, want CONNACK", client, p)
	}
	return conn, ack.ReasonCode, true
}

func TestProxyHeaderSetsClientAddress(t *testing.T) {
	t.Parallel()
	for name, loops := range map[string]int{"event loops": 0, "the standard library": -1} {
		t.Run(name, func(t *testing.T) {
			addresses := &addressRecorder{}
			a, routes := startBehindProxy(t, addresses, loops)
			for _, w := range routes {
				client := w.name + "-c"
				if _, code, ok := w.connect(t, client, proxyHeaderFor("203.0.113.7:54321")); !ok || code != 0 || addresses.addressOf(client) != "203.0.113.7:54321" {
					t.Errorf("%s: answered %v with code %#x for a client at %q, want success for 203.0.113.7:54321", w.name, ok, code, addresses.addressOf(client))
				}
				client = w.name + "-health"
				conn, code, ok := w.connect(t, client, proxyLocalHeader)
				if !ok {
					t.Errorf("%s: the load balancer's health check wasn't answered", w.name)
				} else if code != 0 || addresses.addressOf(client) != conn.LocalAddr().String() {
					t.Errorf("%s: the load balancer's health check: got code %#x for a client at %q, want success for its own address", w.name, code, addresses.addressOf(client))
				}
				before := a.refusalCount("proxy")
				for what, beginning := range map[string][]byte{
					"no header": nil, "version 1": []byte("PROXY TCP4 203.0.113.7 10.0.0.1 54321 8883\r\n"),
					"an invalid header": append(proxyHeaderFor("203.0.113.7:1")[:12], 0x31),
				} {
					if _, code, ok := w.connect(t, w.name+"-stranger", beginning); ok {
						t.Errorf("%s: %s: got code %#x, want no answer", w.name, what, code)
					}
				}
				eventually(t, w.name+": three refusals are counted", func() bool { return a.refusalCount("proxy") == before+3 })
			}
			if got := addresses.addressOf("plain-stranger"); got != "" {
				t.Errorf("a client without a valid header, at %s, reached the authenticator", got)
			}
		})
	}
}

func TestProxyHeaderOfUntrustedAddressIsRefused(t *testing.T) {
	t.Parallel()
	for name, loops := range map[string]int{"event loops": 0, "the standard library": -1} {
		t.Run(name, func(t *testing.T) {
			a := startServer(t, storetest.StartEtcd(t), "a", withWebSocketListener, func(c *server.Config) {
				elsewhere := transport.Options{Proxied: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}}
				c.Loops, c.Listeners = loops, map[transport.Listener]transport.Options{transport.Plain: elsewhere, transport.WebSocket: elsewhere}
			})
			for i, l := range []transport.Listener{transport.Plain, transport.WebSocket} {
				w := listenerRoute{addr: a.AddrOf(l), wrap: func(_ *testing.T, c net.Conn) (net.Conn, error) { return c, nil }}
				if _, code, ok := w.connect(t, "c", proxyHeaderFor("203.0.113.7:1")); ok {
					t.Errorf("%s: got code %#x, want no answer", l, code)
				}
				eventually(t, "the refusal is counted", func() bool { return a.refusalCount("untrusted") == float64(i+1) })
			}
		})
	}
}

func TestIncompleteProxyHeaderTimesOut(t *testing.T) {
	t.Parallel()
	a, routes := startBehindProxy(t, &addressRecorder{}, configuredLoops())
	r := dialRaw(t, routes[0].addr.String())
	r.send(proxyHeaderFor("203.0.113.7:1")[:20])
	r.readUntilClosed()
	if a.refusalCount("timeout") != 1 {
		t.Errorf("%v timeouts were counted, want 1", a.refusalCount("timeout"))
	}
}

// Clients behind the same load balancer count by their own addresses.
func TestConnectionsPerAddressAreLimited(t *testing.T) {
	t.Parallel()
	for name, loops := range map[string]int{"event loops": 0, "the standard library": -1} {
		t.Run(name, func(t *testing.T) {
			a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) {
				c.Authenticator, c.Loops, c.ConnectionsPerAddress = &addressRecorder{}, loops, 2
				c.Listeners = map[transport.Listener]transport.Options{transport.Plain: {Proxied: loopbackNetworks}}
			})
			w := listenerRoute{addr: a.Addr(), wrap: func(_ *testing.T, c net.Conn) (net.Conn, error) { return c, nil }}
			var held []net.Conn
			for i, want := range []struct {
				code byte
				ok   bool
			}{{0, true}, {0, true}, {0x97, true}} {
				conn, code, ok := w.connect(t, string(rune('a'+i)), proxyHeaderFor("203.0.113.7:1"))
				if code != want.code || ok != want.ok {
					t.Fatalf("connection %d: answered %v with code %#x, want the third refused", i+1, ok, code)
				}
				held = append(held, conn)
			}
			if _, code, ok := w.connect(t, "other", proxyHeaderFor("203.0.113.8:1")); !ok || code != 0 {
				t.Errorf("another address: answered %v with code %#x, want success", ok, code)
			}
			if a.refusalCount("address") != 1 {
				t.Errorf("%v refusals were counted, want 1", a.refusalCount("address"))
			}
			for _, c := range held {
				c.Close()
			}
			eventually(t, "closed connections aren't counted", func() bool { return a.metricValue("rollcall_server_connections", "", "") == 1 })
			eventually(t, "addresses without connections are forgotten", func() bool { return a.metricValue("rollcall_server_addresses", "", "") == 1 })
			if _, code, ok := w.connect(t, "again", proxyHeaderFor("203.0.113.7:1")); !ok || code != 0 {
				t.Errorf("after the connections were closed: answered %v with code %#x, want success", ok, code)
			}
		})
	}
}

func TestConnectionsFarBeyondLimitAreClosedAtOnce(t *testing.T) {
	t.Parallel()
	for name, loops := range map[string]int{"event loops": 0, "the standard library": -1} {
		for limit, change := range map[string]func(*server.Config){
			"address": func(c *server.Config) { c.ConnectionsPerAddress = 4 },
			"listener": func(c *server.Config) {
				c.Listeners = map[transport.Listener]transport.Options{transport.Plain: {Connections: 4}}
			},
			"connections": func(c *server.Config) { c.MaxConnections = 6 },
		} {
			t.Run(name+"/"+limit, func(t *testing.T) {
				a := startServer(t, storetest.StartEtcd(t), "a", change, func(c *server.Config) { c.Loops = loops })
				for range 6 {
					dialRaw(t, a.addr())
				}
				eventually(t, "six connections are counted", func() bool { return a.metricValue("rollcall_server_connections", "", "") == 6 })
				seventh, err := net.DialTimeout("tcp", a.addr(), testTimeout)
				if err == nil { // otherwise it was reset at once
					defer seventh.Close()
					seventh.SetDeadline(time.Now().Add(testTimeout))
					if n, err := seventh.Read(make([]byte, 1)); err == nil {
						t.Errorf("the seventh connection got %d bytes, want none", n)
					}
				}
				eventually(t, "the refusal is counted", func() bool { return a.refusalCount(limit) == 1 })
			})
		}
	}
}

func TestInvalidListenerConfigIsRefused(t *testing.T) {
	t.Parallel()
	st := openStore(t, storetest.StartEtcd(t))
	for name, change := range map[string]func(*server.Config){
		"options for a listener that is off": func(c *server.Config) {
			c.Listeners = map[transport.Listener]transport.Options{transport.TLS: {Connections: 1}}
		},
		"an invalid network": func(c *server.Config) {
			c.Listeners = map[transport.Listener]transport.Options{transport.Plain: {Proxied: []netip.Prefix{{}}}}
		},
		"a listener for load balancers without their networks": func(c *server.Config) { c.ListenBalanced = "127.0.0.1:0" },
		"a negative limit": func(c *server.Config) { c.ConnectionsPerAddress = -1 },
	} {
		c := server.Config{
			Name: "a", Namespace: "im", Incarnation: "1", Listen: "127.0.0.1:0", Capacity: 1, Store: st, Presences: testPresences, Authenticator: passwordAuthenticator{}, Logger: testLogger(t),
		}
		change(&c)
		if s, err := server.New(c); err == nil {
			s.Close()
			t.Errorf("%s: got no error", name)
		}
	}
}

// AWS forwards connections under the clients' own addresses if the targets are instances.
func TestLoadBalancerMayPreserveClientAddresses(t *testing.T) {
	t.Parallel()
	for name, loops := range map[string]int{"event loops": 0, "the standard library": -1} {
		t.Run(name, func(t *testing.T) {
			addresses := &addressRecorder{}
			a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) {
				c.Authenticator, c.Loops, c.ConnectionsPerAddress = addresses, loops, 10
				c.Listeners = map[transport.Listener]transport.Options{transport.Plain: {
					Proxied: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}, PreservesAddress: true,
				}}
			})
			w := listenerRoute{addr: a.AddrOf(transport.Plain), wrap: func(_ *testing.T, c net.Conn) (net.Conn, error) { return c, nil }}
			if _, code, ok := w.connect(t, "itself", proxyHeaderFor("127.0.0.1:54321")); !ok || code != 0 || addresses.addressOf("itself") != "127.0.0.1:54321" {
				t.Errorf("a client with its own address: answered %v with code %#x for %q, want success", ok, code, addresses.addressOf("itself"))
			}
			if _, code, ok := w.connect(t, "liar", proxyHeaderFor("203.0.113.7:54321")); ok || addresses.addressOf("liar") != "" {
				t.Errorf("a client that claims another address: answered %v with code %#x, want no answer", ok, code)
			}
			eventually(t, "the false address is counted", func() bool { return a.refusalCount("untrusted") == 1 })
			if _, _, ok := w.connect(t, "direct", nil); ok {
				t.Error("a client without a PROXY header was answered")
			}
		})
	}
}
