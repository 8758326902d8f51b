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

// heading is a PROXY protocol header, as a load balancer sends it for a client.
func heading(client string) []byte {
	b := []byte("\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x13")
	a := netip.MustParseAddrPort(client)
	b = append(b, a.Addr().AsSlice()...)
	b = append(b, 10, 0, 0, 1, byte(a.Port()>>8), byte(a.Port()), 0x22, 0xb3)
	return append(b, 1, 0, 4, 'm', 'q', 't', 't')
}

var local = []byte("\r\n\r\n\x00\r\nQUIT\n\x20\x00\x00\x00")

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}

// addressed accepts every client and remembers its address.
type addressed struct {
	mu  sync.Mutex
	all map[string]string // by client
}

func (a *addressed) Authenticate(_ context.Context, c auth.Credentials) (auth.Principal, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.all == nil {
		a.all = map[string]string{}
	}
	a.all[c.ClientID] = c.Remote()
	return auth.Principal{Name: "anyone", Rights: auth.Connect}, nil
}

func (a *addressed) of(client string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.all[client]
}

// way is one way to reach a server. over turns a TCP connection into one that carries MQTT.
type way struct {
	name string
	at   net.Addr
	over func(t *testing.T, conn net.Conn) (net.Conn, error)
}

// behind starts a server whose listeners are all behind a load balancer.
func behind(t *testing.T, who auth.Authenticator, loops int) (*running, []way) {
	t.Helper()
	files := newPKI(t)
	doors := map[transport.Listener]transport.Options{}
	for _, l := range []transport.Listener{
		transport.Plain, transport.TLS, transport.Balanced, transport.WebSocket, transport.WebSocketTLS,
	} {
		doors[l] = transport.Options{Proxied: loopback}
	}
	a := start(t, storetest.StartEndpoints(t), "a", func(c *server.Config) {
		const any = "127.0.0.1:0"
		c.Authenticator, c.TLS, c.Listeners, c.Loops = who, files.server.Server(false), doors, loops
		c.ListenTLS, c.ListenBalanced, c.ListenWebSocket, c.ListenWebSocketTLS = any, any, any, any
	})
	plain := func(_ *testing.T, c net.Conn) (net.Conn, error) { return c, nil }
	secure := func(t *testing.T, c net.Conn) (net.Conn, error) {
		s := tls.Client(c, files.client.Client("rollcall"))
		return s, s.HandshakeContext(t.Context())
	}
	web := func(over func(*testing.T, net.Conn) (net.Conn, error)) func(*testing.T, net.Conn) (net.Conn, error) {
		return func(t *testing.T, c net.Conn) (net.Conn, error) {
			c, err := over(t, c)
			if err != nil {
				return c, err
			}
			client := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return c, nil }}}
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			ws, _, err := websocket.Dial(ctx, "ws://rollcall/mqtt", //nolint:bodyclose // there is none after an upgrade
				&websocket.DialOptions{HTTPClient: client, Subprotocols: []string{"mqtt"}})
			if err != nil {
				return c, err
			}
			return websocket.NetConn(t.Context(), ws, websocket.MessageBinary), nil
		}
	}
	return a, []way{
		{"plain", a.AddrOf(transport.Plain), plain},
		{"tls", a.AddrOf(transport.TLS), secure},
		{"balanced", a.AddrOf(transport.Balanced), secure},
		{"websocket", a.AddrOf(transport.WebSocket), web(plain)},
		{"websocket-tls", a.AddrOf(transport.WebSocketTLS), web(secure)},
	}
}

