package policy

import (
	"testing"
	"time"
)

func TestOnlyWorkForClientsEndsASilence(t *testing.T) {
	for _, c := range []struct {
		name   string
		step   func(s *testServer, c *testConn)
		isWork bool
	}{
		{"nothing", func(*testServer, *testConn) {}, false},
		{"a runtime reads requests at once", func(s *testServer, _ *testConn) { s.connect().send().read() }, false},
		{"a probe gets answers", func(_ *testServer, c *testConn) { c.send().read().answer().IsProbe = true }, false},
		{"the kubelet gets answers", func(s *testServer, _ *testConn) { s.connect().send().read().answer().IsFromNode = true }, false},
		{"probes come and go between two scans", func(s *testServer, _ *testConn) { s.Opened += 3 }, false},
		{"gRPC pings after each request", func(_ *testServer, c *testConn) { c.send().write(30).send().read() }, false},
		{"new connections have their TLS handshake", func(s *testServer, _ *testConn) { s.connect().send().write(3000).send().send().read() }, false},
		{"no data gets out", func(_ *testServer, c *testConn) { c.answer().IsRetransmitting = true }, false},
		{"a client gets answers", func(_ *testServer, c *testConn) { c.send().read().answer() }, true},
		{"a client gets short answers", func(_ *testServer, c *testConn) { c.send().read().write(5) }, true},
		{"an upload goes on", func(_ *testServer, c *testConn) { c.send().read().SegmentsIn += 100 }, true},
		{"clients come and go between two scans", func(s *testServer, _ *testConn) { s.Opened += 5 }, true},
		{"a request ends with its connection", func(s *testServer, _ *testConn) { s.conns[len(s.conns)-1].end(); s.connect().send().read() }, true},
	} {
		s := newTestServer(1 + MinUnanswered)
		s.ProbesPerSecond = 6
		s.takeRequests(s.conns[1:]...)
		s.run(10*time.Second, func() { c.step(s, s.conns[0]) })
		if isSilent := s.waits.Silence >= 10*time.Second && s.waits.Unanswered == MinUnanswered; isSilent == c.isWork || s.meter.Works(quickLimits) != c.isWork {
			t.Errorf("%s: got %+v, want work: %t", c.name, s.waits, c.isWork)
		}
	}
}

func TestStreamsAreServedButDoNotEndASilence(t *testing.T) {
	s := newTestServer(1 + MinUnanswered)
	s.takeRequests(s.conns[1:]...)
	s.run(10*time.Second, func() { s.conns[0].write(5) })
	if s.waits.Silence < 10*time.Second || s.waits.Unanswered != MinUnanswered || !s.meter.Works(quickLimits) {
		t.Errorf("got %+v, want a silence of a server that works", s.waits)
	}
	s.conns[1].answer()
	if s.run(scanInterval, nil); s.waits.Silence != 0 {
		t.Errorf("after a late answer, got %+v", s.waits)
	}
}

func TestClientsThatExpectNothingDoNotWait(t *testing.T) {
	for name, use := range map[string]func(*testConn){
		"idle":               func(*testConn) {},
		"a quick answer":     func(c *testConn) { c.send().read().answer() },
		"a pong":             func(c *testConn) { c.write(2).send().read() },
		"a shipper of logs":  func(c *testConn) { c.send().read().SegmentsIn = 1000 },
		"a probe":            func(c *testConn) { c.send().IsProbe = true },
		"a client that left": func(c *testConn) { c.send().HasPeerLeft = true },
	} {
		s := newTestServer(2)
		use(s.conns[0])
		use(s.conns[1])
		if s.run(10*time.Second, nil); s.waits.Count > 0 || s.waits.IsNotReading {
			t.Errorf("%s: got %+v", name, s.waits)
		}
	}
}

func TestABurstCountsAsOneRequest(t *testing.T) {
	s := newTestServer(6)
	for _, c := range s.conns {
		c.send().read()
	}
	if s.run(20*time.Second, nil); s.waits.Unanswered != 1 || s.waits.Count != 6 || s.waits.Longest != 20*time.Second {
		t.Errorf("got %+v", s.waits)
	}
	s.conns[0].answer()
	if s.run(scanInterval, nil); s.waits.UsualSilence != 20*time.Second || s.waits.Silence != 0 {
		t.Errorf("after an answer, got %+v, want a usual silence of 20 s", s.waits)
	}
}

