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

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/server/session"
)

// newTLSTestLoop returns a loop with a connection after its TLS handshake, and the client.
func newTLSTestLoop(t testing.TB, clock *session.Clock) (*eventLoop, *loopConn, *tls.Conn) {
	t.Helper()
	l, client := newLoopBeforeHandOver(t, clock)
	l.runPostedFuncs()
	c := l.connsBySlot[len(l.connsBySlot)-1]
	if c == nil || c.optionalState == nil || c.isClosed {
		t.Fatal("the loop doesn't have the connection")
	}
	return l, c, client
}

// newLoopBeforeHandOver returns a loop that is about to get a connection after its TLS handshake, and the client.
func newLoopBeforeHandOver(t testing.TB, clock *session.Clock) (*eventLoop, *tls.Conn) {
	t.Helper()
	l, _, _ := newTestLoop(t, clock)
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
	certificatetest.New(t, "test").Issue("rollcall", cert, key)
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	s, dialled := acceptTestSocket(t, l.Listeners)
	client := tls.Client(&bufferingConn{Conn: dialled}, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // it is the test's own
	done := make(chan error, 1)
	go func() { done <- client.Handshake() }()
	(&tlsLoopTransport{tlsStreamTransport{l.tcpListener, &tls.Config{Certificates: []tls.Certificate{pair}}}, l.eventLoopGroup}).handshakeAndPassToLoop(s)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	return l, client
}

func TestConnectionClosedBeforeLoopIsReleased(t *testing.T) {
	l, client := newLoopBeforeHandOver(t, session.NewClock(nil))
	l.limits.pending.closeAll()
	l.runPostedFuncs()
	if len(l.connsBySlot) != 1 || l.connsBySlot[0] == nil || l.connCount.Load() != 1 || l.Connections() != 1 {
		t.Errorf("the loop has %d connections and %d are counted, want only the first one", l.connCount.Load(), l.Connections())
	}
	if _, err := client.Read(make([]byte, 1)); err == nil {
		t.Error("the client is still connected")
	}
}

// acceptTestSocket returns a new connection, and the client's end of it.
func acceptTestSocket(t testing.TB, l *Listeners) (*tcpSocket, net.Conn) {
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
	s, err := at.acceptSocket(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.close)
	return s, dialled
}

// Without a limit on the handshake's size, crypto/tls would read and keep up to 256 KiB for each connection.
func TestTLSHandshakeSizeIsLimited(t *testing.T) {
	s, client := acceptTestSocket(t, New(testConfig(session.NewClock(nil))))
	h := newStreamConn(s, true, false)
	if _, err := client.Write(make([]byte, 2*maxHandshakeBytes)); err != nil {
		t.Fatal(err)
	}
	client.Close()
	if n, err := io.Copy(io.Discard, h); n != maxHandshakeBytes || !errors.Is(err, errReadLimitExceeded) {
		t.Errorf("read %d bytes of the handshake, want %d, then errReadLimitExceeded; got error %v", n, maxHandshakeBytes, err)
	}
}

// sendPings sends n PINGREQs, each in its own TLS record.
func sendPings(t testing.TB, client *tls.Conn, n int) {
	t.Helper()
	for range n {
		if _, err := client.Write(mqtt.PingReq); err != nil {
			t.Fatal(err)
		}
	}
}

func expectPongs(t testing.TB, client *tls.Conn, n int) {
	t.Helper()
	got := make([]byte, n*len(mqtt.PingResp))
	if err := client.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(client, got); err != nil || !bytes.Equal(got, bytes.Repeat(mqtt.PingResp, n)) {
		t.Fatalf("got answer % x, error %v, want %d PINGRESP", got, err, n)
	}
}

// No epoll event comes for TLS records that were read but not handled. They keep the time of their read.
func TestRemainingTLSRecordsAreHandledLater(t *testing.T) {
	l, c, client := newTLSTestLoop(t, session.NewClock(nil))
	l.beginEventBatch()
	first := l.batchReadInfo.Read
	tcp := client.NetConn().(*bufferingConn)
	tcp.holdWrites = true
	sendPings(t, client, maxTLSRecordsPerRead+2)
	if _, err := tcp.Conn.Write(tcp.held); err != nil { // on loopback, the records have arrived when Write returns
		t.Fatal(err)
	}
	l.readConn(c)
	if len(l.connsToReadAgain) != 1 || l.connsToReadAgain[0] != c {
		t.Fatalf("%d connections have more data to read, want this one", len(l.connsToReadAgain))
	}
	if !c.optionalState.tlsUnderlyingConn.lastRead.Read.Equal(first) {
		t.Errorf("the data's time is %v after the read, want that of the read", c.optionalState.tlsUnderlyingConn.lastRead.Read.Sub(first))
	}
	l.beginEventBatch()
	l.readConn(c)
	expectPongs(t, client, maxTLSRecordsPerRead+2)
	if c.partialPacket != nil || c.unsent.Load() != nil {
		t.Errorf("an idle connection holds a buffer: %+v", c)
	}
	if c.isClosed {
		t.Error("the connection was closed")
	}
}

// The loop must not wait for the rest of a record.
func TestSplitTLSRecordDoesntBlockLoop(t *testing.T) {
	l, c, client := newTLSTestLoop(t, session.NewClock(nil))
	tcp := client.NetConn().(*bufferingConn)
	for cut := 1; ; cut++ {
		tcp.holdWrites = true
		sendPings(t, client, 1)
		record := tcp.held
		tcp.holdWrites, tcp.held = false, nil
		if cut >= len(record) {
			break
		}
		for _, piece := range [][]byte{record[:cut], record[cut:]} {
			if _, err := tcp.Write(piece); err != nil {
				t.Fatal(err)
			}
			l.beginEventBatch()
			l.readConn(c)
		}
		if len(l.connsToReadAgain) > 0 || c.isClosed {
			t.Fatalf("cut after %d bytes: %d connections have more data to read, closed: %v", cut, len(l.connsToReadAgain), c.isClosed)
		}
		expectPongs(t, client, 1)
		if !c.optionalState.tlsUnderlyingConn.lastRead.Read.Equal(l.batchReadInfo.Read) {
			t.Fatalf("cut after %d bytes: the record's time isn't that of its last byte", cut)
		}
	}
}

// As with plain TCP, what was in the socket when the process resumed may be old.
func TestFirstTLSReadAfterSuspensionIsNotTrusted(t *testing.T) {
	now := time.Second
	l, c, client := newTLSTestLoop(t, session.NewClock(func() time.Duration { return now }))
	for _, step := range stallTestSteps {
		now += step.elapsed
		l.beginEventBatch()
		sendPings(t, client, 1)
		l.readConn(c)
		expectPongs(t, client, 1)
		if m := c.peer.(*pingPeer).lastRead; m.Trusted != step.want {
			t.Errorf("%s: got trusted %v, want %v", step.name, m.Trusted, step.want)
		}
	}
}

func TestTLSCloseEndsConnection(t *testing.T) {
	l, c, client := newTLSTestLoop(t, session.NewClock(nil))
	sendPings(t, client, 1)
	if err := client.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	l.readConn(c)
	expectPongs(t, client, 1)
	if !c.isClosed {
		t.Error("the connection is still open")
	}
}

// bufferingConn is a client's TCP connection. While holdWrites is set, it keeps the written bytes instead of
// sending them.
type bufferingConn struct {
	net.Conn
	holdWrites bool
	held       []byte
}

func (h *bufferingConn) Write(b []byte) (int, error) {
	if h.holdWrites {
		h.held = append(h.held, b...)
		return len(b), nil
	}
	return h.Conn.Write(b)
}

// BenchmarkPingOverTLS is BenchmarkPing with TLS over a TCP connection.
func BenchmarkPingOverTLS(b *testing.B) {
	l, c, client := newTLSTestLoop(b, session.NewClock(nil))
	answer := make([]byte, 16)
	b.ReportAllocs()
	for b.Loop() {
		sendPings(b, client, 1)
		l.readConn(c)
		if _, err := client.Read(answer); err != nil {
			b.Fatal(err)
		}
	}
}

// Without a limit on concurrent handshakes, many new clients would delay the responses to connected clients.
func TestConcurrentTLSHandshakesAreLimited(t *testing.T) {
	for name, blockingWrites := range map[string]bool{"MQTT": false, "HTTP": true} {
		t.Run(name, func(t *testing.T) { testHandshakeWaitsForSlot(t, blockingWrites) })
	}
}

func testHandshakeWaitsForSlot(t *testing.T, blockingWrites bool) {
	s, client := acceptTestSocket(t, New(testConfig(session.NewClock(nil))))
	c := newStreamConn(s, true, blockingWrites)
	limiter := certificate.NewHandshakeLimiter(0) // another connection has the only slot
	c.handshake.limiter = limiter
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
		_, waiting = limiter.Stats()
	}
	limiter.Release()
	if err := <-read; err != nil {
		t.Fatal(err)
	}
	if free, _ := limiter.Stats(); free != 0 {
		t.Error("the turn was returned before the end of the handshake")
	}
	if _, err := c.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the rest of the handshake needs no slot
		if _, err := client.Write([]byte("hello")); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Read(make([]byte, 5)); err != nil {
			t.Fatal(err)
		}
		if free, _ := limiter.Stats(); free != 1 {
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
			s, client := acceptTestSocket(t, New(testConfig(session.NewClock(nil))))
			if _, err := client.Write([]byte("hello")); err != nil {
				t.Fatal(err)
			}
			if err := hangUp(client.(*net.TCPConn)); err != nil {
				t.Fatal(err)
			}
			for !hasHungUp(socketFD(t, s)) { // wait until the kernel has delivered the hangup
				runtime.Gosched()
			}
			if _, err := newStreamConn(s, true, false).Read(make([]byte, 5)); err == nil {
				t.Error("the handshake would continue")
			}
		})
	}
}