// come connects a client. Its connection begins with these bytes, sent one by one. It returns
// the reason code of CONNACK, or false if there was none.
func (w way) come(t *testing.T, client string, beginning []byte) (net.Conn, byte, bool) {
	t.Helper()
	conn, err := net.DialTimeout("tcp", w.at.String(), patience)
	if err != nil { // the connection was reset while it was being made
		return nil, 0, false
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(patience))
	for i := range beginning {
		if _, err := conn.Write(beginning[i : i+1]); err != nil {
			return conn, 0, false
		}
	}
	over, err := w.over(t, conn)
	if err != nil {
		return conn, 0, false
	}
	if _, err := over.Write(connect5bytes(client, "im/phone", "", 5)); err != nil {
		return conn, 0, false
	}
	p, err := packets.ReadPacket(over)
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
			who := &addressed{}
			a, ways := behind(t, who, loops)
			for _, w := range ways {
				client := w.name + "-c"
				if _, code, ok := w.come(t, client, heading("203.0.113.7:54321")); !ok || code != 0 || who.of(client) != "203.0.113.7:54321" {
					t.Errorf("%s: answered %v with code %#x for a client at %q, want success for 203.0.113.7:54321", w.name, ok, code, who.of(client))
				}
				client = w.name + "-health"
				conn, code, ok := w.come(t, client, local)
				if !ok {
					t.Errorf("%s: the load balancer's health check wasn't answered", w.name)
				} else if code != 0 || who.of(client) != conn.LocalAddr().String() {
					t.Errorf("%s: the load balancer's health check: got code %#x for a client at %q, want success for its own address", w.name, code, who.of(client))
				}
				before := a.refused("proxy")
				for what, beginning := range map[string][]byte{
					"no header": nil, "version 1": []byte("PROXY TCP4 203.0.113.7 10.0.0.1 54321 8883\r\n"),
					"an invalid header": append(heading("203.0.113.7:1")[:12], 0x31),
				} {
					if _, code, ok := w.come(t, w.name+"-stranger", beginning); ok {
						t.Errorf("%s: %s: got code %#x, want no answer", w.name, what, code)
					}
				}
				eventually(t, w.name+": three refusals are counted", func() bool { return a.refused("proxy") == before+3 })
			}
			if got := who.of("plain-stranger"); got != "" {
				t.Errorf("a client without a valid header, at %s, reached the authenticator", got)
			}
		})
	}
}

func TestProxyHeaderOfUntrustedAddressIsRefused(t *testing.T) {
	t.Parallel()
	for name, loops := range map[string]int{"event loops": 0, "the standard library": -1} {
		t.Run(name, func(t *testing.T) {
			a := start(t, storetest.StartEndpoints(t), "a", onWeb, func(c *server.Config) {
				elsewhere := transport.Options{Proxied: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}}
				c.Loops, c.Listeners = loops, map[transport.Listener]transport.Options{transport.Plain: elsewhere, transport.WebSocket: elsewhere}
			})
			for i, l := range []transport.Listener{transport.Plain, transport.WebSocket} {
				w := way{at: a.AddrOf(l), over: func(_ *testing.T, c net.Conn) (net.Conn, error) { return c, nil }}
				if _, code, ok := w.come(t, "c", heading("203.0.113.7:1")); ok {
					t.Errorf("%s: got code %#x, want no answer", l, code)
				}
				eventually(t, "the refusal is counted", func() bool { return a.refused("untrusted") == float64(i+1) })
			}
		})
	}
}

func TestIncompleteProxyHeaderTimesOut(t *testing.T) {
	t.Parallel()
	a, ways := behind(t, &addressed{}, loops())
	r := dial(t, ways[0].at.String())
	r.send(heading("203.0.113.7:1")[:20])
	r.rest()
	if a.refused("timeout") != 1 {
		t.Errorf("%v timeouts were counted, want 1", a.refused("timeout"))
	}
}

