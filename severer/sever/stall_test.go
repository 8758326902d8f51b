package sever

import (
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// newUnansweredFixture returns a fixture in which the application has yet to read each client's request.
func newUnansweredFixture(t *testing.T, clients int) *severFixture {
	t.Helper()
	s := newSeverFixture(t, clients)
	s.updateConns(func(i int, c *sockets.Socket) {
		c.Cookie, c.Inode, c.ReadQueue = uint64(i+1), 1, 50
		c.TCPInfo = &sockets.TCPInfo{BytesReceived: 100, BytesAcked: 100, TimeSinceLastSend: time.Minute, TimeSinceLastReceive: time.Second}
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
// it first changes the connections, because the order wakes the severer.
func (s *severFixture) renewWatchingOrder(rate int32, seconds int, visit func(i int, c *sockets.Socket)) {
	for range seconds {
		if visit != nil {
			s.updateConns(visit)
		}
		s.renewOrder(v1alpha1.SeverOrder{
			ClientsPerSecond: rate, Handover: v1alpha1.HandoverOrder{RequestsPerSecond: s.handoversPerSecond},
			After: &metav1.Duration{Duration: 4 * time.Second}, RunningRequestsAfter: s.runningRequestsAfter,
		})
		time.Sleep(time.Second)
		synctest.Wait()
	}
}

func answerRequest(_ int, c *sockets.Socket) { c.TCPInfo.BytesAcked += 300 }

func TestWavesStopAsSoonAsTheApplicationWorksAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 1000)
		if s.renewWatchingOrder(0, 2, nil); s.closedCount() != 0 || s.lastCondition().reason != v1alpha1.ReasonWaiting {
			t.Fatalf("while it only watches, the severer has closed %d connections, and says %+v", s.closedCount(), s.lastCondition())
		}
		s.renewWatchingOrder(100, 2, nil)
		closed := s.closedCount()
		if closed < 150 {
			t.Fatalf("the severer has closed %d connections of a hung application, want about 200", closed)
		}
		if s.renewWatchingOrder(100, 10, answerRequest); s.closedCount() != closed || s.lastCondition().reason != v1alpha1.ReasonServerProgresses {
			t.Fatalf("the severer has closed %d connections of an application that answers, and says %+v", s.closedCount()-closed, s.lastCondition())
		}
		if s.renewWatchingOrder(100, 2, nil); s.closedCount() != closed {
			t.Fatalf("the severer has closed %d connections 3 s after an answer", s.closedCount()-closed)
		}
		if s.renewWatchingOrder(100, 3, nil); s.closedCount() == closed {
			t.Error("the severer closes no connections, although the application hangs again")
		}
	})
}

func TestASevererThatStartsLateWatchesBeforeItCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 100)
		if s.renewWatchingOrder(100, 1, nil); s.closedCount() != 0 {
			t.Errorf("the severer has closed %d connections in its first second", s.closedCount())
		}
		if s.renewWatchingOrder(100, 2, nil); s.closedCount() != 100 {
			t.Errorf("the severer has closed %d connections of a hung application, want all", s.closedCount())
		}
	})
}

func TestABegunRequestGetsItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 10)
		s.runningRequestsAfter = &metav1.Duration{Duration: time.Minute}
		s.updateConns(func(i int, c *sockets.Socket) { c.ReadQueue = uint32(i) })
		if s.renewWatchingOrder(100, 55, nil); s.closedCount() != 9 || s.severed.Remaining != 1 || s.lastCondition().reason != v1alpha1.ReasonRequestsRunning {
			t.Errorf("the severer reports %+v and %+v, want only the begun request left", s.severed, s.lastCondition())
		}
		if s.renewWatchingOrder(100, 6, nil); s.closedCount() != 10 {
			t.Errorf("after a minute, the severer has closed %d connections, want all", s.closedCount())
		}
	})
}

func TestTheTimeOutOfServiceBeforeAStallDoesNotCountForABegunRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 1)
		s.runningRequestsAfter = &metav1.Duration{Duration: time.Minute}
		s.updateConns(func(_ int, c *sockets.Socket) { c.ReadQueue = 0 })
		s.renewWatchingOrder(0, 120, nil) // the last 4 s are the start of the stall
		if s.renewWatchingOrder(100, 55, nil); s.closedCount() != 0 {
			t.Fatal("the severer has closed a begun request in a stall of 59 s")
		}
		if s.renewWatchingOrder(100, 2, nil); s.closedCount() != 1 {
			t.Error("the severer keeps a begun request after a stall of 61 s")
		}
	})
}

func TestABegunRequestGetsItsTimeInEachStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 1)
		s.runningRequestsAfter = &metav1.Duration{Duration: time.Minute}
		s.updateConns(func(_ int, c *sockets.Socket) { c.ReadQueue = 0 })
		for stall := range 2 {
			s.renewWatchingOrder(0, 7, nil) // the last 4 s are the start of the stall
			if s.renewWatchingOrder(100, 36, nil); s.closedCount() != 0 {
				t.Fatalf("the severer has closed a begun request within 40 s of stall %d", stall+1)
			}
		}
		if s.renewWatchingOrder(100, 21, nil); s.closedCount() != 1 {
			t.Error("the severer keeps a begun request after a second stall of 61 s")
		}
	})
}
