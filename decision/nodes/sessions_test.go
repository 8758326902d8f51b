package nodes_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// bindings bind clients to the pods of the app web.
var bindings = map[string]func(*testCluster){
	"pinned callers": func(w *testCluster) {
		w.createAppPresence("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic})
		key := record.ObservationKey{Pod: "shop/web-2", Observer: wire.KernelObserverName(failingNode)}
		w.apply(core.ObservationUpdate{Put: map[record.ObservationKey]record.Observation{key: {
			Observation: wire.Observation{Result: wire.ProbeOK, Incarnation: "web-2", HasPinnedCallers: true}, Node: failingNode, ObserverBootTime: 1,
		}}})
	},
	"affinity": func(w *testCluster) {
		w.createAppPresence("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic})
		w.setAffinity()
	},
	"affinity without a Presence": (*testCluster).setAffinity,
}

func (w *testCluster) setAffinity() {
	s := w.services["web"].DeepCopy()
	s.Spec.SessionAffinity = corev1.ServiceAffinityClientIP
	w.apply(core.ObjectUpdate{Service: stripped(s)})
}

// newClusterWithSessions also has the app api, whose clients aren't bound.
func newClusterWithSessions(t *testing.T, bind func(*testCluster)) *testCluster {
	w := newTestCluster(t, v1alpha1.ModeAutomatic)
	w.deployApp("web", nodeNames...)
	w.deployApp("api", nodeNames...)
	bind(w)
	w.runFor(settleTime)
	return w
}

// wantHeldFor runs the cluster, and checks all the time that web-2 keeps its Service and its connections.
func (w *testCluster) wantHeldFor(d time.Duration) {
	w.t.Helper()
	hasWeb := func(o v1alpha1.SweepOrder) bool { return slices.Contains(o.Addresses, w.pods["web-2"].Status.PodIP) }
	for start := w.now; w.now.Sub(start) < d; {
		w.runFor(tickInterval)
		if len(w.annotatedPods["web"]) > 0 || slices.ContainsFunc(w.sweepOrders, hasWeb) {
			w.t.Fatalf("After %v, the pods %q have left, and the orders are %+v", w.now.Sub(start), w.annotatedPods["web"], w.sweepOrders)
		}
	}
}

func TestAPodKeepsItsSessionsWhileItsNodeMayRun(t *testing.T) {
	for binding, bind := range bindings {
		for fault, c := range map[string]struct {
			fail func(*testCluster)
			held time.Duration
		}{
			"dead":    {(*testCluster).powerOff, 10 * second},
			"cut off": {func(w *testCluster) { w.powerOff(); w.kubeletRenews = true }, 28 * second},
			"frozen":  {func(w *testCluster) { w.failNode(wire.NodeAgentDown, wire.ProbeHung) }, 28 * second},
		} {
			t.Run(binding+", "+fault, func(t *testing.T) {
				w := newClusterWithSessions(t, bind)
				c.fail(w)
				w.wantHeldFor(c.held)
				w.wantOutOfService("api/api-2")
				w.wantStates("Moving", "session affinity")
				w.runFor(4 * second)
				w.wantOutOfService("api/api-2", "web/web-2")
				w.wantSwept("api-2", "web-2")
			})
		}
	}
}

func TestAStallOfTheMachineEndsNoSessions(t *testing.T) {
	for binding, bind := range bindings {
		t.Run(binding, func(t *testing.T) {
			w := newClusterWithSessions(t, bind)
			w.powerOff()
			w.wantHeldFor(9 * second)
			w.powerOn()
			w.wantHeldFor(time.Minute)
			w.wantStates("Recovered")
		})
	}
}

func TestPinnedCallersCountAfterTheirReportHasExpired(t *testing.T) {
	w := newClusterWithSessions(t, bindings["pinned callers"])
	w.apply(core.ObservationUpdate{Deleted: []record.ObservationKey{{Pod: "shop/web-2", Observer: wire.KernelObserverName(failingNode)}}})
	w.runFor(second)
	w.powerOff()
	w.wantHeldFor(10 * second)
}

func TestAPodThatHasLostItsSessionsStaysOut(t *testing.T) {
	w := newClusterWithSessions(t, (*testCluster).setAffinity)
	w.powerOff()
	w.runFor(14 * second)
	w.kubeletRenews = true // the node turns out to be only cut off
	w.runFor(10 * second)
	w.wantOutOfService("api/api-2", "web/web-2")
}
