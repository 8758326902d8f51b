package policy

import (
	"slices"
	"testing"
	"time"
)

func TestABlockedServerKeepsTheRequestsThatItHasBegun(t *testing.T) {
	for isStopped, deadline := range map[bool]time.Duration{true: quickDeadline, false: DefaultDeadline} {
		s := newTestServer(4) // two running requests, an unread one, and an idle connection
		s.takeRequests(s.conns[:2]...)
		s.conns[2].send()
		s.IsStopped, s.limits.Deadline = isStopped, deadline
		s.run(deadline-2*time.Second, nil)
		wantFates(t, "before the time", s.conns[2:], TooEarly, TooEarly)
		s.run(time.Second, nil)
		wantFates(t, "in time", s.conns, Begun, Begun, Close, Close)
		s.conns = s.conns[:2]
		s.run(DefaultRunningLimit-deadline-time.Second, nil)
		wantFates(t, "without the unread request", s.conns, Begun, Begun)
		s.run(2*time.Second, nil)
		wantFates(t, "after a minute", s.conns, Close, Close)
	}
}

func TestAServerThatReadsOnKeepsAllRequests(t *testing.T) {
	s := newTestServer(4)
	s.takeRequests(s.conns[0])
	s.conns[3].answer()
	s.run(scanInterval, nil)
	s.takeRequests(s.conns[1:3]...)
	s.run(3*quickDeadline, nil)
	wantFates(t, "in the deadlock", s.conns, Begun, Begun, Begun, Close)
	s.conns[1].answer()
	s.run(scanInterval, nil)
	wantFates(t, "after an answer", s.conns, Served, Served, Served, Served)
}

func TestBesideStreamsEachRequestGetsAMinute(t *testing.T) {
	s := newTestServer(3 + MinUnanswered)
	stream, late := s.conns[0], s.conns[2] // the connection between them stays idle
	sendEvent := func() { stream.write(5) }
	stream.send() // the server never reads this ping
	for _, c := range s.conns[3:] {
		c.send().read()
		s.run(scanInterval, sendEvent)
	}
	s.run(DefaultRunningLimit-3*time.Second, sendEvent)
	wantFates(t, "before the time", s.conns[3:], Served, Served, Served, Served)
	late.send().read()
	s.run(5*time.Second, sendEvent)
	wantFates(t, "in time", s.conns, Served, Served, Served, Close, Close, Close, Close)
}

func TestAFewLongRequestsBesideStreamsStay(t *testing.T) {
	s := newTestServer(MinUnanswered)
	s.takeRequests(s.conns[1:]...)
	s.run(2*DefaultRunningLimit, func() { s.conns[0].write(5) })
	wantFates(t, "after two minutes", s.conns, Served, Served, Served, Served)
}

func TestAStallThatStopsTheStreamsClosesThemFirst(t *testing.T) {
	s := newTestServer(5)
	s.takeRequests(s.conns[1:3]...)
	s.run(20*time.Second, func() { s.conns[0].write(5) })
	s.takeRequests(s.conns[3:]...)
	s.run(3*quickDeadline, nil)
	wantFates(t, "in the deadlock", s.conns, Close, Begun, Begun, Begun, Begun)
}

func TestAServerThatWorksForClientsThatHaveLeftIsOnlySlow(t *testing.T) {
	s := newTestServer(6)
	s.takeRequests(s.conns...)
	abandoned, waiting := slices.Clone(s.conns[:5]), slices.Clone(s.conns[5:])
	for _, c := range abandoned {
		c.HasPeerLeft = true
	}
	for _, c := range abandoned[:4] {
		s.run(2*quickDeadline, nil)
		c.end()
	}
	s.run(scanInterval, nil)
	wantFates(t, "while it finishes their requests", waiting, Served)
	s.IsStopped = true
	s.run(scanInterval, nil)
	wantFates(t, "after a signal has stopped it", waiting, Begun)
	s.IsStopped = false
	s.run(DefaultRunningLimit+quickDeadline, nil)
	abandoned[4].end()
	s.run(scanInterval, nil)
	wantFates(t, "after TCP keepalive has ended an old connection", waiting, Close)
}

