package sever

import (
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

func TestProgressIsWorkThatGetsDone(t *testing.T) {
	connection := func(unread uint32, age time.Duration, change func(*sockets.Socket)) sockets.Socket {
		s := sockets.Socket{Cookie: 1, Inode: 7, ReadQueue: unread, TCPInfo: &sockets.TCPInfo{BytesReceived: 500, BytesAcked: 900, DataSegmentsSent: 9, TimeSinceLastReceive: age}}
		if change != nil {
			change(&s)
		}
		return s
	}
	wrote := func(bytes uint64, segments uint32) func(*sockets.Socket) {
		return func(s *sockets.Socket) { s.TCPInfo.BytesAcked += bytes; s.TCPInfo.DataSegmentsSent += segments }
	}
	quiet, waiting := connection(0, time.Second, nil), connection(80, time.Second, nil)
	for _, c := range []struct {
		name          string
		before, after sockets.Socket
		probe, want   bool
	}{
		{name: "nothing happens", before: waiting, after: waiting},
		{name: "more requests arrive", before: waiting, after: connection(160, 0, func(s *sockets.Socket) { s.TCPInfo.BytesReceived += 80 })},
		{name: "a request arrives while the kernel reads its counters", before: waiting, after: connection(80, 0, func(s *sockets.Socket) { s.TCPInfo.BytesReceived += 80 })},
		{name: "a request that had to wait is read", before: waiting, after: quiet, want: true},
		{name: "a probe that had to wait is read", before: waiting, after: quiet, probe: true, want: true},
		{name: "a runtime reads a request at once", before: connection(80, time.Millisecond, nil), after: quiet},
		{name: "a queued connection is accepted", before: connection(0, time.Second, func(s *sockets.Socket) { s.Inode = 0 }), after: quiet, want: true},
		{name: "a client gets an answer", before: quiet, after: connection(0, 0, wrote(200, 1)), want: true},
		{name: "a probe gets an answer", before: quiet, after: connection(0, 0, wrote(200, 1)), probe: true},
		{name: "a runtime sends control frames", before: quiet, after: connection(0, 0, wrote(10*52, 10))},
		{name: "the kernel sends what a stopped process has written", before: connection(0, 0, func(s *sockets.Socket) { s.WriteQueue = 5000 }), after: connection(0, 0, wrote(5000, 4))},
		{name: "a new connection has its TLS handshake", before: quiet, after: connection(0, 0, func(s *sockets.Socket) { s.Cookie++; wrote(3000, 2)(s) })},
	} {
		var p progressTracker
		now := time.Now()
		for _, s := range []sockets.Socket{c.before, c.after} {
			now = now.Add(100 * time.Millisecond)
			p.beginScan(now)
			conn := podconns.Conn{Socket: s}
			if c.probe {
				conn.Peer = podconns.Observer
			}
			p.observeConnection(conn, now)
		}
		if got := p.hasProgressWithin(0, time.Second, now); got != c.want {
			t.Errorf("%s: progress is %t, want %t", c.name, got, c.want)
		}
	}
}

func TestShortAnswersAreProgressAndControlFramesAreNot(t *testing.T) {
	type exchange struct{ in, out uint32 } // segments with data between two scans
	for _, c := range []struct {
		name         string
		scanInterval time.Duration
		exchanges    []exchange
		want         bool
	}{
		{"a server answers each question", time.Second, []exchange{{1, 1}, {1, 1}}, true},
		{"its answers come after the next scan", 200 * time.Millisecond, []exchange{{1, 0}, {0, 1}, {1, 0}, {0, 1}}, true},
		{"one answer may be that to a ping", time.Second, []exchange{{0, 0}, {1, 1}}, false},
		{"a runtime answers keepalive pings", 20 * time.Second, []exchange{{1, 1}, {1, 1}, {1, 1}}, false},
		{"gRPC's runtime pings after each request", time.Second, []exchange{{2, 1}, {2, 1}, {2, 1}}, false},
		{"the answers to its pings come after the next scan", 200 * time.Millisecond, []exchange{{1, 1}, {1, 0}, {1, 1}, {1, 0}, {1, 1}}, false},
		{"a runtime pings by itself", time.Second, []exchange{{0, 1}, {0, 1}, {0, 1}}, false},
	} {
		var p progressTracker
		now, info := time.Now(), sockets.TCPInfo{}
		for _, e := range append([]exchange{{}}, c.exchanges...) {
			info.DataSegmentsReceived, info.BytesReceived = info.DataSegmentsReceived+e.in, info.BytesReceived+20*uint64(e.in)
			info.DataSegmentsSent, info.BytesAcked = info.DataSegmentsSent+e.out, info.BytesAcked+30*uint64(e.out)
			now = now.Add(c.scanInterval)
			p.beginScan(now)
			p.observeConnection(podconns.Conn{Socket: sockets.Socket{Cookie: 1, Inode: 7, TCPInfo: &info}}, now)
		}
		if got := p.hasProgressWithin(0, time.Minute, now); got != c.want {
			t.Errorf("%s: progress is %t, want %t", c.name, got, c.want)
		}
	}
}

// newUnansweredFixture returns a fixture in which the server has read each client's request, and answered
// none.
func newUnansweredFixture(t *testing.T, clients int) *severFixture {
	t.Helper()
	s := newSeverFixture(t, clients)
	s.updateConns(func(i int, c *sockets.Socket) {
		c.Cookie, c.Inode = uint64(i+1), 1
		c.TCPInfo = &sockets.TCPInfo{BytesReceived: 100, BytesAcked: 100, TimeSinceLastSend: 2 * time.Second, TimeSinceLastReceive: time.Second}
	})
	s.deliverFailover()
	return s
}

// updateConns changes each connection. The severer's copies stay as they are.
func (s *severFixture) updateConns(do func(i int, c *sockets.Socket)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.clients {
		if c := &s.clients[i]; c.TCPInfo != nil {
			c.TCPInfo = new(*c.TCPInfo)
		}
		do(i, &s.clients[i])
	}
}

// renewWatchingOrder renews an order with a progress check for some seconds of synctest's clock. Each second,
// it changes the connections.
func (s *severFixture) renewWatchingOrder(rate, gentle int32, seconds int, visit func(i int, c *sockets.Socket)) {
	for range seconds {
		s.renewOrder(0, 0)
		order := s.failover.Status.Sever
		order.ClientsPerSecond, order.GentlePerSecond, order.After = rate, gentle, &metav1.Duration{Duration: 4 * time.Second}
		s.deliverFailover()
		if visit != nil {
			s.updateConns(visit)
		}
		time.Sleep(time.Second)
	}
	synctest.Wait()
}

func answerRequest(_ int, c *sockets.Socket) { c.TCPInfo.BytesAcked += 300 }

func TestWavesStopAsSoonAsTheServerWorksAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 1000)
		if s.renewWatchingOrder(0, 0, 2, nil); s.closedCount() != 0 || s.lastCondition().reason != v1alpha1.ReasonWaiting {
			t.Fatalf("while it only watches, the severer has closed %d connections, and says %+v", s.closedCount(), s.lastCondition())
		}
		s.renewWatchingOrder(100, 0, 2, nil)
		closed := s.closedCount()
		if closed < 150 {
			t.Fatalf("the severer has closed %d connections of a hung server, want about 200", closed)
		}
		if s.renewWatchingOrder(100, 0, 10, answerRequest); s.closedCount() != closed || s.lastCondition().reason != v1alpha1.ReasonServerProgresses {
			t.Fatalf("the severer has closed %d connections of a server that answers, and says %+v", s.closedCount()-closed, s.lastCondition())
		}
		if s.renewWatchingOrder(100, 0, 2, nil); s.closedCount() != closed {
			t.Fatalf("the severer has closed %d connections 3 s after an answer", s.closedCount()-closed)
		}
		if s.renewWatchingOrder(100, 0, 3, nil); s.closedCount() == closed {
			t.Error("the severer closes no connections, although the server hangs again")
		}
	})
}

