package meter

import (
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

func TestOnlyWorkForClientsCounts(t *testing.T) {
	for _, c := range []struct {
		name   string
		step   func(s *testApp, c *testConn)
		isWork bool
	}{
		{"nothing", func(*testApp, *testConn) {}, false},
		{"a runtime reads requests at once", func(s *testApp, _ *testConn) { s.connect().send().read() }, false},
		{"a probe gets answers", func(_ *testApp, c *testConn) { c.send().read().answer().IsProbe = true }, false},
		{"the kubelet gets answers", func(s *testApp, _ *testConn) { s.connect().send().read().answer().IsFromNode = true }, false},
		{"gRPC pings after each request", func(_ *testApp, c *testConn) { c.send().write(30).send().read() }, false},
		{"new connections have their TLS handshake", func(s *testApp, _ *testConn) { s.connect().send().write(3000).send().send().read() }, false},
		{"no data gets out", func(_ *testApp, c *testConn) { c.answer().IsRetransmitting = true }, false},
		{"a stream gets events", func(_ *testApp, c *testConn) { c.write(5) }, true},
		{"a client gets answers", func(_ *testApp, c *testConn) { c.send().read().answer() }, true},
		{"a client gets short answers", func(_ *testApp, c *testConn) { c.send().read().write(5) }, true},
		{"an upload goes on", func(_ *testApp, c *testConn) { c.send().read().SegmentsIn += 100 }, true},
		{"clients come and go between two scans", func(s *testApp, _ *testConn) { s.AnsweredAt = s.now }, true},
	} {
		s := newTestApp(1 + policy.MinUnanswered)
		s.takeRequests(s.conns[1:]...)
		s.run(10*time.Second, func() { c.step(s, s.conns[0]) })
		if s.works() != c.isWork {
			t.Errorf("%s: got %+v, want work: %t", c.name, s.stall(), c.isWork)
		}
	}
}

func TestClientsThatExpectNothingDoNotWait(t *testing.T) {
	for name, use := range map[string]func(*testConn){
		"idle":               func(*testConn) {},
		"a quick answer":     func(c *testConn) { c.send().read().answer() },
		"a pong":             func(c *testConn) { c.write(2).send().read() },
		"a shipper of logs":  func(c *testConn) { c.send().read().SegmentsIn = 1000 },
		"a probe":            func(c *testConn) { c.send().IsProbe = true },
		"a client that left": func(c *testConn) { c.send().HasCallerLeft = true },
	} {
		s := newTestApp(2)
		use(s.conns[0])
		use(s.conns[1])
		if s.run(10*time.Second, nil); s.waits.Unread > 0 || s.waits.IsNotReading {
			t.Errorf("%s: got %+v", name, s.waits)
		}
	}
}

func TestAQueueThatMovesIsABacklog(t *testing.T) {
	s := newTestApp(0)
	for range 5 {
		s.connect().enqueue().send()
	}
	s.run(10*time.Second, func() {
		s.conns[0].end()
		s.QueueLength--
		s.connect().enqueue().send()
	})
	if !s.waits.IsBacklogged || s.waits.IsNotReading {
		t.Errorf("while the queue moves, got %+v", s.waits)
	}
	if s.run(2*time.Second, nil); s.waits.IsBacklogged || !s.waits.IsNotReading {
		t.Errorf("2 s later, got %+v", s.waits)
	}
}

func TestAMeterOfManyConnectionsIsBoundedAndSeesAllWork(t *testing.T) {
	s := newTestApp(3 * maxTrackedConns)
	last := s.conns[len(s.conns)-1]
	if s.run(5*time.Second, func() { last.write(5) }); len(s.meter.conns) > 2*maxTrackedConns || !s.works() {
		t.Errorf("the Meter has %d connections, and says %+v", len(s.meter.conns), s.waits)
	}
}

func TestAMeterIsBoundedIfAScanListsNewConnectionsFirst(t *testing.T) {
	s := newTestApp(0)
	for range 2 {
		for range 2*maxTrackedConns - 1 {
			s.connect().send()
		}
		slices.Reverse(s.conns)
		s.run(scanInterval, nil)
	}
	if got := len(s.meter.conns); got != 2*maxTrackedConns {
		t.Errorf("the Meter has %d connections, want %d", got, 2*maxTrackedConns)
	}
}

func BenchmarkScanOf1000Connections(b *testing.B) {
	s := newTestApp(1000)
	b.ReportAllocs()
	for b.Loop() {
		s.run(scanInterval, nil)
	}
}

func TestAQueueThatTheSevererEmptiesIsNoWork(t *testing.T) {
	for _, bySeverer := range []bool{false, true} {
		var m Meter
		for second, length := range []int{5, 5, 0} {
			now, port := time.Unix(int64(100+second), 0), Port{QueueLength: length}
			if bySeverer && length == 0 {
				port.DequeuedAt = now
			}
			m.Begin(now, time.Time{})
			m.End(port)
		}
		if m.Stall().ShowsWork(quickLimits) == bySeverer {
			t.Errorf("The severer has emptied the queue: %t. The application works: %t", bySeverer, bySeverer)
		}
	}
}

func TestAnApplicationThatDoesNotReadStaysSoWithoutItsConnections(t *testing.T) {
	s := newTestApp(2)
	s.conns[0].send()
	s.conns[1].send()
	if s.run(3*time.Second, nil); !s.waits.IsNotReading || s.waits.IsRemembered || s.waits.Unread != 2 || s.waits.Longest != 3*time.Second {
		t.Errorf("while the requests wait, got %+v", s.waits)
	}
	s.conns = nil
	if s.run(policy.StallMemory-time.Second, nil); !s.waits.IsNotReading || !s.waits.IsRemembered {
		t.Errorf("without connections, got %+v", s.waits)
	}
	if s.run(time.Second, nil); s.waits != (Waits{IsBlocked: true}) {
		t.Errorf("in the end, got %+v", s.waits)
	}
}

func TestARequestIsBegunUntilItsAnswer(t *testing.T) {
	const age = 40 * time.Second
	for name, c := range map[string]struct {
		conn Conn
		want bool
	}{
		"a request runs":                      {Conn{SegmentsIn: 4, SegmentsOut: 3, SinceReceive: age, SinceSend: age + time.Second}, true},
		"a request follows an answer at once": {Conn{SegmentsIn: 4, SegmentsOut: 3, SinceReceive: age, SinceSend: age + time.Millisecond}, true},
		"an answer follows a request at once": {Conn{SegmentsIn: 4, SegmentsOut: 4, SinceReceive: age, SinceSend: age}, false},
		"a request is unread":                 {Conn{SegmentsIn: 4, SegmentsOut: 3, SinceReceive: age, SinceSend: age, Unread: 100}, false},
	} {
		if c.conn.Read, c.conn.Written = 400, 900; c.conn.HasBegunRequest() != c.want {
			t.Errorf("%s: want a begun request: %t", name, c.want)
		}
	}
}

func TestASuspensionByTheSevererDoesNotWakeAStoppedApplication(t *testing.T) {
	s := newTestApp(1)
	s.conns[0].send()
	s.IsStopped = true
	s.run(3*time.Second, nil)
	s.IsStopped, s.SuspendedAt = false, s.now.Add(scanInterval)
	if s.run(scanInterval, nil); !s.waits.IsNotReading || s.waits.HasFreedWorker {
		t.Errorf("got %+v", s.waits)
	}
}

func TestManyUnreadRequestsProveAHangSooner(t *testing.T) {
	for _, c := range []struct {
		name           string
		requests       int
		timeoutForMany time.Duration
		answersAnother bool
		want           bool
	}{
		{"many", policy.ManyUnreadRequests, time.Second, false, true},
		{"too few", policy.ManyUnreadRequests - 1, time.Second, false, false},
		{"they can't be handed over", policy.ManyUnreadRequests, 0, false, false},
		{"the application answers another client", policy.ManyUnreadRequests, time.Second, true, false},
	} {
		s := newTestApp(1 + c.requests)
		s.timeoutForMany = c.timeoutForMany
		for _, conn := range s.conns[1:] {
			conn.send()
		}
		s.run(1500*time.Millisecond, func() {
			if c.answersAnother {
				s.conns[0].send().read().answer()
			}
		})
		if s.waits.IsNotReading != c.want || s.waits.IgnoresMany != c.want {
			t.Errorf("%s: got %+v, want a hang: %t", c.name, s.waits, c.want)
		}
	}
}
