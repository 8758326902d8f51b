package transport

import (
	"bytes"
	"log/slog"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
)

// pingPeer is a Peer that answers every PINGREQ.
type pingPeer struct {
	link                    Link
	suspended, notConnected bool
	ended                   bool
	lastRead                ReadInfo
	responses               []byte
}

func (p *pingPeer) Connected() bool { return !p.notConnected }
func (p *pingPeer) Gone()           {}

func (p *pingPeer) Feed(b []byte, m ReadInfo) (used int, ok bool) {
	p.lastRead, p.responses = m, p.responses[:0]
	for !p.suspended && !p.ended && len(b)-used >= len(mqtt.PingReq) {
		if !mqtt.IsPingReq(b[used : used+len(mqtt.PingReq)]) {
			p.ended = true
			break
		}
		used += len(mqtt.PingReq)
		p.responses = append(p.responses, mqtt.PingResp...)
	}
	if len(p.responses) > 0 && p.link.Write(p.responses) != nil {
		p.ended = true
		p.link.Abort()
	}
	return used, !p.ended
}

func testConfig(clock *session.Clock) Config {
	return Config{
		Clock: clock, Revision: func() int64 { return 1 }, Observe: func(time.Duration) {}, Loops: 1,
		Refusals: refusals.New(slog.New(slog.DiscardHandler), nil),
	}
}

// newTestLoop returns a loop with one connection, and the client's end of it. The loop doesn't run:
// the test calls its methods.
func newTestLoop(t testing.TB, clock *session.Clock) (*eventLoop, *loopConn, int) {
	t.Helper()
	group, err := newEventLoopGroup(&tcpListener{Listeners: New(testConfig(clock))})
	if err != nil {
		t.Fatal(err)
	}
	group.newPeer = func(l Link) Peer { return &pingPeer{link: l} }
	l := group.eventLoops[0]
	l.sharedReadBuf, l.events = make([]byte, readBufferSize), make([]unix.EpollEvent, maxEventsPerBatch)
	l.batchReadInfo = ReadInfo{Stamp: clock.Stamp(), Read: time.Now()}
	client := addSocketPair(t, l)
	t.Cleanup(func() {
		l.closeAll()
		l.runPostedFuncs()
		l.closeFDs()
	})
	c := l.connsBySlot[0]
	c.hasSession = true
	return l, c, client
}

// addSocketPair adds a connection to a loop, and returns the client's end.
func addSocketPair(t testing.TB, l *eventLoop) int {
	t.Helper()
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(ends[1]) })
	l.admitFD(ends[0], peerAddr(ends[0]))
	return ends[1]
}

func TestLoopAnswersPingWithoutAllocation(t *testing.T) {
	l, c, client := newTestLoop(t, session.NewClock(nil))
	answer := make([]byte, 16)
	if n := testing.AllocsPerRun(1000, func() {
		unix.Write(client, mqtt.PingReq)
		l.readConn(c)
		if n, err := unix.Read(client, answer); err != nil || !bytes.Equal(answer[:n], mqtt.PingResp) {
			t.Fatalf("got answer % x, error %v, want PINGRESP", answer[:max(n, 0)], err)
		}
	}); n != 0 {
		t.Errorf("a ping needs %v allocations, want none", n)
	}
	if c.partialPacket != nil || c.unsent.Load() != nil {
		t.Errorf("an idle connection holds a buffer: %+v", c)
	}
}

func TestSplitPacketsAreAnsweredAndFreed(t *testing.T) {
	l, c, client := newTestLoop(t, session.NewClock(nil))
	three := bytes.Repeat(mqtt.PingReq, 3)
	for cut := range len(three) + 1 {
		unix.Write(client, three[:cut])
		l.readConn(c)
		unix.Write(client, three[cut:])
		l.readConn(c)
		got := make([]byte, 16)
		if n, _ := unix.Read(client, got); !bytes.Equal(got[:max(n, 0)], bytes.Repeat(mqtt.PingResp, 3)) {
			t.Errorf("cut after %d bytes: got answer % x, want three PINGRESP", cut, got[:max(n, 0)])
		}
		if c.partialPacket != nil {
			t.Errorf("cut after %d bytes: % x is still held", cut, *c.partialPacket)
		}
	}
}

// stallTestSteps are packets at different times. After this process stalled, the first one may
// have waited in the socket for long.
var stallTestSteps = []struct {
	name    string
	elapsed time.Duration
	want    bool
}{
	{"at the start", 0, true},
	{"later", time.Second / 2, true},
	{"after a suspension", 2 * time.Second, false},
	{"after everything was read", 0, true},
}

func TestFirstReadAfterSuspensionIsNotTrusted(t *testing.T) {
	now := time.Second
	l, c, client := newTestLoop(t, session.NewClock(func() time.Duration { return now }))
	for _, step := range stallTestSteps {
		now += step.elapsed
		l.beginEventBatch()
		unix.Write(client, mqtt.PingReq)
		l.readConn(c)
		m := c.peer.(*pingPeer).lastRead
		if m.Trusted != step.want {
			t.Errorf("%s: got trusted %v, want %v", step.name, m.Trusted, step.want)
		}
		if got := m.Proof(); !step.want && got != 0 {
			t.Errorf("%s: got proof %d, want none", step.name, got)
		}
	}
}

