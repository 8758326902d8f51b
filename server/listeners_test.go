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
			a := &wired{running: start(t, storetest.StartEndpoints(t), "a", func(cfg *server.Config) {
				cfg.Loops = c.loops
				if c.tls {
					cfg.ListenTLS, cfg.TLS = "127.0.0.1:0", files.server.Server(false)
				}
			})}
			if c.tls {
				a.client = files.client.Client("rollcall")
			}
			for _, c := range carried {
				t.Run(c.name, func(t *testing.T) { c.run(t, a) })
			}
			eventually(t, "all connections are closed", func() bool { return a.metric("rollcall_server_connections", "", "") == 0 })
		})
	}
}

// wired is a server that is reached over TCP or over TLS.
type wired struct {
	*running
	client *tls.Config // nil: no TLS
}

func (a *wired) dial(t *testing.T, change ...func(*net.Dialer)) *raw {
	t.Helper()
	if a.client == nil {
		return dial(t, a.addr(), change...)
	}
	r := dial(t, a.AddrTLS().String(), change...)
	r.conn = tls.Client(r.conn, a.client)
	return r
}

// narrow gives a client a small receive buffer, so that the server soon can't send any more. A later
// change would come too late: the client has offered more space then, and drops what doesn't fit.
func narrow(d *net.Dialer) {
	d.Control = func(_, _ string, c syscall.RawConn) error {
		var failed error
		err := c.Control(func(fd uintptr) {
			failed = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 4<<10)
		})
		return errors.Join(err, failed)
	}
}

// tcpOf returns the TCP connection below TLS.
func tcpOf(c net.Conn) *net.TCPConn {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	return c.(*net.TCPConn)
}

var carried = []struct {
	name string
	run  func(t *testing.T, a *wired)
}{
	{"packets may arrive byte by byte", func(t *testing.T, a *wired) {
		r := dial(t, a.addr())
		for _, b := range append(connect3bytes(4, "cut", "im/phone", "alice"), pingreq...) {
			r.send([]byte{b})
		}
		hears(t, r.conn, accepted3, "packets in pieces")
		hears(t, r.conn, pingresp, "packets in pieces")
	}},
	{"packets may arrive together with CONNECT", func(t *testing.T, a *wired) {
		r := a.dial(t)
		const n = 5000 // more than the server reads at once
		r.send(append(connect3bytes(4, "many", "im/phone", "alice"), bytes.Repeat(pingreq, n)...))
		hears(t, r.conn, accepted3, "packets together")
		hears(t, r.conn, bytes.Repeat(pingresp, n), "packets together")
	}},
	{"a first packet that isn't CONNECT is refused", func(t *testing.T, a *wired) {
		before := a.refused("not-connect")
		r := a.dial(t)
		r.send(pingreq)
		if got := r.rest(); len(got) != 0 || a.refused("not-connect") != before+1 {
			t.Errorf("got answer % x and %v counted refusals, want no answer and 1", got, a.refused("not-connect")-before)
		}
	}},
	{"a malformed packet ends the connection with its reason", func(t *testing.T, a *wired) {
		r := a.dial(t)
		r.send(connect5bytes("bad", "im/phone", "alice", 5))
		r.connack(0)
		r.send([]byte{0x32, 0xff, 0xff, 0xff, 0xff}) // a length in five bytes
		if d := r.disconnect(); d.ReasonCode != 0x81 {
			t.Errorf("got DISCONNECT %#x", d.ReasonCode)
		}
		r.rest()
	}},
	{"a packet that is too long ends the connection with its reason", func(t *testing.T, a *wired) {
		r := a.dial(t)
		r.send(connect5bytes("long", "im/phone", "alice", 5))
		r.connack(0)
		r.send([]byte("\x32\x80\x80\x80\x01\x00\x01t\x00\x01\x00")) // 2 MiB
		if d := r.disconnect(); d.ReasonCode != 0x95 {
			t.Errorf("got DISCONNECT %#x", d.ReasonCode)
		}
		r.rest()
	}},
	{"a second connection of a client takes over its session", func(t *testing.T, a *wired) {
		first, second := a.dial(t), a.dial(t)
		first.send(connect5bytes("twice", "im/phone", "alice", 5))
		first.connack(0)
		second.send(connect5bytes("twice", "im/phone", "alice", 5))
		second.connack(0)
		if d := first.disconnect(); d.ReasonCode != 0x8e {
			t.Errorf("got DISCONNECT %#x", d.ReasonCode)
		}
		first.rest()
		second.send(pingreq)
		hears(t, second.conn, pingresp, "the second connection")
	}},
	{"a client that has closed its side still gets the answer", func(t *testing.T, a *wired) {
		r := a.dial(t)
		r.send(append(connect3bytes(4, "half", "im/phone", "alice"), pingreq...))
		if err := r.conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if got := r.rest(); !bytes.Equal(got, append(append([]byte{}, accepted3...), pingresp...)) {
			t.Errorf("got % x, want CONNACK and PINGRESP", got)
		}
		if s, _ := readSession(t, a.store, "phone", "half"); s.Offline {
			t.Error("the session ended with its connection")
		}
	}},
	{"DISCONNECT closes the connection and sets the client offline", func(t *testing.T, a *wired) {
		r := a.dial(t)
		r.send(connect3bytes(4, "bye", "im/phone", "alice"))
		hears(t, r.conn, accepted3, "bye")
		online(t, a.running, "phone", "bye")
		r.send([]byte{0xe0, 0})
		r.rest()
		eventually(t, "the client is offline", func() bool { s, _ := readSession(t, a.store, "phone", "bye"); return s.Offline })
	}},
	{"a client that doesn't read is disconnected", func(t *testing.T, a *wired) {
		r := a.dial(t, narrow)
		r.send(connect3bytes(4, "deaf", "im/phone", "alice"))
		flood := bytes.Repeat(pingreq, 16<<10)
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
	{"a session outlives its connection", func(t *testing.T, a *wired) {
		r := a.dial(t)
		r.send(connect3bytes(4, "gone", "im/phone", "alice"))
		hears(t, r.conn, accepted3, "gone")
		_ = tcpOf(r.conn).SetLinger(0) // a reset
		tcpOf(r.conn).Close()
		online(t, a.running, "phone", "gone")
	}},
}
