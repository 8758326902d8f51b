package server_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
)

// TCP and TLS are handled by event loops or by a goroutine for each connection. Clients must
// not notice a difference.
func TestAllListenersBehaveTheSame(t *testing.T) {
	t.Parallel()
	files := newPKI(t)
	for _, c := range []struct {
		name  string
		loops int
		tls   bool
	}{
		{"TCP, event loops", 2, false}, {"TCP, the standard library", -1, false},
		{"TLS, event loops", 2, true}, {"TLS, the standard library", -1, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			a := &tcpOrTLSServer{testServer: startServer(t, storetest.StartEtcd(t), "a", func(cfg *server.Config) {
				cfg.Loops = c.loops
				if c.tls {
					cfg.ListenTLS, cfg.TLS = "127.0.0.1:0", files.server.ServerConfig(false)
				}
			})}
			if c.tls {
				a.clientTLS = files.client.ClientConfig("rollcall")
			}
			for _, c := range listenerTestCases {
				t.Run(c.name, func(t *testing.T) { c.run(t, a) })
			}
			eventually(t, "all connections are closed", func() bool { return a.metricValue("rollcall_server_connections", "", "") == 0 })
		})
	}
}

// tcpOrTLSServer is a server that is reached over TCP or over TLS.
type tcpOrTLSServer struct {
	*testServer
	clientTLS *tls.Config // nil: no TLS
}

func (a *tcpOrTLSServer) dial(t *testing.T, change ...func(*net.Dialer)) *rawClient {
	t.Helper()
	if a.clientTLS == nil {
		return dialRaw(t, a.addr(), change...)
	}
	r := dialRaw(t, a.AddrTLS().String(), change...)
	r.conn = tls.Client(r.conn, a.clientTLS)
	return r
}

// withSmallReceiveBuffer gives a client a small receive buffer, so that the server soon can't send any more.
// Setting it after the dial would be too late: the client has then advertised a larger window, and drops what
// doesn't fit.
func withSmallReceiveBuffer(d *net.Dialer) {
	d.Control = func(_, _ string, c syscall.RawConn) error {
		var failed error
		err := c.Control(func(fd uintptr) {
			failed = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 4<<10)
		})
		return errors.Join(err, failed)
	}
}

// underlyingTCPConn returns the TCP connection below TLS.
func underlyingTCPConn(c net.Conn) *net.TCPConn {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	return c.(*net.TCPConn)
}