// While a client's credential is checked, only little of what it sends is read.
func TestDataBehindUncheckedConnectIsLimited(t *testing.T) {
	l, c, client := newTestLoop(t, session.NewClock(nil))
	p := c.peer.(*pingPeer)
	c.hasSession, p.notConnected, p.suspended = false, true, true
	const n = 20 << 10
	if _, err := unix.Write(client, bytes.Repeat(mqtt.PingReq, n)); err != nil {
		t.Fatal(err)
	}
	l.readConn(c)
	if held := len(*c.partialPacket); held > MaxFirstPacket {
		t.Errorf("%d bytes are held before CONNECT, want at most %d", held, MaxFirstPacket)
	}
	p.notConnected, p.suspended = false, false
	for len(l.connsToReadAgain) > 0 {
		l.connsToReadAgain = nil
		l.readConn(c)
	}
	got := make([]byte, 4*n)
	if all, _ := unix.Read(client, got); !bytes.Equal(got[:max(all, 0)], bytes.Repeat(mqtt.PingResp, n)) {
		t.Errorf("got %d more bytes of answers, want %d", all, 2*n)
	}
}

func TestEventOfClosedConnectionIsIgnored(t *testing.T) {
	l, c, _ := newTestLoop(t, session.NewClock(nil))
	stale := unix.EpollEvent{Events: unix.EPOLLIN, Fd: c.slot, Pad: int32(c.generation)}
	l.closeConn(c)
	client := addSocketPair(t, l)
	if l.connsBySlot[0] == nil || l.connsBySlot[0] == c {
		t.Fatal("the slot wasn't reused")
	}
	unix.Write(client, []byte{0xff, 0xff}) // not a ping
	l.handleEvent(&stale)
	if l.connsBySlot[0].peer.(*pingPeer).ended {
		t.Error("an event of the closed connection was handled for its successor")
	}
}

func TestClientThatDoesntReadIsDisconnected(t *testing.T) {
	l, c, client := newTestLoop(t, session.NewClock(nil))
	pings := bytes.Repeat(mqtt.PingReq, 1024)
	for sent := 0; !c.isClosed; sent += len(pings) {
		if sent > 64<<20 {
			t.Fatal("a client that doesn't read is still connected after 64 MB")
		}
		unix.Write(client, pings)
		l.beginEventBatch()
		l.readConn(c)
		l.runPostedFuncs()
		if n := c.Unsent(); n > MaxUnsent {
			t.Fatalf("%d bytes wait for the client, want at most MaxUnsent", n)
		}
	}
}

func TestSlowReaderGetsAllAnswersInOrder(t *testing.T) {
	l, c, client := newTestLoop(t, session.NewClock(nil))
	want := 0
	for c.unsent.Load() == nil {
		pings := bytes.Repeat(mqtt.PingReq, 256)
		unix.Write(client, pings)
		l.beginEventBatch()
		l.readConn(c)
		want += len(pings)
	}
	got, buf := 0, make([]byte, 1<<16)
	for got < want {
		n, err := unix.Read(client, buf)
		if err != nil {
			t.Fatalf("got %d of %d bytes, error %v", got, want, err)
		}
		for i := range n {
			if buf[i] != mqtt.PingResp[(got+i)%2] {
				t.Fatalf("byte %d is %#x", got+i, buf[i])
			}
		}
		got += n
		l.handleEvent(&unix.EpollEvent{Events: unix.EPOLLOUT, Fd: c.slot, Pad: int32(c.generation)})
	}
	if c.isClosed || c.unsent.Load() != nil {
		t.Error("the connection is closed, or has unsent data left")
	}
}

// The kernel reports only once that a socket is writable again. That may happen before the unsent bytes are
// buffered.
func TestKeptDataIsSentIfSocketIsWritableAgain(t *testing.T) {
	l, c, client := newTestLoop(t, session.NewClock(nil))
	full := &blockOnceWriter{socketWriter: c}
	if wait, err := c.sendBuffer.write(full, []byte("left")); wait || err != nil {
		t.Errorf("write returned waiting %v and error %v, want false and none", wait, err)
	}
	buf := make([]byte, 16)
	if n, _ := unix.Read(client, buf); string(buf[:max(n, 0)]) != "left" {
		t.Errorf("the client got %q, want \"left\"", buf[:max(n, 0)])
	}
	if c.unsent.Load() != nil || len(l.connsToReadAgain) > 0 {
		t.Error("sent data is still kept")
	}
}

// blockOnceWriter is a socketWriter that takes nothing in its first call.
type blockOnceWriter struct {
	socketWriter
	called bool
}

func (o *blockOnceWriter) writeNonblocking(b []byte) (int, error) {
	if !o.called {
		o.called = true
		return 0, nil
	}
	return o.socketWriter.writeNonblocking(b)
}

func TestHungLoopReportsBusyTime(t *testing.T) {
	l, _, _ := newTestLoop(t, session.NewClock(nil))
	l.startedAt = time.Now().Add(-time.Minute)
	l.batchStartNanos.Store(int64(55 * time.Second))
	if got := l.Busy(time.Now()); got < 5*time.Second {
		t.Errorf("the loop is busy for %v, want at least 5 s", got)
	}
	l.batchStartNanos.Store(0)
	if got := l.Busy(time.Now()); got != 0 {
		t.Errorf("an idle loop is busy for %v, want 0", got)
	}
}

// BenchmarkPing measures what a loop does for a PINGREQ, including the client's write and read
// on a socket pair.
func BenchmarkPing(b *testing.B) {
	l, c, client := newTestLoop(b, session.NewClock(nil))
	answer := make([]byte, 16)
	b.ReportAllocs()
	for b.Loop() {
		unix.Write(client, mqtt.PingReq)
		l.readConn(c)
		unix.Read(client, answer)
	}
}

func TestConnectionUsesLittleMemory(t *testing.T) {
	if n := unsafe.Sizeof(loopConn{}); n > 80 {
		t.Errorf("a connection has %d bytes, want at most 80, because every client has one", n)
	}
}
