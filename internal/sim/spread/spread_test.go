package spread

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
)

func TestRollcallEvensConnectionsAndMovesNoClientTwice(t *testing.T) {
	for _, sc := range Scenarios {
		for seed := range uint64(2) {
			s := newSimService(sc.initialPods, clientCount, seed, newRollcallBalancer(50))
			out := sc.run(s, 6*time.Minute)
			for name, fo := range s.balancer.(*rollcallBalancer).failovers {
				if took := fo.Status.CompletedAt.Sub(fo.CreationTimestamp.Time); failover.ProcessingReason(fo) != v1alpha1.ReasonMoved || took > time.Minute {
					t.Errorf("%s, seed %d: Failover %s is %s after %v: %+v", sc.Name, seed, name, failover.ProcessingReason(fo), took, fo.Status.Conditions)
				}
			}
			if out.TimeToBalance < 0 || out.TimeToBalance > 5*time.Minute || out.MaxClosesPerClient != 1 {
				t.Errorf("%s, seed %d: %+v", sc.Name, seed, out)
			}
		}
	}
}

// A new leading controller knows only what is in etcd and in the Kubernetes API.
func TestNextLeaderContinuesRebalancing(t *testing.T) {
	s := newSimService(3, clientCount, 1, newRollcallBalancer(50))
	r := s.balancer.(*rollcallBalancer)
	Scenarios[0].run(s, 80*time.Second)
	if s.outcome.ClosedConnections == 0 || s.outcome.TimeToBalance >= 0 {
		t.Fatalf("it should be in the middle: %+v", s.outcome)
	}
	r.core = core.New(core.Config{Installation: installation}, r.clock())
	r.deliverInputs(core.ObjectUpdate{Presence: r.presence}, core.ObjectUpdate{Service: r.service})
	for _, p := range r.pods {
		r.deliverInputs(core.ObjectUpdate{Pod: p})
	}
	for _, fo := range r.failovers {
		r.deliverInputs(core.ObjectUpdate{Failover: fo})
	}
	r.loadInitialEtcdState()
	r.deliverInputs(core.DirectiveUpdate{Reset: true, Put: r.directives}, core.LeadershipChange{Term: 2})
	r.reportObservations()
	s.runUntil(s.now + 15*time.Minute)
	if s.outcome.TimeToBalance < 0 || s.outcome.MaxClosesPerClient != 1 || len(r.failovers) != 3 {
		t.Errorf("%+v, with %d Failovers", s.outcome, len(r.failovers))
	}
}

// A proxy with affinity is in front of the Service.
func TestRebalancingStopsIfClientsReturn(t *testing.T) {
	s := newSimService(3, clientCount, 1, newRollcallBalancer(50))
	s.hasSessionAffinity = true
	out := Scenarios[0].run(s, 6*time.Minute)
	for _, c := range s.balancer.(*rollcallBalancer).presence.Status.Conditions {
		if c.Type == v1alpha1.ConditionBalanced && c.Reason != v1alpha1.ReasonClientsReturn {
			t.Errorf("got %s: %s", c.Reason, c.Message)
		}
	}
	if out.ClosedConnections == 0 || out.ClosedConnections > clientCount/3 {
		t.Errorf("%+v", out)
	}
}
