package sever

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// sessionTaker takes the connections with an even cookie for WebSockets.
type sessionTaker struct{ *fakeDrainer }

func (sessionTaker) Session(_ types.UID, s sockets.Socket) session.Kind {
	if s.Cookie%2 == 0 {
		return session.WebSocket
	}
	return session.None
}

// newSessionFixture has ten sessions and ten other connections, all with unread input.
func newSessionFixture(t *testing.T) *severFixture {
	s, d := newDrainFixture(t, 20, handover.Other)
	s.severer.taker = sessionTaker{d}
	return s
}

// renewSessionOrder renews an order that leaves all other connections open.
func (s *severFixture) renewSessionOrder(sessions v1alpha1.SessionOrder, seconds int) {
	order := v1alpha1.SeverOrder{Sessions: sessions, After: &metav1.Duration{Duration: 30 * time.Second}}
	if s.failover.Trims() {
		order.After, order.Drain = nil, v1alpha1.DrainOrder{ConnectionsPerSecond: 100, ToAnyPod: true}
	}
	for range seconds {
		s.renewOrder(order)
		time.Sleep(time.Second)
	}
	synctest.Wait()
}

func (s *severFixture) expectClosedSessions(want int) {
	s.t.Helper()
	if s.closedCount() != want || int(s.severed.Sessions) != want || len(s.discarded) > 0 {
		s.t.Errorf("%d are closed and %v discarded, with the status %+v. Want %d sessions", s.closedCount(), s.discarded, s.severed, want)
	}
}

func (s *severFixture) serveAll() {
	s.updateConns(func(_ int, c *sockets.Socket) {
		c.ReadQueue, c.TCPInfo.TimeSinceLastSend = 0, 0
		c.TCPInfo.BytesAcked += 100
	})
}

var afterFourSeconds = v1alpha1.SessionOrder{PerSecond: 100, After: &metav1.Duration{Duration: 4 * time.Second}}

func TestOnlySessionsLeaveAHungPodEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, order := newSessionFixture(t), afterFourSeconds
		order.HasStalled = true
		s.renewSessionOrder(order, 3)
		s.expectClosedSessions(10)
		for _, c := range s.clients {
			if c.Cookie%2 == 0 {
				t.Errorf("the session %d is still open", c.Cookie)
			}
		}
	})
}

func TestSessionsLeaveALaggingPodAtTheirDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSessionFixture(t)
		s.renewSessionOrder(afterFourSeconds, 3)
		s.expectClosedSessions(0)
		s.renewSessionOrder(afterFourSeconds, 6)
		s.expectClosedSessions(10)
	})
}

func TestSessionsLeaveAWorkingPodAtTheirBestMoment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, drain := newSessionFixture(t), v1alpha1.SessionOrder{PerSecond: 100}
		// Two sessions are quiet, three have just got an answer, and five wait for one.
		s.updateConns(func(i int, c *sockets.Socket) {
			switch {
			case i < 4:
				c.ReadQueue, c.TCPInfo.TimeSinceLastSend, c.TCPInfo.TimeSinceLastReceive = 0, time.Second, 2*time.Second
			case i < 10:
				c.ReadQueue, c.TCPInfo.TimeSinceLastSend = 0, 0
			}
		})
		for _, want := range []int{2, 7, 10} {
			s.renewSessionOrder(drain, 2)
			s.expectClosedSessions(want)
		}
	})
}

func TestSessionsThatAreServedStayWithAFailedPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, order := newSessionFixture(t), afterFourSeconds
		order.HasStalled = true
		for range 20 {
			s.serveAll()
			s.renewSessionOrder(order, 1)
		}
		s.expectClosedSessions(0)
	})
}

func TestADrainClosesSessionsAtItsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSessionFixture(t)
		s.updateConns(func(_ int, c *sockets.Socket) {
			c.ReadQueue, c.TCPInfo.TimeSinceLastSend, c.TCPInfo.TimeSinceLastReceive = 0, time.Second, 2*time.Second
		})
		if s.renewSessionOrder(v1alpha1.SessionOrder{PerSecond: 2}, 3); s.closedCount() == 0 || s.closedCount() > 5 {
			t.Errorf("%d sessions are closed after 3 s, at two a second", s.closedCount())
		}
		s.renewSessionOrder(v1alpha1.SessionOrder{PerSecond: 2}, 5)
		s.expectClosedSessions(10)
	})
}

func TestAClientThatComesBackStaysUnlessItsOldPortHasBroughtIt(t *testing.T) {
	for name, c := range map[string]struct {
		portOffset uint16
		sent       uint64
		want       int
	}{
		"from another port":                {portOffset: 1000, want: 10},
		"from the same port, and answered": {sent: 100, want: 10},
		"from the same port":               {want: 11},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, drain := newSessionFixture(t), v1alpha1.SessionOrder{PerSecond: 100}
				back := s.clients[1]
				s.renewSessionOrder(drain, 6)
				back.Cookie += 100
				back.Remote = netip.AddrPortFrom(back.Remote.Addr(), back.Remote.Port()+c.portOffset)
				back.TCPInfo = &sockets.TCPInfo{BytesReceived: uint64(back.ReadQueue), BytesAcked: c.sent}
				s.mu.Lock()
				s.clients = append(s.clients, back)
				s.mu.Unlock()
				s.renewSessionOrder(drain, 20)
				s.expectClosedSessions(c.want)
			})
		})
	}
}

func TestTheSessionOfAPinnedCallerStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSessionFixture(t)
		pinned := s.clients[1]
		s.origins = map[netip.AddrPort]origin.Origin{pinned.Remote: {Destination: pinned.Local, Caller: origin.Workload}}
		s.renewSessionOrder(afterFourSeconds, 10)
		s.expectClosedSessions(9)
	})
}

func TestAHotPodShedsOnlyItsSurplusOfSessions(t *testing.T) {
	for perSecond, want := range map[int32]int{0: 0, 100: 6} {
		synctest.Test(t, func(t *testing.T) {
			s, order := newSessionFixture(t), afterFourSeconds
			order.PerSecond, s.failover.Spec.Reason = perSecond, v1alpha1.FailoverSurplus
			s.setSurplusLimits(14, 20)
			s.renewSessionOrder(order, 10)
			s.expectClosedSessions(want)
		})
	}
}

func TestASampleLimitsHowManySessionsAHotPodSheds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, order := newSessionFixture(t), afterFourSeconds
		s.failover.Spec.Reason = v1alpha1.FailoverSurplus
		s.setSurplusLimits(14, 20)
		for _, step := range []struct{ sampleSize, want int }{{2, 2}, {4, 4}, {0, 6}} {
			order.SampleSize = int32(step.sampleSize)
			s.renewSessionOrder(order, 10)
			s.expectClosedSessions(step.want)
		}
	})
}

func TestOnlySessionsThatGetNothingLeaveAnUnreadyPod(t *testing.T) {
	const heartbeat, event = 8, 100
	for bytesPerSecond, want := range map[uint64]int{0: 6, heartbeat: 6, event: 0} {
		f := newFollowFixture(t, handover.Other)
		f.severer.taker = sessionTaker{f.taker}
		f.Presence.Spec.Servers.Failover.MoveSessions, f.Presence.Spec.Servers.FollowEndpoints.CloseAfter = true, nil
		f.turnUnready()
		for range 30 {
			f.pass(1)
			f.updateConns(func(_ int, c *sockets.Socket) {
				if c.TCPInfo != nil {
					c.TCPInfo.BytesAcked += bytesPerSecond
					c.TCPInfo.DataSegmentsSent++
				}
			})
		}
		if f.closedCount() != want {
			t.Errorf("%d sessions are closed that get %d bytes a second, want %d", f.closedCount(), bytesPerSecond, want)
		}
		if want == 0 {
			f.expectOneEvent("the pod still sends to most of them")
		}
	}
}
