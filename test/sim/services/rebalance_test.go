package services

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

// withRollcall starts a world. The test fails if Rollcall asks for something that the simulator lacks.
func withRollcall(t *testing.T, w World) *simulation {
	t.Helper()
	s := newSimulation(w, nil)
	if err := s.installRollcall(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if s.rollcall.err != nil {
			t.Error(s.rollcall.err)
		}
	})
	return s
}

func withManyClients(t *testing.T, change PodChange, seed uint64) *simulation {
	t.Helper()
	return withRollcall(t, rebalanceWorld(seed, change.initialPods, Clients{Kind: Channel, Count: manyClients}))
}

func (s *simulation) balancedReason() string {
	return meta.FindStatusCondition(s.rollcall.api.presence.Status.Conditions, v1alpha1.ConditionBalanced).Reason
}

func TestRollcallEvensConnectionsAndMovesNoClientTwice(t *testing.T) {
	t.Parallel()
	for _, change := range PodChanges() {
		for seed := range testsize.Choose[uint64](1, 2) {
			s := withManyClients(t, change, seed)
			b := change.run(s, 6*time.Minute)
			for _, fo := range s.rollcall.api.failovers() {
				if failover.ProcessingReason(fo) != v1alpha1.ReasonMoved || fo.Status.CompletedAt.Sub(fo.CreationTimestamp.Time) > time.Minute {
					t.Errorf("%s, seed %d: Failover %s hasn't moved its clients within a minute: %+v", change.Name, seed, fo.Name, fo.Status)
				}
			}
			if b.EvenAfter > 5*time.Minute || b.MostPerClient != 1 {
				t.Errorf("%s, seed %d: %+v", change.Name, seed, b)
			}
		}
	}
}

// A new leading controller knows only what is in etcd and in the Kubernetes API.
func TestNextLeaderContinuesRebalancing(t *testing.T) {
	t.Parallel()
	change := PodChanges()[0]
	s := withManyClients(t, change, 1)
	b := change.run(s, 0)
	for b.Closed < manyClients/10 && s.now < 10*time.Minute {
		b = s.watchBalance(time.Second)
	}
	if b.Closed == 0 || b.EvenAfter != Forever {
		t.Fatalf("it should be in the middle: %+v", b)
	}
	s.rollcall.controller.becomeLeader()
	if b = s.watchBalance(15 * time.Minute); b.EvenAfter == Forever || b.MostPerClient != 1 || s.rollcall.api.failoversCreated != 3 {
		t.Errorf("%+v, with %d Failovers", b, s.rollcall.api.failoversCreated)
	}
}

// A proxy with affinity is in front of the Service.
func TestRebalancingStopsIfClientsReturn(t *testing.T) {
	t.Parallel()
	change := PodChanges()[0]
	s := withManyClients(t, change, 1)
	s.service.hasAffinity = true
	if b := change.run(s, 6*time.Minute); b.Closed == 0 || b.Closed > manyClients/3 || s.balancedReason() != v1alpha1.ReasonClientsReturn {
		t.Errorf("%+v, with the reason %s", b, s.balancedReason())
	}
}