func TestARequestThatFollowsAnAnswerAtOnceIsBegun(t *testing.T) {
	s := newTestServer(2)
	s.conns[0].send().read().answer().send().read()
	s.conns[1].send()
	s.run(10*time.Second, nil)
	wantFates(t, "while it blocks the server", s.conns, Begun, Close)
}

func TestBehindAProxyOnlyWhatTheServerHasReadIsBegun(t *testing.T) {
	s := newTestServer(4)
	clients, inner := s.conns[:2], s.conns[2:]
	for i := range clients {
		clients[i].EndsAtProxy, inner[i].IsFromProxy = true, true
	}
	inner[0].send().read()
	s.takeRequests(clients[0])
	inner[1].send()
	s.takeRequests(clients[1])
	s.run(3*quickDeadline, nil)
	wantFates(t, "while the server is blocked", clients, Begun, Close)
}

func TestAServerThatAcceptsNoMoreLosesOnlyItsQueue(t *testing.T) {
	s := newTestServer(2)
	s.connect().enqueue().send()
	s.run(4*quickDeadline, func() { s.conns[0].send().read().answer() })
	wantFates(t, "after a long wait", s.conns, Served, Served, Close)
}

func TestASlowEventLoopKeepsItsQueue(t *testing.T) {
	s := newTestServer(40)
	for _, c := range s.conns {
		c.send()
	}
	queued, next := s.connect().enqueue().send(), 0
	s.run(4*quickDeadline, func() {
		s.conns[next].read().answer()
		next++
	})
	wantFates(t, "while it works through its connections", []*testConn{queued}, Served)
}

func TestAMeterThatWasPausedWatchesAgainBeforeItCloses(t *testing.T) {
	s := newTestServer(1)
	s.conns[0].send()
	s.now = s.now.Add(time.Minute)
	s.run(time.Second, nil)
	wantFates(t, "after the pause", s.conns, TooEarly)
	s.run(time.Second, nil)
	wantFates(t, "a second later", s.conns, Close)
}

func TestAMeterWithAHistoryNeedsOnlyAShortWatch(t *testing.T) {
	s := newTestServer(1)
	s.conns[0].send()
	s.run(quickDeadline, nil)
	s.receiveOrder()
	s.run(scanInterval, nil)
	wantFates(t, "after one scan", s.conns, Close)
}

func TestAnOldRequestOnAQuietServerGetsItsWholeTime(t *testing.T) {
	s := newTestServer(1)
	s.takeRequests(s.conns[0])
	s.run(2*DefaultRunningLimit, nil)
	s.IsStopped = true
	s.receiveOrder()
	s.run(DefaultRunningLimit-time.Second, nil)
	wantFates(t, "in a pause of under a minute", s.conns, Begun)
	s.run(time.Second, nil)
	wantFates(t, "after a minute", s.conns, Close)
}

func TestARequestGetsItsWholeTimeIfThePodStallsLongAfterItsOrder(t *testing.T) {
	s := newTestServer(1)
	s.takeRequests(s.conns[0])
	s.receiveOrder()
	s.run(2*DefaultRunningLimit, nil)
	s.meter.NoStallBefore(s.now)
	s.IsStopped = true
	s.run(DefaultRunningLimit-time.Second, nil)
	wantFates(t, "in a pause of under a minute", s.conns, Begun)
	s.run(time.Second, nil)
	wantFates(t, "after a minute", s.conns, Close)
}

func TestACallThatOnlyGotAPingIsBegun(t *testing.T) {
	s := newTestServer(2)
	s.conns[0].send().read().write(17).send().read()
	s.run(2*quickDeadline, nil)
	wantFates(t, "while the server answers no call", s.conns, Begun, Close)
}

func TestNoRequestFailsBeforeADeadlineThatIsLongerThanItsOwnLimit(t *testing.T) {
	s := newTestServer(1 + MinUnanswered)
	s.limits.Deadline = 2 * DefaultRunningLimit
	s.takeRequests(s.conns[1:]...)
	s.run(s.limits.Deadline-5*time.Second, func() { s.conns[0].write(5) })
	wantFates(t, "beside a stream", s.conns[1:], Served, Served, Served, Served)
}
