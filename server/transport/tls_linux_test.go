package transport

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/tls/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/internal/tls/handshakelimit"
	"github.com/rollcall-dev/rollcall/server/session"
)

// secured returns a loop with a connection after its TLS handshake, and the client.
func secured(t testing.TB, clock *session.Clock) (*loop, *conn, *tls.Conn) {
	t.Helper()
	l, client := shaken(t, clock)
	l.receive()
	c := l.slots[len(l.slots)-1]
	if c == nil || c.extra == nil || c.gone {
		t.Fatal("the loop doesn't have the connection")
	}
	return l, c, client
}

// shaken returns a loop that is about to get a connection after its TLS handshake, and the client.
func shaken(t testing.TB, clock *session.Clock) (*loop, *tls.Conn) {
	t.Helper()
	l, _, _ := looped(t, clock)
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
	certificatetest.New(t, "test").Issue("rollcall", cert, key)
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	s, dialled := accepted(t, l.Listeners)
	client := tls.Client(&tapped{Conn: dialled}, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // it is the test's own
	done := make(chan error, 1)
	go func() { done <- client.Handshake() }()
	(&tlsLoops{tlsStreams{l.listener, &tls.Config{Certificates: []tls.Certificate{pair}}}, l.loops}).enter(s)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	return l, client
}

func TestConnectionClosedBeforeLoopIsReleased(t *testing.T) {
	l, client := shaken(t, session.NewClock(nil))
	l.limits.pending.finish()
	l.receive()
	if len(l.slots) != 1 || l.slots[0] == nil || l.count.Load() != 1 || l.Connections() != 1 {
		t.Errorf("the loop has %d connections and %d are counted, want only the first one", l.count.Load(), l.Connections())
	}
	if _, err := client.Read(make([]byte, 1)); err == nil {
		t.Error("the client is still connected")
	}
}

// accepted returns a new connection, and the client's end of it.
func accepted(t testing.TB, l *Listeners) (*socket, net.Conn) {
	t.Helper()
	at, err := l.listen(TLS, "127.0.0.1:0", Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer at.Close()
	dialled, err := net.Dial("tcp", at.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dialled.Close() })
	s, err := at.accept(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.close)
	return s, dialled
}

// crypto/tls would read and keep up to 256 KiB.
func TestTLSHandshakeSizeIsLimited(t *testing.T) {
	s, client := accepted(t, New(config(session.NewClock(nil))))
	h := newNetConn(s, true, false)
	if _, err := client.Write(make([]byte, 2*maxHandshake)); err != nil {
		t.Fatal(err)
	}
	client.Close()
	if n, err := io.Copy(io.Discard, h); n != maxHandshake || !errors.Is(err, errTooMuch) {
		t.Errorf("read %d bytes of the handshake, want %d, then errTooMuch; got error %v", n, maxHandshake, err)
	}
}

// pings sends n PINGREQs, each in its own TLS record. pongs reads n answers.
func pings(t testing.TB, client *tls.Conn, n int) {
	t.Helper()
	for range n {
		if _, err := client.Write(mqtt.PingReq); err != nil {
			t.Fatal(err)
		}
	}
}

func pongs(t testing.TB, client *tls.Conn, n int) {
	t.Helper()
	got := make([]byte, n*len(mqtt.PingResp))
	if err := client.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(client, got); err != nil || !bytes.Equal(got, bytes.Repeat(mqtt.PingResp, n)) {
		t.Fatalf("got answer % x, error %v, want %d PINGRESP", got, err, n)
	}
}

// No event comes for records that were read but not handled. They are as old as the read.
func TestRemainingTLSRecordsAreHandledLater(t *testing.T) {
	l, c, client := secured(t, session.NewClock(nil))
	l.begin()
	first := l.m.Read
	tcp := client.NetConn().(*tapped)
	tcp.holds = true
	pings(t, client, recordsAtOnce+2)
	if _, err := tcp.Conn.Write(tcp.sent); err != nil { // they have arrived when Write returns
		t.Fatal(err)
	}
	l.read(c)
	if len(l.more) != 1 || l.more[0] != c {
		t.Fatalf("%d connections have more data to read, want this one", len(l.more))
	}
	if !c.extra.below.m.Read.Equal(first) {
		t.Errorf("the data's time is %v after the read, want that of the read", c.extra.below.m.Read.Sub(first))
	}
	l.begin()
	l.read(c)
	pongs(t, client, recordsAtOnce+2)
	if c.held != nil || c.rest.Load() != nil {
		t.Errorf("an idle connection holds a buffer: %+v", c)
	}
	if c.gone {
		t.Error("the connection was closed")
	}
}

// The loop must not wait for the rest of a record.
func TestSplitTLSRecordDoesntBlockLoop(t *testing.T) {
	l, c, client := secured(t, session.NewClock(nil))
	tcp := client.NetConn().(*tapped)
	for cut := 1; ; cut++ {
		tcp.holds = true
		pings(t, client, 1)
		record := tcp.sent
		tcp.holds, tcp.sent = false, nil
		if cut >= len(record) {
			break
		}
		for _, piece := range [][]byte{record[:cut], record[cut:]} {
			if _, err := tcp.Write(piece); err != nil {
				t.Fatal(err)
			}
			l.begin()
			l.read(c)
		}
		if len(l.more) > 0 || c.gone {
			t.Fatalf("cut after %d bytes: %d connections have more data to read, closed: %v", cut, len(l.more), c.gone)
		}
		pongs(t, client, 1)
		if !c.extra.below.m.Read.Equal(l.m.Read) {
			t.Fatalf("cut after %d bytes: the record's time isn't that of its last byte", cut)
		}
	}
}

// As with plain TCP, what was in the socket when the process resumed may be old.
func TestFirstTLSReadAfterSuspensionIsNotTrusted(t *testing.T) {
	now := time.Second
	l, c, client := secured(t, session.NewClock(func() time.Duration { return now }))
	for _, step := range gapSteps {
		now += step.passes
		l.begin()
		pings(t, client, 1)
		l.read(c)
		pongs(t, client, 1)
		if m := c.peer.(*ponger).m; m.Trusted != step.want {
			t.Errorf("%s: got trusted %v, want %v", step.name, m.Trusted, step.want)
		}
	}
}

func TestTLSCloseEndsConnection(t *testing.T) {
	l, c, client := secured(t, session.NewClock(nil))
	pings(t, client, 1)
	if err := client.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	l.read(c)
	pongs(t, client, 1)
	if !c.gone {
		t.Error("the connection is still open")
	}
}

// tapped is a client's TCP connection. If holds is set, it keeps what is written.
type tapped struct {
	net.Conn
	holds bool
	sent  []byte
}

func (h *tapped) Write(b []byte) (int, error) {
	if h.holds {
		h.sent = append(h.sent, b...)
		return len(b), nil
	}
	return h.Conn.Write(b)
}

// BenchmarkPingOverTLS is BenchmarkPing with TLS over a TCP connection.
func BenchmarkPingOverTLS(b *testing.B) {
	l, c, client := secured(b, session.NewClock(nil))
	answer := make([]byte, 16)
	b.ReportAllocs()
	for b.Loop() {
		pings(b, client, 1)
		l.read(c)
		if _, err := client.Read(answer); err != nil {
			b.Fatal(err)
		}
	}
}

// Otherwise many new clients would delay the answers to others.
func TestConcurrentTLSHandshakesAreLimited(t *testing.T) {
	for name, waits := range map[string]bool{"MQTT": false, "HTTP": true} {
		t.Run(name, func(t *testing.T) { waitsForItsTurn(t, waits) })
	}
}

func waitsForItsTurn(t *testing.T, waits bool) {
	s, client := accepted(t, New(config(session.NewClock(nil))))
	c := newNetConn(s, true, waits)
	all := handshakelimit.New(0) // another connection has the only turn
	c.handshake.all = all
	if _, err := client.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	read := make(chan error, 1)
	go func() {
		_, err := c.Read(make([]byte, 5))
		read <- err
	}()
	for waiting := 0; waiting == 0; runtime.Gosched() {
		select {
		case err := <-read:
			t.Fatalf("the handshake continued without a turn: %v", err)
		default:
		}
		_, waiting = all.Stats()
	}
	all.Release()
	if err := <-read; err != nil {
		t.Fatal(err)
	}
	if free, _ := all.Stats(); free != 0 {
		t.Error("the turn was returned before the end of the handshake")
	}
	if _, err := c.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the rest of the handshake needs no turn
		if _, err := client.Write([]byte("hello")); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Read(make([]byte, 5)); err != nil {
			t.Fatal(err)
		}
		if free, _ := all.Stats(); free != 1 {
			t.Fatalf("%d turns are free after the answer, want 1", free)
		}
	}
}