func socketFD(t testing.TB, s *tcpSocket) (fd int32) {
	t.Helper()
	if !s.Control(func(n int) { fd = int32(n) }) {
		t.Fatal("the connection is closed")
	}
	return fd
}

// The Peer must be able to tell a client that connects, publishes and leaves from one that has given up.
func TestPeerGetsEverythingFromClientThatHungUp(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T) (*eventLoop, *loopConn){
		"TCP": func(t *testing.T) (*eventLoop, *loopConn) {
			l, c, client := newTestLoop(t, session.NewClock(nil))
			unix.Write(client, bytes.Repeat(mqtt.PingReq, 2))
			unix.Shutdown(client, unix.SHUT_WR)
			return l, c
		},
		"TLS": func(t *testing.T) (*eventLoop, *loopConn) {
			l, c, client := newTLSTestLoop(t, session.NewClock(nil))
			sendPings(t, client, 2)
			if err := errors.Join(client.CloseWrite(), client.NetConn().(*bufferingConn).Conn.(*net.TCPConn).CloseWrite()); err != nil {
				t.Fatal(err)
			}
			return l, c
		},
	} {
		t.Run(name, func(t *testing.T) {
			l, c := prepare(t)
			p := c.peer.(*pingPeer)
			c.hasSession, p.notConnected = false, true
			for !hasHungUp(c.fd) { // wait until the kernel has delivered the hangup
				runtime.Gosched()
			}
			l.handleEvent(&unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLRDHUP, Fd: c.slot, Pad: int32(c.generation)})
			if len(p.responses) != 2*len(mqtt.PingResp) || !p.lastRead.Last {
				t.Errorf("the last call had %d answers and Last %t, want 2 and true", len(p.responses)/len(mqtt.PingResp), p.lastRead.Last)
			}
		})
	}
}