var listenerTestCases = []struct {
	name string
	run  func(t *testing.T, a *tcpOrTLSServer)
}{
	{"packets may arrive byte by byte", func(t *testing.T, a *tcpOrTLSServer) {
		r := dialRaw(t, a.addr())
		for _, b := range append(connect311Packet(4, "cut", "im/phone", "alice"), pingreqPacket...) {
			r.send([]byte{b})
		}
		expectBytes(t, r.conn, connack311Packet, "packets in pieces")
		expectBytes(t, r.conn, pingrespPacket, "packets in pieces")
	}},
	{"packets may arrive together with CONNECT", func(t *testing.T, a *tcpOrTLSServer) {
		r := a.dial(t)
		const n = 5000 // more than the server reads at once
		r.send(append(connect311Packet(4, "many", "im/phone", "alice"), bytes.Repeat(pingreqPacket, n)...))
		expectBytes(t, r.conn, connack311Packet, "packets together")
		expectBytes(t, r.conn, bytes.Repeat(pingrespPacket, n), "packets together")
	}},
	{"a first packet that isn't CONNECT is refused", func(t *testing.T, a *tcpOrTLSServer) {
		before := a.refusalCount("not-connect")
		r := a.dial(t)
		r.send(pingreqPacket)
		if got := r.readUntilClosed(); len(got) != 0 || a.refusalCount("not-connect") != before+1 {
			t.Errorf("got answer % x and %v counted refusals, want no answer and 1", got, a.refusalCount("not-connect")-before)
		}
	}},
	{"a malformed packet ends the connection with its reason", func(t *testing.T, a *tcpOrTLSServer) {
		r := a.dial(t)
		r.send(connect5Packet("bad", "im/phone", "alice", 5))
		r.expectConnack(0)
		r.send([]byte{0x32, 0xff, 0xff, 0xff, 0xff}) // a length in five bytes
		if d := r.expectDisconnect(); d.ReasonCode != 0x81 {
			t.Errorf("got DISCONNECT %#x", d.ReasonCode)
		}
		r.readUntilClosed()
	}},
	{"a packet that is too long ends the connection with its reason", func(t *testing.T, a *tcpOrTLSServer) {
		r := a.dial(t)
		r.send(connect5Packet("long", "im/phone", "alice", 5))
		r.expectConnack(0)
		r.send([]byte("\x32\x80\x80\x80\x01\x00\x01t\x00\x01\x00")) // 2 MiB
		if d := r.expectDisconnect(); d.ReasonCode != 0x95 {
			t.Errorf("got DISCONNECT %#x", d.ReasonCode)
		}
		r.readUntilClosed()
	}},
	{"a second connection of a client takes over its session", func(t *testing.T, a *tcpOrTLSServer) {
		first, second := a.dial(t), a.dial(t)
		first.send(connect5Packet("twice", "im/phone", "alice", 5))
		first.expectConnack(0)
		second.send(connect5Packet("twice", "im/phone", "alice", 5))
		second.expectConnack(0)
		if d := first.expectDisconnect(); d.ReasonCode != 0x8e {
			t.Errorf("got DISCONNECT %#x", d.ReasonCode)
		}
		first.readUntilClosed()
		second.send(pingreqPacket)
		expectBytes(t, second.conn, pingrespPacket, "the second connection")
	}},
	{"a client that has closed its side still gets the answer", func(t *testing.T, a *tcpOrTLSServer) {
		r := a.dial(t)
		r.send(append(connect311Packet(4, "half", "im/phone", "alice"), pingreqPacket...))
		if err := r.conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if got := r.readUntilClosed(); !bytes.Equal(got, append(append([]byte{}, connack311Packet...), pingrespPacket...)) {
			t.Errorf("got % x, want CONNACK and PINGRESP", got)
		}
		if s, _ := readSession(t, a.store, "phone", "half"); s.Offline {
			t.Error("the session ended with its connection")
		}
	}},
	{"DISCONNECT closes the connection and sets the client offline", func(t *testing.T, a *tcpOrTLSServer) {
		r := a.dial(t)
		r.send(connect311Packet(4, "bye", "im/phone", "alice"))
		expectBytes(t, r.conn, connack311Packet, "bye")
		awaitOnline(t, a.testServer, "phone", "bye")
		r.send([]byte{0xe0, 0})
		r.readUntilClosed()
		eventually(t, "the client is offline", func() bool { s, _ := readSession(t, a.store, "phone", "bye"); return s.Offline })
	}},
	{"a client that doesn't read is disconnected", func(t *testing.T, a *tcpOrTLSServer) {
		r := a.dial(t, withSmallReceiveBuffer)
		r.send(connect311Packet(4, "deaf", "im/phone", "alice"))
		flood := bytes.Repeat(pingreqPacket, 16<<10)
		for sent := 0; ; sent += len(flood) {
			if _, err := r.conn.Write(flood); err != nil {
				if !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
					t.Errorf("the connection ended with %v, want a reset", err)
				}
				return
			}
			if sent > 256<<20 {
				t.Fatal("a client that doesn't read wasn't disconnected after 256 MB")
			}
		}
	}},
	{"a session outlives its connection", func(t *testing.T, a *tcpOrTLSServer) {
		r := a.dial(t)
		r.send(connect311Packet(4, "gone", "im/phone", "alice"))
		expectBytes(t, r.conn, connack311Packet, "gone")
		_ = underlyingTCPConn(r.conn).SetLinger(0) // a reset
		underlyingTCPConn(r.conn).Close()
		awaitOnline(t, a.testServer, "phone", "gone")
	}},
}