// Clients behind the same load balancer count by their own addresses.
func TestConnectionsPerAddressAreLimited(t *testing.T) {
	t.Parallel()
	for name, loops := range map[string]int{"event loops": 0, "the standard library": -1} {
		t.Run(name, func(t *testing.T) {
			a := start(t, storetest.StartEndpoints(t), "a", func(c *server.Config) {
				c.Authenticator, c.Loops, c.ConnectionsPerAddress = &addressed{}, loops, 2
				c.Listeners = map[transport.Listener]transport.Options{transport.Plain: {Proxied: loopback}}
			})
			w := way{at: a.Addr(), over: func(_ *testing.T, c net.Conn) (net.Conn, error) { return c, nil }}
			var held []net.Conn
			for i, want := range []struct {
				code byte
				ok   bool
			}{{0, true}, {0, true}, {0x97, true}} {
				conn, code, ok := w.come(t, string(rune('a'+i)), heading("203.0.113.7:1"))
				if code != want.code || ok != want.ok {
					t.Fatalf("connection %d: answered %v with code %#x, want the third refused", i+1, ok, code)
				}
				held = append(held, conn)
			}
			if _, code, ok := w.come(t, "other", heading("203.0.113.8:1")); !ok || code != 0 {
				t.Errorf("another address: answered %v with code %#x, want success", ok, code)
			}
			if a.refused("address") != 1 {
				t.Errorf("%v refusals were counted, want 1", a.refused("address"))
			}
			for _, c := range held {
				c.Close()
			}
			eventually(t, "closed connections aren't counted", func() bool { return a.metric("rollcall_server_connections", "", "") == 1 })
			eventually(t, "addresses without connections are forgotten", func() bool { return a.metric("rollcall_server_addresses", "", "") == 1 })
			if _, code, ok := w.come(t, "again", heading("203.0.113.7:1")); !ok || code != 0 {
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
				a := start(t, storetest.StartEndpoints(t), "a", change, func(c *server.Config) { c.Loops = loops })
				for range 6 {
					dial(t, a.addr())
				}
				eventually(t, "six connections are counted", func() bool { return a.metric("rollcall_server_connections", "", "") == 6 })
				seventh, err := net.DialTimeout("tcp", a.addr(), patience)
				if err == nil { // otherwise it was reset at once
					defer seventh.Close()
					seventh.SetDeadline(time.Now().Add(patience))
					if n, err := seventh.Read(make([]byte, 1)); err == nil {
						t.Errorf("the seventh connection got %d bytes, want none", n)
					}
				}
				eventually(t, "the refusal is counted", func() bool { return a.refused(limit) == 1 })
			})
		}
	}
}

func TestInvalidListenerConfigIsRefused(t *testing.T) {
	t.Parallel()
	st := open(t, storetest.StartEndpoints(t))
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
			Name: "a", Namespace: "im", Incarnation: "1", Listen: "127.0.0.1:0", Capacity: 1, Store: st, Presences: known, Authenticator: clients{}, Logger: logger(t),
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
			who := &addressed{}
			a := start(t, storetest.StartEndpoints(t), "a", func(c *server.Config) {
				c.Authenticator, c.Loops, c.ConnectionsPerAddress = who, loops, 10
				c.Listeners = map[transport.Listener]transport.Options{transport.Plain: {
					Proxied: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}, PreservesAddress: true,
				}}
			})
			w := way{at: a.AddrOf(transport.Plain), over: func(_ *testing.T, c net.Conn) (net.Conn, error) { return c, nil }}
			if _, code, ok := w.come(t, "itself", heading("127.0.0.1:54321")); !ok || code != 0 || who.of("itself") != "127.0.0.1:54321" {
				t.Errorf("a client with its own address: answered %v with code %#x for %q, want success", ok, code, who.of("itself"))
			}
			if _, code, ok := w.come(t, "liar", heading("203.0.113.7:54321")); ok || who.of("liar") != "" {
				t.Errorf("a client that claims another address: answered %v with code %#x, want no answer", ok, code)
			}
			eventually(t, "the false address is counted", func() bool { return a.refused("untrusted") == 1 })
			if _, _, ok := w.come(t, "direct", nil); ok {
				t.Error("a client without a PROXY header was answered")
			}
		})
	}
}
