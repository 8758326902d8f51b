package meter

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

const tooEarly, begun, closed, served = policy.TooEarly, policy.Begun, policy.Close, policy.Served

func TestABlockedApplicationKeepsTheRequestsThatItHasBegun(t *testing.T) {
	for isStopped, deadline := range map[bool]time.Duration{true: quickDeadline, false: policy.DefaultDeadline} {
		s := newTestApp(4) // two running requests, an unread one, and an idle connection
		s.takeRequests(s.conns[:2]...)
		s.conns[2].send()
		s.IsStopped, s.limits.Deadline = isStopped, deadline
		s.run(deadline-2*time.Second, nil)
		wantFates(t, "before the time", s.conns[2:], tooEarly, tooEarly)
		s.run(time.Second, nil)
		wantFates(t, "in time", s.conns, begun, begun, closed, closed)
		s.conns = s.conns[:2]
		s.run(policy.DefaultRunningLimit-deadline-time.Second, nil)
		wantFates(t, "without the unread request", s.conns, begun, begun)
		s.run(2*time.Second, nil)
		wantFates(t, "after a minute", s.conns, closed, closed)
	}
}

func TestAnApplicationThatReadsOnKeepsAllRequests(t *testing.T) {
	s := newTestApp(4)
	s.takeRequests(s.conns[0])
	s.conns[3].answer()
	s.run(scanInterval, nil)
	s.takeRequests(s.conns[1:3]...)
	s.run(3*quickDeadline, nil)
	wantFates(t, "in the deadlock", s.conns, begun, begun, begun, closed)
	s.conns[1].answer()
	s.run(scanInterval, nil)
	wantFates(t, "after an answer", s.conns, served, served, served, served)
}

func TestBesideStreamsEachRequestGetsAMinute(t *testing.T) {
	s := newTestApp(3 + policy.MinUnanswered)
	stream, late := s.conns[0], s.conns[2] // the connection between them stays idle
	sendEvent := func() { stream.write(5) }
	s.silentSince = s.now
	stream.send() // the application never reads this ping
	for _, c := range s.conns[3:] {
		c.send().read()
		s.run(scanInterval, sendEvent)
	}
	s.run(policy.DefaultRunningLimit-3*time.Second, sendEvent)
	wantFates(t, "before the time", s.conns[3:], served, served, served, served)
	late.send().read()
	s.run(5*time.Second, sendEvent)
	wantFates(t, "in time", s.conns, served, served, served, closed, closed, closed, closed)
}

func TestAFewLongRequestsBesideStreamsStay(t *testing.T) {
	s := newTestApp(policy.MinUnanswered)
	s.takeRequests(s.conns[1:]...)
	s.run(2*policy.DefaultRunningLimit, func() { s.conns[0].write(5) })
	wantFates(t, "after two minutes", s.conns, served, served, served, served)
}

func TestAStallThatStopsTheStreamsClosesThemFirst(t *testing.T) {
	s := newTestApp(5)
	s.takeRequests(s.conns[1:3]...)
	s.run(20*time.Second, func() { s.conns[0].write(5) })
	s.takeRequests(s.conns[3:]...)
	s.run(3*quickDeadline, nil)
	wantFates(t, "in the deadlock", s.conns, closed, begun, begun, begun, begun)
}

func TestAnswersOnConnectionsThatNoScanShowsAreWork(t *testing.T) {
	s := newTestApp(1)
	s.takeRequests(s.conns...)
	s.run(2*policy.DefaultRunningLimit, func() { s.AnsweredAt = s.now })
	wantFates(t, "while it answers others", s.conns, served)
	s.run(policy.DefaultRunningLimit-time.Second, nil)
	wantFates(t, "under a minute after the last answer", s.conns, begun)
	s.run(time.Second, nil)
	wantFates(t, "after a minute", s.conns, closed)
}

func TestTheErrorsOfAProxyAreNoWorkOfItsBlockedApplication(t *testing.T) {
	s := newTestApp(2)
	client, inner := s.conns[0], s.conns[1]
	s.HasProxy, client.EndsAtProxy, inner.IsFromProxy = true, true, true
	inner.send()
	s.run(3*quickDeadline, func() { s.AnsweredAt = s.now })
	wantFates(t, "while the application is blocked", []*testConn{client}, closed)
}

