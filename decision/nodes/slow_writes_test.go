package nodes_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// runHolding lets time pass, and returns the effects of type E instead of carrying them out.
func runHolding[E effect.Effect](w *testCluster, d time.Duration) (held []effect.Effect) {
	return runHoldingIf(w, d, func(E) bool { return true })
}

func runHoldingIf[E effect.Effect](w *testCluster, d time.Duration, isHeld func(E) bool) (held []effect.Effect) {
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(tickInterval) {
		w.pollLease()
		for _, e := range w.core.Decide(w.now, 0).EffectsToStart {
			if typed, ok := e.(E); ok && isHeld(typed) {
				held = append(held, e)
			} else {
				w.Execute(e)
			}
		}
	}
	return held
}

func TestPodsLeaveAgainBeforeTheirReturnIsWritten(t *testing.T) {
	annotate := func(annotations map[string]string) func(*testCluster) {
		return func(w *testCluster) {
			w.updateNodesPresence(func(p *v1alpha1.Presence) { p.Annotations = annotations })
		}
	}
	for name, tt := range map[string]struct{ end, repeat func(*testCluster) }{
		"the node fails again": {(*testCluster).powerOn, (*testCluster).powerOff},
		"the user resumes":     {annotate(pauseAnnotations), annotate(nil)},
	} {
		t.Run(name, func(t *testing.T) {
			w := newShopCluster(t, v1alpha1.ModeAutomatic)
			w.deployApp("db", failingNode) // its clients can't move, so the Failover stays open
			w.powerOff()
			w.runFor(settleTime)
			w.wantStates("Moving")
			tt.end(w)
			runHolding[effect.WriteFailoverStatus](w, settleTime)
			w.wantOutOfService()
			tt.repeat(w)
			runHolding[effect.WriteFailoverStatus](w, settleTime)
			w.wantOutOfService("web/web-2")
			if got := len(w.failovers(true)); got != 2 {
				t.Errorf("the node has %d Failovers, want 2", got)
			}
		})
	}
}

func TestANodeThatIsDeletedBeforeItsFailoverExistsIsSwept(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.powerOff()
	held := runHolding[effect.CreateFailover](w, 5*second)
	w.apply(core.ObjectUpdate{Node: &corev1.Node{ObjectMeta: objectMeta("", failingNode)}, Deleted: true})
	w.Execute(append(held, runHolding[effect.CreateFailover](w, time.Minute)...)...)
	w.runFor(settleTime)
	w.wantSwept("web-2")
	w.wantStates("Moved")
	if outages := w.core.Decide(w.now, 0).JudgeResult.OutagesByNode; len(outages) > 0 {
		t.Errorf("the outages %v outlast the Failover", outages)
	}
}

func TestAFailoverThatStillWaitsForItsCreationKeepsNoRecoveredPodOut(t *testing.T) {
	isOfPod := func(e effect.CreateFailover) bool { return !e.Failover.OfNode() }
	for downFor := 10 * second; downFor < 20*second; downFor += 2 * second {
		w := newShopCluster(t, v1alpha1.ModeAutomatic)
		w.createAppPresence("web", automaticPolicy)
		w.runFor(settleTime)
		w.powerOff()
		if len(runHoldingIf(w, downFor, isOfPod)) == 0 {
			t.Fatal("the pod gets no Failover")
		}
		w.wantOutOfService("web/web-2")
		w.powerOn()
		runHoldingIf(w, verdict.NodeRecoveryPeriod+second, isOfPod)
		w.wantOutOfService()
	}
}
