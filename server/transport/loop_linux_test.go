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

// ponger is a Peer that answers every PINGREQ.
type ponger struct {
	link             Link
	waiting, unknown bool // the client hasn't connected
	ended            bool
	m                Moment // of the last packet
	out              []byte
}

func (p *ponger) Connected() bool { return !p.unknown }
func (p *ponger) Gone()           {}

func (p *ponger) Feed(b []byte, m Moment) (used int, ok bool) {
	p.m, p.out = m, p.out[:0]
	for !p.waiting && !p.ended && len(b)-used >= len(mqtt.PingReq) {
		if !mqtt.IsPingReq(b[used : used+len(mqtt.PingReq)]) {
			p.ended = true
			break
		}
		used += len(mqtt.PingReq)
		p.out = append(p.out, mqtt.PingResp...)
	}
	if len(p.out) > 0 && p.link.Write(p.out) != nil {
		p.ended = true
		p.link.Abort()
	}
	return used, !p.ended
}

func config(clock *session.Clock) Config {
	return Config{
		Clock: clock, Revision: func() int64 { return 1 }, Observe: func(time.Duration) {}, Loops: 1,
		Refusals: refusals.New(slog.New(slog.DiscardHandler), nil),
	}
}

// looped returns a loop with one connection, and the client's end of it. The loop doesn't run:
// the test calls its methods.
func looped(t testing.TB, clock *session.Clock) (*loop, *conn, int) {
	t.Helper()
	ls, err := newLoops(&listener{Listeners: New(config(clock))})
	if err != nil {
		t.Fatal(err)
	}
	ls.accept = func(l Link) Peer { return &ponger{link: l} }
	l := ls.all[0]
	l.buf, l.events = make([]byte, readBuffer), make([]unix.EpollEvent, eventsAtOnce)
	l.m = Moment{Stamp: clock.Stamp(), Read: time.Now()}
	client := pair(t, l)
	t.Cleanup(func() {
		l.closeAll()
		l.receive()
		l.free()
	})
	c := l.slots[0]
	c.connected = true
	return l, c, client
}

// pair adds a connection to a loop, and returns the client's end.
func pair(t testing.TB, l *loop) int {
	t.Helper()
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(ends[1]) })
	l.add(ends[0], remoteOf(ends[0]))
	return ends[1]
}

func TestLoopAnswersPingWithoutAllocation(t *testing.T) {
	l, c, client := looped(t, session.NewClock(nil))
	answer := make([]byte, 16)
	if n := testing.AllocsPerRun(1000, func() {
		unix.Write(client, mqtt.PingReq)
		l.read(c)
		if n, err := unix.Read(client, answer); err != nil || !bytes.Equal(answer[:n], mqtt.PingResp) {
			t.Fatalf("got answer % x, error %v, want PINGRESP", answer[:max(n, 0)], err)
		}
	}); n != 0 {
		t.Errorf("a ping needs %v allocations, want none", n)
	}
	if c.held != nil || c.rest.Load() != nil {
		t.Errorf("an idle connection holds a buffer: %+v", c)
	}
}

func TestSplitPacketsAreAnsweredAndFreed(t *testing.T) {
	l, c, client := looped(t, session.NewClock(nil))
	three := bytes.Repeat(mqtt.PingReq, 3)
	for cut := range len(three) + 1 {
		unix.Write(client, three[:cut])
		l.read(c)
		unix.Write(client, three[cut:])
		l.read(c)
		got := make([]byte, 16)
		if n, _ := unix.Read(client, got); !bytes.Equal(got[:max(n, 0)], bytes.Repeat(mqtt.PingResp, 3)) {
			t.Errorf("cut after %d bytes: got answer % x, want three PINGRESP", cut, got[:max(n, 0)])
		}
		if c.held != nil {
			t.Errorf("cut after %d bytes: % x is still held", cut, *c.held)
		}
	}
}

// gapSteps are packets at different times. After this process was suspended, the first one may
// have waited in the socket for long.
var gapSteps = []struct {
	name   string
	passes time.Duration
	want   bool
}{
	{"at the start", 0, true},
	{"later", time.Second / 2, true},
	{"after a suspension", 2 * time.Second, false},
	{"after everything was read", 0, true},
}

