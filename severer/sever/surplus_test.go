package sever

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// setSurplusLimits makes the Failover close the surplus of a healthy pod.
func (s *severFixture) setSurplusLimits(keep, count int32) {
	s.failover.Spec.Keep, s.failover.Spec.Count = &keep, &count
}

func TestOnlySurplusConnectionsAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 500)
		s.setSurplusLimits(300, 400)
		s.deliverFailover()
		s.renewOrderFor(0, 0, 3*time.Second)
		if n := s.closedCount(); n != 0 || s.severed.Port == 0 || s.severed.Remaining != 500 || s.lastCondition().reason != v1alpha1.ReasonWaiting {
			t.Errorf("before the controller allows it: %d connections closed, status %+v, condition %+v; want none and Waiting", n, s.severed, s.lastCondition())
		}
		s.renewOrderFor(50, 0, 2*time.Second)
		if n := s.closedCount(); n < 50 || n > 110 {
			t.Errorf("%d connections were closed in 2 s, want 50 to 110", n)
		}
		s.renewOrderFor(50, 0, 10*time.Second)
		if n := s.closedCount(); n != 200 || s.severed.Remaining != 300 || s.lastCondition().reason != v1alpha1.ReasonNoSurplus {
			t.Errorf("%d connections were closed with status %+v and condition %+v, want 200 and NoSurplus", n, s.severed, s.lastCondition())
		}
	})
}

// A client that was disconnected may reconnect to the same pod, or come from another one.
func TestNewConnectionsAreNotClosedAsSurplus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 100)
		s.setSurplusLimits(50, 80)
		s.deliverFailover()
		s.renewOrderFor(0, 0, time.Second)
		s.mu.Lock()
		for i := range 200 {
			s.addClient("10.0.0.1:1883", fmt.Sprintf("10.2.0.%d:50000", i))
		}
		s.mu.Unlock()
		s.renewOrderFor(1000, 0, 10*time.Second)
		s.mu.Lock()
		defer s.mu.Unlock()
		later := 0
		for _, c := range s.clients {
			if c.Remote.Port() == 50000 {
				later++
			}
		}
		if len(s.closeTimes) != 80 || later != 200 || s.conditions[len(s.conditions)-1].reason != v1alpha1.ReasonNoSurplus {
			t.Errorf("%d connections were closed, and %d of 200 later ones are left, condition %+v; want 80 and 200", len(s.closeTimes), later, s.conditions[len(s.conditions)-1])
		}
	})
}

// A restarted severer doesn't know which connections were there at the beginning.
func TestRestartedSevererClosesNoSurplus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeverFixture(t, 100)
		s.setSurplusLimits(50, 80)
		s.failover.Status.Severed = &v1alpha1.Severed{Node: "here", Port: 1883, Connections: 7, Remaining: 100}
		s.deliverFailover()
		s.renewOrderFor(1000, 0, 5*time.Second)
		if s.closedCount() != 0 || s.severed.Connections != 7 || s.severed.Remaining != 100 || s.lastCondition().reason != v1alpha1.ReasonNoSurplus {
			t.Errorf("%d connections were closed with status %+v and condition %+v, want none and NoSurplus", s.closedCount(), s.severed, s.lastCondition())
		}
	})
}