func TestNoKeysAreMadeForClientsThatHaveHungUp(t *testing.T) {
	for name, hangUp := range map[string]func(*net.TCPConn) error{
		"closed": func(c *net.TCPConn) error { return c.Close() },
		"reset":  func(c *net.TCPConn) error { return errors.Join(c.SetLinger(0), c.Close()) },
	} {
		t.Run(name, func(t *testing.T) {
			s, client := accepted(t, New(config(session.NewClock(nil))))
			if _, err := client.Write([]byte("hello")); err != nil {
				t.Fatal(err)
			}
			if err := hangUp(client.(*net.TCPConn)); err != nil {
				t.Fatal(err)
			}
			for !hasHungUp(descriptor(t, s)) { // the kernel hasn't delivered it yet
				runtime.Gosched()
			}
			if _, err := newNetConn(s, true, false).Read(make([]byte, 5)); err == nil {
				t.Error("the handshake would continue")
			}
		})
	}
}

func descriptor(t testing.TB, s *socket) (fd int32) {
	t.Helper()
	if !s.Control(func(n int) { fd = int32(n) }) {
		t.Fatal("the connection is closed")
	}
	return fd
}

// The Peer must be able to tell a client that connects, publishes and leaves from one that has given up.
func TestPeerGetsEverythingFromClientThatHungUp(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T) (*loop, *conn){
		"TCP": func(t *testing.T) (*loop, *conn) {
			l, c, client := looped(t, session.NewClock(nil))
			unix.Write(client, bytes.Repeat(mqtt.PingReq, 2))
			unix.Shutdown(client, unix.SHUT_WR)
			return l, c
		},
		"TLS": func(t *testing.T) (*loop, *conn) {
			l, c, client := secured(t, session.NewClock(nil))
			pings(t, client, 2)
			if err := errors.Join(client.CloseWrite(), client.NetConn().(*tapped).Conn.(*net.TCPConn).CloseWrite()); err != nil {
				t.Fatal(err)
			}
			return l, c
		},
	} {
		t.Run(name, func(t *testing.T) {
			l, c := prepare(t)
			p := c.peer.(*ponger)
			c.connected, p.unknown = false, true
			for !hasHungUp(c.fd) { // the kernel hasn't delivered it yet
				runtime.Gosched()
			}
			l.handle(&unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLRDHUP, Fd: c.slot, Pad: int32(c.generation)})
			if len(p.out) != 2*len(mqtt.PingResp) || !p.m.Last {
				t.Errorf("the last call had %d answers and Last %t, want 2 and true", len(p.out)/len(mqtt.PingResp), p.m.Last)
			}
		})
	}
}
