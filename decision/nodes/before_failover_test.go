package nodes_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// lostZone is a cluster of six nodes with a pod each. Its API server creates no Failover.
type lostZone struct {
	*testCluster
	lost        []string
	sliceWrites int
}

func newLostZone(t *testing.T, mode v1alpha1.FailoverMode, lost ...string) *lostZone {
	z := &lostZone{testCluster: newTestCluster(t, mode), lost: lost}
	z.observers = nil
	for i := range 6 {
		z.observers = append(z.observers, fmt.Sprint("node-", i))
		z.apply(core.ObjectUpdate{Node: &corev1.Node{ObjectMeta: objectMeta("", z.observers[i])}})
		z.setSession(z.observers[i], true)
	}
	z.deployApp("web", z.observers...)
	z.runFor(settleTime)
	fake.On(z.Driver, func(_ effect.CreateFailover, r *effect.Result) {
		delete(z.API.Failovers, r.Failover.UID)
		r.Failover, r.Error = nil, "too many requests"
	})
	z.Intercept = func(e effect.Effect) bool {
		if _, isSliceWrite := e.(effect.SetOutOfService); isSliceWrite {
			z.sliceWrites++
		}
		return false
	}
	z.setLostNodes(false, wire.NodeDead)
	z.runWithLeases(15)
	return z
}

func (z *lostZone) setLostNodes(online bool, state wire.NodeState) {
	for _, node := range z.lost {
		z.setNodeState(node, online, state)
	}
}

// restartController gives the next controller all reports at once, as etcd does. If they came one by one, it would take
// the agents for new ones, and ignore them for a while.
func (z *lostZone) restartController() {
	stored := core.SuspicionUpdate{Reset: true, Put: map[record.SuspicionKey]record.Suspicion{}}
	z.Inputs = slices.DeleteFunc(z.Inputs, func(in core.Input) bool {
		u, isReport := in.(core.SuspicionUpdate)
		maps.Copy(stored.Put, u.Put)
		return isReport
	})
	z.Inputs = slices.Insert(z.Inputs, 0, core.Input(stored))
	z.StartController()
}

func (z *lostZone) runWithLeases(seconds int) {
	for range seconds {
		for _, node := range z.lost {
			z.apply(core.LeaseUpdate{Node: node, ReadStartedAt: z.now})
		}
		z.runFor(second)
	}
}

func TestThePodsOfSeveralNodesLeaveWithOneWriteBeforeTheirFailoversExist(t *testing.T) {
	for _, tt := range []struct {
		name   string
		then   func(*lostZone)
		areOut bool
	}{
		{"they stay out while the Failovers are refused", func(*lostZone) {}, true},
		{"they stay out while failover is stopped", func(z *lostZone) { z.runFor(30 * second) }, true},
		{"a new controller keeps them out", (*lostZone).restartController, true},
		{"they return with their nodes", func(z *lostZone) { z.setLostNodes(true, wire.NodeAlive) }, false},
		{"they return if the nodes came back while no controller ran", func(z *lostZone) { z.setLostNodes(true, wire.NodeAlive); z.restartController() }, false},
		{"they return if the mode changes", func(z *lostZone) {
			z.updateNodesPresence(func(p *v1alpha1.Presence) { p.Spec.Nodes.Failover.Mode = v1alpha1.ModeAdvise })
		}, false},
		{"they return if the Presence is paused", func(z *lostZone) {
			z.updateNodesPresence(func(p *v1alpha1.Presence) { p.Annotations = map[string]string{v1alpha1.PausedAnnotation: ""} })
		}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			z := newLostZone(t, v1alpha1.ModeAutomatic, "node-4", "node-5")
			z.wantOutOfService("web/web-4", "web/web-5")
			tt.then(z)
			z.runWithLeases(30)
			wantOut, wantWrites := []string{"web/web-4", "web/web-5"}, 1
			if !tt.areOut {
				wantOut, wantWrites = nil, 2
			}
			z.wantOutOfService(wantOut...)
			if leaving := z.core.Decide(z.now, 0).PodsLeavingWithNode; len(leaving) != len(wantOut) {
				t.Errorf("the decision says that %v leave with their nodes, want %q", leaving, wantOut)
			}
			if z.sliceWrites != wantWrites {
				t.Errorf("the slice was written %d times, want %d", z.sliceWrites, wantWrites)
			}
		})
	}
}

func TestThePodsOfOneNodeWaitForItsFailover(t *testing.T) {
	newLostZone(t, v1alpha1.ModeAutomatic, "node-5").wantOutOfService()
}

func TestAdviceTakesNoPodOfSeveralNodesOut(t *testing.T) {
	newLostZone(t, v1alpha1.ModeAdvise, "node-4", "node-5").wantOutOfService()
}

func TestASlowCreationLeadsToOneFailover(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.powerOff()
	var slow []effect.Effect
	for end := w.now.Add(effect.ExecutionTimeout + 2*second); w.now.Before(end); w.now = w.now.Add(tickInterval) {
		for _, e := range w.core.Decide(w.now, 0).EffectsToStart {
			if _, isCreation := e.(effect.CreateFailover); isCreation {
				slow = append(slow, e)
			} else {
				w.Execute(e)
			}
		}
	}
	w.Execute(slow...)
	w.runFor(second)
	if got := len(w.failovers(true)); got != 1 {
		t.Errorf("the node has %d Failovers, want 1", got)
	}
}

func TestANodeThatHasLongBeenDeadMakesNoFailureOneOfSeveral(t *testing.T) {
	z := newLostZone(t, v1alpha1.ModeAutomatic, "node-4")
	z.now = z.now.Add(verdict.FailureTTL)
	z.runWithLeases(15)
	z.lost = append(z.lost, "node-5")
	z.setLostNodes(false, wire.NodeDead)
	z.runWithLeases(15)
	if slices.Contains(z.annotatedPods["web"], "web-5") {
		t.Error("web-5 has left before its node's Failover exists, as if several nodes had failed")
	}
}
