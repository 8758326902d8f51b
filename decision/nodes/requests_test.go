package nodes_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// closedKinds says which connections the latest order closes.
func (w *testCluster) closedKinds() string {
	if len(w.sweepOrders) == 0 {
		return "none"
	}
	switch order := w.sweepOrders[len(w.sweepOrders)-1]; {
	case len(order.SparesWaiting) > 0:
		return "idle"
	case len(order.SparesDelivered) > 0:
		return "undelivered"
	}
	return "all"
}

func TestRequestsToAFailedNodeGetAResetOnlyIfItMayBeDead(t *testing.T) {
	cutOff := func(w *testCluster) { w.powerOff(); w.kubeletRenews = true }
	freeze := func(w *testCluster) { w.failNode(wire.NodeAgentDown, wire.ProbeHung) }
	checkTimes := [4]time.Duration{9 * second, 14 * second, 35 * second, 5 * time.Minute}
	for name, c := range map[string]struct {
		fail       func(*testCluster)
		sever      v1alpha1.SeverPolicy
		severAfter *metav1.Duration
		want       [4]string
	}{
		"it is dead":    {fail: (*testCluster).powerOff, want: [4]string{"idle", "all", "all", "all"}},
		"it is cut off": {fail: cutOff, want: [4]string{"idle", "idle", "undelivered", "undelivered"}},
		"it is frozen":  {fail: freeze, want: [4]string{"idle", "idle", "undelivered", "undelivered"}},
		"it is cut off, and the pod has a short deadline": {
			fail: cutOff, sever: v1alpha1.SeverPolicy{After: &metav1.Duration{Duration: 4 * second}},
			want: [4]string{"undelivered", "undelivered", "undelivered", "undelivered"},
		},
		"it is cut off, and the pod has runningRequestsAfter": {
			fail: cutOff, sever: v1alpha1.SeverPolicy{RunningRequestsAfter: &metav1.Duration{Duration: time.Minute}},
			want: [4]string{"idle", "idle", "undelivered", "all"},
		},
		"it is cut off, and the nodes have severAfter": {
			fail: cutOff, severAfter: &metav1.Duration{Duration: 4 * second}, want: [4]string{"all", "all", "all", "all"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newTestCluster(t, v1alpha1.ModeAutomatic)
			w.updateNodesPresence(func(p *v1alpha1.Presence) { p.Spec.Nodes.Failover.SeverAfter = c.severAfter })
			w.createAppPresence("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Sever: c.sever})
			w.deployApp("web", nodeNames...)
			w.runFor(settleTime)
			c.fail(w)
			var got [4]string
			began := w.now
			for i, at := range checkTimes {
				w.runFor(began.Add(at).Sub(w.now))
				got[i] = w.closedKinds()
			}
			if got != c.want {
				t.Errorf("After %v, the orders close %q, want %q", checkTimes, got, c.want)
			}
		})
	}
}

func TestAPodWithAnIdentityKeepsItsDirectCallersUnlessItsNodeIsDead(t *testing.T) {
	cutOff := func(w *testCluster) { w.powerOff(); w.kubeletRenews = true }
	freeze := func(w *testCluster) { w.failNode(wire.NodeAgentDown, wire.ProbeHung) }
	checkTimes := [3]time.Duration{9 * second, 14 * second, 5 * time.Minute}
	for name, c := range map[string]struct {
		fail              func(*testCluster)
		owner             string
		isInterchangeable bool
		want              [3]bool
	}{
		"the node is dead":             {fail: (*testCluster).powerOff, owner: "StatefulSet", want: [3]bool{true, false, false}},
		"the node is cut off":          {fail: cutOff, owner: "StatefulSet", want: [3]bool{true, true, true}},
		"the node is frozen":           {fail: freeze, owner: "StatefulSet", want: [3]bool{true, true, true}},
		"the pod is of a Deployment":   {fail: cutOff, owner: "ReplicaSet"},
		"the pods are interchangeable": {fail: cutOff, owner: "StatefulSet", isInterchangeable: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newTestCluster(t, v1alpha1.ModeAutomatic)
			presence := newPresence("shop", "web", v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic})
			presence.Spec.Servers.Interchangeable = c.isInterchangeable
			w.apply(core.ObjectUpdate{Presence: presence})
			for i, node := range nodeNames {
				w.createPod("shop", "web", i, node, func(p *corev1.Pod) {
					p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: c.owner, Name: "web", Controller: new(true)}}
				})
				w.setProbeResults(node, wire.ProbeOK)
			}
			w.createService("web", map[string]string{"app": "web"})
			w.runFor(settleTime)
			c.fail(w)
			var got [3]bool
			began := w.now
			for i, at := range checkTimes {
				w.runFor(began.Add(at).Sub(w.now))
				got[i] = len(w.sweepOrders[len(w.sweepOrders)-1].SparesDirect) > 0
			}
			if got != c.want {
				t.Errorf("After %v, the orders spare direct callers: %v, want %v", checkTimes, got, c.want)
			}
		})
	}
}