func TestARequestThatFollowsAnAnswerAtOnceIsBegun(t *testing.T) {
	s := newTestApp(2)
	s.conns[0].send().read().answer().send().read()
	s.conns[1].send()
	s.run(10*time.Second, nil)
	wantFates(t, "while it blocks the application", s.conns, begun, closed)
}

func TestBehindAProxyOnlyWhatTheApplicationHasReadIsBegun(t *testing.T) {
	s := newTestApp(4)
	clients, inner := s.conns[:2], s.conns[2:]
	for i := range clients {
		clients[i].EndsAtProxy, inner[i].IsFromProxy = true, true
	}
	inner[0].send().read()
	s.takeRequests(clients[0])
	inner[1].send()
	s.takeRequests(clients[1])
	s.run(3*quickDeadline, nil)
	wantFates(t, "while the application is blocked", clients, begun, closed)
}

func TestAnApplicationThatAcceptsNoMoreLosesOnlyItsQueue(t *testing.T) {
	s := newTestApp(2)
	s.connect().enqueue().send()
	s.run(4*quickDeadline, func() { s.conns[0].send().read().answer() })
	wantFates(t, "after a long wait", s.conns, served, served, closed)
}

func TestASlowEventLoopKeepsItsQueue(t *testing.T) {
	s := newTestApp(40)
	for _, c := range s.conns {
		c.send()
	}
	queued, next := s.connect().enqueue().send(), 0
	s.run(4*quickDeadline, func() {
		s.conns[next].read().answer()
		next++
	})
	wantFates(t, "while it works through its connections", []*testConn{queued}, served)
}

func TestAMeterThatHasStalledWatchesAgainBeforeItCloses(t *testing.T) {
	s := newTestApp(1)
	s.conns[0].send()
	s.now = s.now.Add(time.Minute)
	s.run(time.Second, nil)
	wantFates(t, "after the stall", s.conns, tooEarly)
	s.run(time.Second, nil)
	wantFates(t, "a second later", s.conns, closed)
}

func TestAMeterWithAHistoryNeedsOnlyAShortWatch(t *testing.T) {
	s := newTestApp(1)
	s.conns[0].send()
	s.run(quickDeadline, nil)
	s.receiveOrder()
	s.run(scanInterval, nil)
	wantFates(t, "after one scan", s.conns, closed)
}

func TestAnOldRequestOnAQuietApplicationGetsItsWholeTime(t *testing.T) {
	s := newTestApp(1)
	s.takeRequests(s.conns[0])
	s.run(2*policy.DefaultRunningLimit, nil)
	s.IsStopped = true
	s.receiveOrder()
	s.run(policy.DefaultRunningLimit-time.Second, nil)
	wantFates(t, "in a stall of under a minute", s.conns, begun)
	s.run(time.Second, nil)
	wantFates(t, "after a minute", s.conns, closed)
}

func TestARequestGetsItsWholeTimeIfThePodStallsLongAfterItsOrder(t *testing.T) {
	s := newTestApp(1)
	s.takeRequests(s.conns[0])
	s.receiveOrder()
	s.run(2*policy.DefaultRunningLimit, nil)
	s.noStallBefore = s.now
	s.IsStopped = true
	s.run(policy.DefaultRunningLimit-time.Second, nil)
	wantFates(t, "in a stall of under a minute", s.conns, begun)
	s.run(time.Second, nil)
	wantFates(t, "after a minute", s.conns, closed)
}

func TestACallThatOnlyGotAPingIsBegun(t *testing.T) {
	s := newTestApp(2)
	s.conns[0].send().read().write(17).send().read()
	s.run(2*quickDeadline, nil)
	wantFates(t, "while the application answers no call", s.conns, begun, closed)
}

func TestNoRequestFailsBeforeADeadlineThatIsLongerThanItsOwnLimit(t *testing.T) {
	s := newTestApp(1 + policy.MinUnanswered)
	s.silentSince = s.now
	s.limits.Deadline = 2 * policy.DefaultRunningLimit
	s.takeRequests(s.conns[1:]...)
	s.run(s.limits.Deadline-5*time.Second, func() { s.conns[0].write(5) })
	wantFates(t, "beside a stream", s.conns[1:], served, served, served, served)
}
