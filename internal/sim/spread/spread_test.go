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
			s := newService(sc.pods, clients, seed, newRollcall(50))
			out := sc.play(s, 6*time.Minute)
			for name, fo := range s.by.(*rollcall).failovers {
				if took := fo.Status.CompletedAt.Sub(fo.CreationTimestamp.Time); failover.StateReason(fo) != v1alpha1.ReasonMoved || took > time.Minute {
					t.Errorf("%s, seed %d: Failover %s is %s after %v: %+v", sc.Name, seed, name, failover.StateReason(fo), took, fo.Status.Conditions)
				}
			}
			if out.Even < 0 || out.Even > 5*time.Minute || out.Most != 1 {
				t.Errorf("%s, seed %d: %+v", sc.Name, seed, out)
			}
		}
	}
}

// The next leader only knows what is in etcd and in the Kubernetes API.
func TestNextLeaderContinuesRebalancing(t *testing.T) {
	s := newService(3, clients, 1, newRollcall(50))
	r := s.by.(*rollcall)
	Scenarios[0].play(s, 80*time.Second)
	if s.out.Closed == 0 || s.out.Even >= 0 {
		t.Fatalf("it should be in the middle: %+v", s.out)
	}
	r.core = core.New(core.Config{Installation: ours}, r.clock())
	r.take(core.ObjectUpdate{Presence: r.presence}, core.ObjectUpdate{Service: r.service})
	for _, p := range r.pods {
		r.take(core.ObjectUpdate{Pod: p})
	}
	for _, fo := range r.failovers {
		r.take(core.ObjectUpdate{Failover: fo})
	}
	r.fill()
	r.take(core.DirectiveUpdate{Reset: true, Put: r.directives}, core.LeadershipChange{Term: 2})
	r.observe()
	s.run(s.now + 15*time.Minute)
	if s.out.Even < 0 || s.out.Most != 1 || len(r.failovers) != 3 {
		t.Errorf("%+v, with %d Failovers", s.out, len(r.failovers))
	}
}

// A proxy with affinity is in front of the Service.
func TestRebalancingStopsIfClientsReturn(t *testing.T) {
	s := newService(3, clients, 1, newRollcall(50))
	s.sticky = true
	out := Scenarios[0].play(s, 6*time.Minute)
	for _, c := range s.by.(*rollcall).presence.Status.Conditions {
		if c.Type == v1alpha1.ConditionBalanced && c.Reason != v1alpha1.ReasonClientsReturn {
			t.Errorf("got %s: %s", c.Reason, c.Message)
		}
	}
	if out.Closed == 0 || out.Closed > clients/3 {
		t.Errorf("%+v", out)
	}
}