func TestTheRequestsOfABusyPoolCountForItsSilence(t *testing.T) {
	for wait, want := range map[time.Duration]int{0: MinUnanswered, MinWait: 1} {
		s := newTestServer(1 + MinUnanswered)
		for _, c := range s.conns {
			c.send().read()
			s.now = s.now.Add(burstTime)
		}
		s.now = s.now.Add(wait)
		s.conns[0].answer()
		s.now = s.now.Add(burstTime)
		s.conns[0].send().read()
		if s.run(10*time.Second, nil); s.waits.Unanswered != want {
			t.Errorf("the last answer came %v after the requests: got %+v, want %d unanswered", wait, s.waits, want)
		}
	}
}

func TestAQueueThatMovesIsABacklog(t *testing.T) {
	s := newTestServer(0)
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

func TestASilenceOutlastsTheConnectionsThatTheSevererCloses(t *testing.T) {
	s := newTestServer(MinUnanswered)
	s.takeRequests(s.conns...)
	s.Closing = &quickLimits
	if s.run(DefaultRunningLimit, nil); s.waits.Silence < DefaultRunningLimit || s.waits.IsRemembered {
		t.Errorf("while the requests wait, got %+v", s.waits)
	}
	s.conns = nil
	if s.run(StallMemory-time.Second, nil); s.waits.Silence < DefaultRunningLimit || !s.waits.IsRemembered {
		t.Errorf("without connections, got %+v", s.waits)
	}
	if s.run(2*time.Second, nil); s.waits != (Waits{}) {
		t.Errorf("in the end, got %+v", s.waits)
	}
}

func TestTheEndOfABegunRequestIsAnAnswerUnlessItsClientMayHaveGivenUp(t *testing.T) {
	for _, c := range []struct {
		name                string
		segmentsOut         uint32
		isBlocked, isAnswer bool
	}{
		{name: "a new connection ends after its answer", segmentsOut: maxHandshakeSegments, isAnswer: true},
		{name: "a kept-alive one would have stayed open", segmentsOut: 20},
		{name: "a blocked server must have woken up to close it", segmentsOut: 20, isBlocked: true, isAnswer: true},
	} {
		s := newTestServer(MinUnanswered + 1)
		s.Closing, s.conns[0].SegmentsOut = &quickLimits, c.segmentsOut
		if s.takeRequests(s.conns[:MinUnanswered]...); c.isBlocked {
			s.conns[MinUnanswered].send()
		}
		s.run(20*time.Second, nil)
		s.conns[0].end()
		if s.run(scanInterval, nil); (s.waits.Silence == 0) != c.isAnswer || (s.waits.UsualSilence > 0) != c.isAnswer {
			t.Errorf("%s: got %+v", c.name, s.waits)
		}
	}
}

func TestAMeterOfManyConnectionsIsBoundedAndSeesAllWork(t *testing.T) {
	s := newTestServer(3 * maxTrackedConns)
	last := s.conns[len(s.conns)-1]
	if s.run(5*time.Second, func() { last.write(5) }); len(s.meter.conns) > 2*maxTrackedConns || !s.meter.Works(quickLimits) {
		t.Errorf("the Meter has %d connections, and says %+v", len(s.meter.conns), s.waits)
	}
}

func BenchmarkScanOf1000Connections(b *testing.B) {
	s := newTestServer(1000)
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
			m.Begin(now)
			m.End(port)
		}
		if m.Works(quickLimits) == bySeverer {
			t.Errorf("The severer has emptied the queue: %t. The server works: %t", bySeverer, bySeverer)
		}
	}
}

func TestAGapBetweenScansIsNoUsualSilence(t *testing.T) {
	var m Meter
	for i, c := range []Conn{{Read: 100, SegmentsIn: 1, SinceReceive: time.Second}, {Read: 900, Written: 900, SegmentsIn: 9, SegmentsOut: 9}} {
		m.Begin(time.Unix(1000+40*int64(i), 0))
		m.Add(c)
		m.End(Port{})
	}
	if got := m.Waits(Reading{}).UsualSilence; got != time.Second {
		t.Errorf("the usual silence is %v, want the second that the scans have shown", got)
	}
}