func TestFirstReadAfterSuspensionIsNotTrusted(t *testing.T) {
	now := time.Second
	l, c, client := looped(t, session.NewClock(func() time.Duration { return now }))
	for _, step := range gapSteps {
		now += step.passes
		l.begin()
		unix.Write(client, mqtt.PingReq)
		l.read(c)
		m := c.peer.(*ponger).m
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
	l, c, client := looped(t, session.NewClock(nil))
	p := c.peer.(*ponger)
	c.connected, p.unknown, p.waiting = false, true, true
	const n = 20 << 10
	if _, err := unix.Write(client, bytes.Repeat(mqtt.PingReq, n)); err != nil {
		t.Fatal(err)
	}
	l.read(c)
	if held := len(*c.held); held > MaxFirstPacket {
		t.Errorf("%d bytes are held before CONNECT, want at most %d", held, MaxFirstPacket)
	}
	p.unknown, p.waiting = false, false
	for len(l.more) > 0 {
		l.more = nil
		l.read(c)
	}
	got := make([]byte, 4*n)
	if all, _ := unix.Read(client, got); !bytes.Equal(got[:max(all, 0)], bytes.Repeat(mqtt.PingResp, n)) {
		t.Errorf("got %d more bytes of answers, want %d", all, 2*n)
	}
}

func TestEventOfClosedConnectionIsIgnored(t *testing.T) {
	l, c, _ := looped(t, session.NewClock(nil))
	stale := unix.EpollEvent{Events: unix.EPOLLIN, Fd: c.slot, Pad: int32(c.generation)}
	l.close(c)
	client := pair(t, l)
	if l.slots[0] == nil || l.slots[0] == c {
		t.Fatal("the slot wasn't reused")
	}
	unix.Write(client, []byte{0xff, 0xff}) // not a ping
	l.handle(&stale)
	if l.slots[0].peer.(*ponger).ended {
		t.Error("an event of the closed connection was handled for its successor")
	}
}

func TestClientThatDoesntReadIsDisconnected(t *testing.T) {
	l, c, client := looped(t, session.NewClock(nil))
	pings := bytes.Repeat(mqtt.PingReq, 1024)
	for sent := 0; !c.gone; sent += len(pings) {
		if sent > 64<<20 {
			t.Fatal("a client that doesn't read is still connected after 64 MB")
		}
		unix.Write(client, pings)
		l.begin()
		l.read(c)
		l.receive()
		if n := c.Unsent(); n > MaxUnsent {
			t.Fatalf("%d bytes wait for the client, want at most MaxUnsent", n)
		}
	}
}

func TestSlowReaderGetsAllAnswersInOrder(t *testing.T) {
	l, c, client := looped(t, session.NewClock(nil))
	want := 0
	for c.rest.Load() == nil {
		pings := bytes.Repeat(mqtt.PingReq, 256)
		unix.Write(client, pings)
		l.begin()
		l.read(c)
		want += len(pings)
	}
	got, buf := 0, make([]byte, 1<<16)
	for got < want {
		n, err := unix.Read(client, buf)
		if err != nil {
			t.Fatalf("got %d of %d bytes, error %v", got, want, err)
		}
		for i := 0; i < n; i++ {
			if buf[i] != mqtt.PingResp[(got+i)%2] {
				t.Fatalf("byte %d is %#x", got+i, buf[i])
			}
		}
		got += n
		l.handle(&unix.EpollEvent{Events: unix.EPOLLOUT, Fd: c.slot, Pad: int32(c.generation)})
	}
	if c.gone || c.rest.Load() != nil {
		t.Error("the connection is closed, or has unsent data left")
	}
}

// The kernel reports only once that it takes more. That may happen before the rest is kept.
func TestKeptDataIsSentIfSocketIsWritableAgain(t *testing.T) {
	l, c, client := looped(t, session.NewClock(nil))
	full := &once{sender: c}
	if wait, err := c.outbox.write(full, []byte("left")); wait || err != nil {
		t.Errorf("write returned waiting %v and error %v, want false and none", wait, err)
	}
	buf := make([]byte, 16)
	if n, _ := unix.Read(client, buf); string(buf[:max(n, 0)]) != "left" {
		t.Errorf("the client got %q, want \"left\"", buf[:max(n, 0)])
	}
	if c.rest.Load() != nil || len(l.more) > 0 {
		t.Error("sent data is still kept")
	}
}

// once is a sender that takes nothing the first time.
type once struct {
	sender
	called bool
}

func (o *once) send(b []byte) (int, error) {
	if !o.called {
		o.called = true
		return 0, nil
	}
	return o.sender.send(b)
}

func TestHungLoopReportsBusyTime(t *testing.T) {
	l, _, _ := looped(t, session.NewClock(nil))
	l.start = time.Now().Add(-time.Minute)
	l.since.Store(int64(55 * time.Second))
	if got := l.Busy(time.Now()); got < 5*time.Second {
		t.Errorf("the loop is busy for %v, want at least 5 s", got)
	}
	l.since.Store(0)
	if got := l.Busy(time.Now()); got != 0 {
		t.Errorf("an idle loop is busy for %v, want 0", got)
	}
}

// BenchmarkPing measures what a loop does for a PINGREQ, including the client's write and read
// on a socket pair.
func BenchmarkPing(b *testing.B) {
	l, c, client := looped(b, session.NewClock(nil))
	answer := make([]byte, 16)
	b.ReportAllocs()
	for b.Loop() {
		unix.Write(client, mqtt.PingReq)
		l.read(c)
		unix.Read(client, answer)
	}
}

func TestConnectionUsesLittleMemory(t *testing.T) {
	if n := unsafe.Sizeof(conn{}); n > 80 {
		t.Errorf("a connection has %d bytes, want at most 80, because every client has one", n)
	}
}