func TestASevererThatStartsLateWatchesBeforeItCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 100)
		if s.renewWatchingOrder(100, 0, 1, nil); s.closedCount() != 0 {
			t.Errorf("the severer has closed %d connections in its first second", s.closedCount())
		}
		if s.renewWatchingOrder(100, 0, 2, nil); s.closedCount() != 100 {
			t.Errorf("the severer has closed %d connections of a hung server, want all", s.closedCount())
		}
	})
}

func TestASlowServerLosesOnlyLongLivedConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const visit = 10
		s := newUnansweredFixture(t, 4*visit)
		kinds := []func(*sockets.TCPInfo){
			func(i *sockets.TCPInfo) { i.TimeSinceLastSend, i.TimeSinceLastReceive = time.Second, 2*time.Second }, // idle
			func(i *sockets.TCPInfo) { i.BytesReceived += 100; i.BytesAcked += 300 },                              // one request after the other
			func(*sockets.TCPInfo) {}, // one long request
			func(i *sockets.TCPInfo) { i.BytesAcked, i.TimeSinceLastSend = i.BytesAcked+5000, 0 }, // a download
		}
		use := func(_ int, c *sockets.Socket) { kinds[(c.Cookie-1)/visit](c.TCPInfo) }
		remaining := func() (n [4]int) {
			s.updateConns(func(_ int, c *sockets.Socket) { n[(c.Cookie-1)/visit]++ })
			return n
		}
		if s.renewWatchingOrder(0, 2, 3, use); s.closedCount() < 4 || s.closedCount() > 6 {
			t.Errorf("after 3 s at 2 per second, %d connections are closed", s.closedCount())
		}
		if s.renewWatchingOrder(0, 2, 15, use); remaining() != [4]int{0, visit, visit, visit} {
			t.Errorf("left are %v, want all but the idle ones", remaining())
		}
		if s.renewWatchingOrder(0, 2, 60, use); remaining() != [4]int{0, 0, visit, visit} {
			t.Errorf("left are %v, want the long requests and the downloads", remaining())
		}
	})
}
