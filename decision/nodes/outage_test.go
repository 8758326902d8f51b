package nodes_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	second = time.Second
	// settleTime is enough for the controller to warm up, and for a Failover to end.
	settleTime = 15 * second
)

var (
	automaticPolicy  = v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic}
	optOutLabels     = map[string]string{v1alpha1.FailoverLabel: "off"}
	pauseAnnotations = map[string]string{v1alpha1.PausedAnnotation: ""}
)

// newShopCluster has the app web on all nodes, in a cluster that works.
func newShopCluster(t *testing.T, mode v1alpha1.FailoverMode) *testCluster {
	w := newTestCluster(t, mode)
	w.deployApp("web", nodeNames...)
	w.runFor(settleTime)
	return w
}

func (w *testCluster) updateNodesPresence(change func(*v1alpha1.Presence)) {
	w.nodesPresence = w.nodesPresence.DeepCopy()
	w.nodesPresence.Generation++
	change(w.nodesPresence)
	w.apply(core.ObjectUpdate{Presence: w.nodesPresence})
}

func TestADeadNodeLosesItsEndpointsThenItsConnectionsAndGetsTheEndpointsBack(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.createPod("shop", "job", 0, failingNode) // no Service selects this pod, so its clients have nowhere else to go
	w.powerOff()
	w.runFor(5 * tickInterval)
	w.wantOutOfService("web/web-2")
	w.runFor(10500 * time.Millisecond) // in a real cluster, the failure is proven after 1.5 s at the earliest
	w.wantSwept()
	w.runFor(10 * tickInterval)
	w.wantSwept("web-2")
	w.runFor(5 * second)
	fo := w.wantStates("Moved", "removed 1 endpoint of 2 pods from Services, and closed 10 connections")
	if want := []v1alpha1.NodeSevered{{Node: "node-0", Connections: 7, Flows: 2}, {Node: "node-1", Connections: 3}}; !slices.Equal(fo.Status.Node.Severed, want) || fo.Status.Node.Sweep != nil {
		t.Errorf("The status is %+v, want no order and %+v", fo.Status.Node, want)
	}
	w.sweepOrders = nil
	w.runFor(time.Minute)
	w.wantSwept()
	w.wantOutOfService("web/web-2")
	w.powerOn()
	w.runFor(4 * second)
	w.wantOutOfService("web/web-2")
	w.runFor(2 * second)
	if w.wantOutOfService(); !failover.IsNodeBackInService(w.wantStates("Moved")) {
		t.Error("The Failover doesn't say that the node is back")
	}
	w.powerOff()
	w.runFor(settleTime)
	w.wantStates("Moved Moved")
}

func TestABlipClosesNothing(t *testing.T) {
	w := newTestCluster(t, v1alpha1.ModeAutomatic)
	w.createAppPresence("web", automaticPolicy)
	w.deployApp("web", nodeNames...)
	w.runFor(settleTime)
	w.powerOff()
	w.runFor(2700 * time.Millisecond) // an outage of 4.2 s, because a real failure is proven after 1.5 s at the earliest
	w.wantOutOfService("web/web-2")
	w.powerOn()
	w.runFor(7 * second)
	w.wantSwept()
	w.wantOutOfService()
	w.wantStates("Recovered", "closed 0 connections")
}

func TestTwoBlipsDoNotAddUp(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	for range 2 {
		w.powerOff()
		w.runFor(2500 * time.Millisecond)
		w.powerOn()
		w.runFor(2 * second)
	}
	w.runFor(settleTime)
	w.wantSwept()
	w.wantStates("Recovered")
}

func TestANodeThatFailsAgainIsSweptAgain(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.powerOff()
	w.runFor(settleTime)
	w.StartController() // a restart of the controller alone must not start another sweep
	w.runFor(settleTime)
	w.wantStates("Moved")
	w.wantSwept("web-2")
	w.powerOn()
	w.runFor(2 * second)
	w.powerOff()
	w.runFor(settleTime)
	w.wantStates("Moved Moved")
	w.wantSwept("web-2")
	w.powerOn()
	w.runFor(settleTime)
	w.wantOutOfService()
}

func TestMovedIsOnlySaidAfterASweep(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.powerOff()
	w.runFor(second)
	w.updateNodesPresence(func(p *v1alpha1.Presence) { p.Spec.Nodes.Failover.Mode = v1alpha1.ModeOff })
	w.runFor(settleTime)
	w.wantStates("Cancelled", "a mode or a label has changed")
	w.wantOutOfService()
	w.createAppPresence("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Sever: v1alpha1.SeverPolicy{Mode: v1alpha1.SeverOff}})
	w.runFor(settleTime)
	w.wantStates("Cancelled NotCounted", "are to stay open")
	w.wantOutOfService("web/web-2")
}

func TestAdviseMovesOnlyThePodsOfAutomaticPresences(t *testing.T) {
	w := newShopCluster(t, "")
	w.powerOff()
	w.runFor(settleTime)
	w.wantStates("Advised", "would move the clients of 1 pod.")
	w.wantOutOfService()
	w.wantSwept()
	w.powerOn()
	w.createAppPresence("chat", automaticPolicy)
	w.deployApp("chat", nodeNames...)
	w.runFor(settleTime)
	w.powerOff()
	w.runFor(settleTime)
	w.wantStates("Advised Moved", "The clients of 1 other pod stay")
	w.wantOutOfService("chat/chat-2")
	w.wantSwept("chat-2")

	w.updateNodesPresence(func(p *v1alpha1.Presence) { p.Spec.Nodes.Failover.Mode = v1alpha1.ModeAutomatic })
	w.runFor(settleTime)
	w.wantStates("Advised Moved Moved")
	w.wantOutOfService("chat/chat-2", "web/web-2")
	w.wantSwept("chat-2", "web-2")
}

func TestAnInstallationWithoutSeverersOnlyAdvises(t *testing.T) {
	w := newShopCluster(t, "")
	w.createPresence(systemNamespace, "server", v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}}, automaticPolicy)
	w.createPod(systemNamespace, "server", 2, failingNode)
	for _, node := range nodeNames {
		w.setSession(wire.KernelObserverName(node), false)
	}
	w.powerOff()
	w.runFor(settleTime)
	w.wantStates("Advised")
}

func TestWhichPodsAreMoved(t *testing.T) {
	for name, c := range map[string]struct {
		prepare                     func(*testCluster)
		wantOutOfService, wantSwept []string
	}{
		"a namespace opts out": {prepare: func(w *testCluster) {
			w.apply(core.ObjectUpdate{Namespace: stripped(&corev1.Namespace{Name: "shop", Labels: optOutLabels})})
		}},
		"a Service opts out": {prepare: func(w *testCluster) {
			w.createService("web", map[string]string{"app": "web"}, func(s *corev1.Service) { s.Labels = optOutLabels })
		}},
		"one of two Services opts out": {prepare: func(w *testCluster) {
			w.createService("admin", map[string]string{"app": "web"}, func(s *corev1.Service) { s.Labels = optOutLabels })
		}},
		"a label doesn't override a Presence": {wantOutOfService: []string{"web/web-2"}, wantSwept: []string{"web-2"}, prepare: func(w *testCluster) {
			w.apply(core.ObjectUpdate{Namespace: &corev1.Namespace{Name: "shop", Labels: optOutLabels}})
			w.createAppPresence("web", automaticPolicy)
		}},
		"a Presence needs none for the nodes": {wantOutOfService: []string{"web/web-2"}, wantSwept: []string{"web-2"}, prepare: func(w *testCluster) {
			w.apply(core.ObjectUpdate{Presence: w.nodesPresence, Deleted: true})
			w.createAppPresence("web", automaticPolicy)
		}},
		"a derived Presence that advises changes nothing": {wantOutOfService: []string{"web/web-2"}, wantSwept: []string{"web-2"}, prepare: func(w *testCluster) { w.deriveWebPresence() }},
		"a derived Presence that advises doesn't override a label": {prepare: func(w *testCluster) {
			w.createService("web", map[string]string{"app": "web"}, func(s *corev1.Service) { s.Labels = optOutLabels })
			w.deriveWebPresence()
		}},
		"a Presence is Off": {prepare: func(w *testCluster) { w.createAppPresence("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeOff}) }},
		"a Presence leaves connections open": {wantOutOfService: []string{"web/web-2"}, prepare: func(w *testCluster) {
			w.createAppPresence("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Sever: v1alpha1.SeverPolicy{Mode: v1alpha1.SeverOff}})
		}},
		"a Presence waits longer": {wantOutOfService: []string{"web/web-2"}, prepare: func(w *testCluster) {
			w.createAppPresence("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Sever: v1alpha1.SeverPolicy{After: &metav1.Duration{Duration: time.Minute}}})
		}},
		"the pod is paused": {prepare: func(w *testCluster) {
			w.createPod("shop", "web", 2, failingNode, func(p *corev1.Pod) { p.Annotations = pauseAnnotations })
		}},
		"the node is paused": {prepare: func(w *testCluster) {
			w.apply(core.ObjectUpdate{Node: &corev1.Node{Name: failingNode, Annotations: pauseAnnotations}})
		}},
		"a Service publishes pods that aren't ready": {wantOutOfService: []string{"web/web-2"}, wantSwept: []string{"web-2"}, prepare: func(w *testCluster) {
			w.createService("peers", map[string]string{"app": "web"}, func(s *corev1.Service) { s.Spec.PublishNotReadyAddresses = true })
		}},
		"another pod has the address": {wantOutOfService: []string{"web/web-2"}, prepare: func(w *testCluster) {
			w.createPod("shop", "new", 0, "node-0", func(p *corev1.Pod) { p.Status = w.pods["web-2"].Status })
		}},
		"a pod uses its node's network": {wantOutOfService: []string{"web/web-2"}, wantSwept: []string{"10.0.2.4:8080"}, prepare: func(w *testCluster) {
			w.createPod("shop", "web", 2, failingNode, func(p *corev1.Pod) { p.Spec.HostNetwork = true })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newShopCluster(t, v1alpha1.ModeAutomatic)
			c.prepare(w)
			w.runFor(settleTime)
			w.powerOff()
			w.runFor(settleTime)
			w.wantOutOfService(c.wantOutOfService...)
			w.wantSwept(c.wantSwept...)
		})
	}
}

func TestClientsOfAnOnlyPodKeepTheirConnectionsUntilAnotherTakesOver(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.deployApp("db", failingNode)
	w.createService("primary", map[string]string{"pod": "web-2"})
	w.createService("any-db", map[string]string{"app": "db"}, func(s *corev1.Service) { s.Spec.PublishNotReadyAddresses = true })
	w.createAppPresence("web", automaticPolicy)
	w.runFor(settleTime)
	w.powerOff()
	w.runFor(time.Minute)
	w.wantOutOfService("web/web-2")
	if except := w.sweepOrders[0].Except; !slices.Equal(except, []string{"10.96.0.2", "10.96.0.3", "10.96.0.4"}) {
		t.Errorf("The order spares %v, want the Services db, primary and any-db", except)
	}
	w.wantSwept("web-2")
	w.wantStates("Moving", "Connections to Service shop/any-db, Service shop/db, Service shop/primary stay open")
	if pods := w.failovers(false); len(pods) != 1 || failover.IsFinished(pods[0]) {
		t.Fatalf("The pod has the Failovers %+v, want one that waits for the clients of Service primary", pods)
	}
	w.createPod("shop", "db", 1, "node-0")
	w.createService("primary", map[string]string{"pod": "web-0"})
	w.runFor(settleTime)
	w.wantOutOfService("db/db-0", "web/web-2")
	if except := w.sweepOrders[0].Except; len(except) > 0 {
		t.Errorf("The order still spares %v", except)
	}
	w.wantSwept("db-0", "web-2")
	w.wantStates("Moved")
}

func TestClientsAreFreedAfterTheNodeAndItsPodsWereDeleted(t *testing.T) {
	w := newTestCluster(t, v1alpha1.ModeAutomatic)
	w.deployApp("db", failingNode)
	w.runFor(settleTime)
	w.powerOff()
	w.runFor(settleTime)
	w.apply(core.ObjectUpdate{Node: &corev1.Node{ObjectMeta: objectMeta("", failingNode)}, Deleted: true})
	w.runFor(settleTime)
	w.wantSwept()
	w.deletePod("db-0")
	w.runFor(settleTime)
	if w.wantSwept("10.0.2.1"); !failover.IsNodeBackInService(w.wantStates("Moved")) {
		t.Error("The Failover still waits for the node")
	}
}

func TestPodsOfOneNodeAreOneFailureAndTheirFailoversFollowIts(t *testing.T) {
	w := newTestCluster(t, v1alpha1.ModeAdvise)
	w.createAppPresence("web", automaticPolicy)
	w.deployApp("web", slices.Concat(nodeNames, nodeNames)...)
	w.runFor(settleTime)
	w.powerOff()
	w.runFor(settleTime)
	w.wantOutOfService("web/web-2", "web/web-5")
	node := w.wantStates("Moved")
	if frozen := meta.FindStatusCondition(w.statuses["web"].Conditions, v1alpha1.ConditionFrozen); frozen.Status != metav1.ConditionFalse || len(w.failovers(false)) != 2 {
		t.Fatalf("Frozen is %+v, and the pods have %d Failovers; want False and 2", frozen, len(w.failovers(false)))
	}
	for _, fo := range w.failovers(false) {
		if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); c.Reason != v1alpha1.ReasonMoved || !strings.Contains(c.Message, node.Name) {
			t.Errorf("Failover %s is %s: %s", fo.Name, c.Reason, c.Message)
		}
	}
}

func TestFailoverSaysWhichConnectionsItMayHaveMissed(t *testing.T) {
	for phrases, prepare := range map[string]func(*testCluster){
		"No severer has reported from node-1": func(w *testCluster) { delete(w.severerReports, "node-1") },
		"problem on node-1: no table": func(w *testCluster) {
			w.severerReports["node-1"] = wire.SweepReport{SweepFailureReason: v1alpha1.ReasonNoConntrack, Detail: "no table"}
		},
		"Some of the pods answer node-1": func(w *testCluster) { w.severerReports["node-1"] = wire.SweepReport{RespondingPodAddresses: 1} },
	} {
		t.Run(phrases, func(t *testing.T) {
			w := newShopCluster(t, v1alpha1.ModeAutomatic)
			prepare(w)
			w.powerOff()
			w.runFor(42 * second)
			w.wantStates("NotCounted", "closed 7 connections", phrases)
			w.wantOutOfService("web/web-2")
		})
	}
}

func TestNodesThatStillAnswerSomething(t *testing.T) {
	freeze := func(w *testCluster) { w.failNode(wire.NodeAgentDown, wire.ProbeHung) }
	for name, c := range map[string]struct {
		hasPresence bool
		fail        func(*testCluster)
		// outAfter and sweptAfter are when the endpoint is gone and the order is given. Zero: never.
		outAfter, sweptAfter time.Duration
		cause                string
	}{
		"cut off, and its kubelet works": {fail: func(w *testCluster) { w.powerOff(); w.kubeletRenews = true }, outAfter: second, sweptAfter: 11 * second, cause: "dead"},
		"frozen":                         {fail: freeze, outAfter: 15 * second, sweptAfter: 15 * second, cause: "frozen"},
		"frozen, with a watched pod":     {hasPresence: true, fail: freeze, outAfter: second, sweptAfter: 11 * second, cause: "frozen"},
		"only Rollcall's pods fail":      {fail: func(w *testCluster) { freeze(w); w.kubeletRenews = true }},
		"its severer still works":        {fail: func(w *testCluster) { freeze(w); w.setSession(wire.KernelObserverName(failingNode), true) }},
		"its severer has stopped long before": {fail: func(w *testCluster) {
			w.setSession(wire.KernelObserverName(failingNode), false)
			w.runFor(time.Minute)
			freeze(w)
		}},
		"a watched pod still answers": {hasPresence: true, fail: func(w *testCluster) { w.failNode(wire.NodeAgentDown, wire.ProbeOK) }},
		"its kubelet stops long after its agent": {fail: func(w *testCluster) {
			freeze(w)
			w.kubeletRenews = true
			w.runFor(time.Minute)
			w.kubeletRenews = false
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newShopCluster(t, v1alpha1.ModeAutomatic)
			if c.hasPresence {
				w.createAppPresence("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise})
				w.runFor(settleTime)
			}
			c.fail(w)
			if c.outAfter == 0 {
				w.runFor(time.Minute)
				w.wantStates("")
				return
			}
			w.runFor(c.outAfter)
			w.wantOutOfService("web/web-2")
			w.runFor(c.sweptAfter - c.outAfter)
			if len(w.sweepOrders) == 0 || w.sweepOrders[0].Frozen != (c.cause == "frozen") {
				t.Fatalf("The orders are %+v", w.sweepOrders)
			}
			w.runFor(time.Minute)
			w.wantOutOfService("web/web-2")
			if fo := w.wantStates("Moving", "runningRequestsAfter"); !strings.HasPrefix(fo.Spec.Evidence, "The node is "+c.cause) {
				t.Errorf("The evidence is: %s", fo.Spec.Evidence)
			}
			w.powerOn()
			w.runFor(7 * second)
			w.wantOutOfService()
		})
	}
}

func TestTooManyFailedNodesStopIt(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.apply(core.ObjectUpdate{Node: &corev1.Node{ObjectMeta: objectMeta("", "node-3")}})
	w.setSession("node-3", true)
	w.runFor(settleTime)
	w.setSession("node-3", false)
	for _, by := range nodeNames[:2] {
		w.reportNode("node-3", by, wire.Suspicion{State: wire.NodeDead})
	}
	w.powerOff()
	w.runFor(time.Minute)
	w.wantStates("")
	if got := meta.FindStatusCondition(w.statuses["nodes"].Conditions, v1alpha1.ConditionFrozen); got.Reason != v1alpha1.ReasonTooManyLost {
		t.Errorf("Frozen is %+v", got)
	}
}

func TestANewControllerGoesOn(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.powerOff()
	w.runFor(5 * second)
	w.StartController()
	for range 30 {
		w.runFor(second / 2)
		w.wantOutOfService("web/web-2")
	}
	w.wantStates("Moved", "closed 10 connections")
	w.powerOn()
	w.StartController()
	w.runFor(8 * second)
	w.wantOutOfService()
}

func TestAPauseCancelsIt(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.powerOff()
	w.runFor(second)
	w.updateNodesPresence(func(p *v1alpha1.Presence) { p.Annotations = pauseAnnotations })
	w.runFor(settleTime)
	w.wantStates("Cancelled", "kubectl presence resume nodes")
	w.wantOutOfService()
	w.wantSwept()
}

func TestAFailoverByHandDoesNothingToAWorkingNode(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	for _, namespace := range []string{systemNamespace, "shop"} {
		w.core.Apply(w.now, core.ObjectUpdate{Failover: w.API.Create(w.now, &v1alpha1.Failover{
			ObjectMeta: objectMeta(namespace, "mine"),
			Spec:       v1alpha1.FailoverSpec{Presence: "nodes", Server: failingNode, Scope: v1alpha1.ScopeNode, Reason: v1alpha1.FailoverDead},
		})})
		w.runFor(settleTime)
	}
	w.wantStates("Recovered Cancelled", "only in Rollcall's own namespace")
	w.wantOutOfService()
	w.wantSwept()
}

func TestStatusSaysBeforehandWhatWouldNotWork(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	want := func(mode, reason, phrases string) {
		t.Helper()
		w.runFor(5 * second)
		s := w.statuses["nodes"]
		if c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionKernelAsked); s.Mode != mode || s.Reason != reason || !strings.Contains(c.Message, phrases) {
			t.Errorf("MODE %s, REASON %q: %s\nwant %s, %q: %s", s.Mode, s.Reason, c.Message, mode, reason, phrases)
		}
	}
	want("Automatic", "", "every node")
	w.setSession(wire.KernelObserverName("node-1"), false)
	want("Automatic", v1alpha1.ReasonNoSeverer, "1 of 3 nodes, for example node-1")
	w.setSession(wire.KernelObserverName("node-1"), true)
	w.reportNode("node-1", wire.KernelObserverName("node-1"), wire.Suspicion{State: wire.NodeSweepReportOnly, Sweep: wire.SweepReport{SweepFailureReason: v1alpha1.ReasonNoConntrack, Detail: "load the module"}})
	want("Automatic", v1alpha1.ReasonNoConntrack, "node-1: load the module")
	w.updateNodesPresence(func(p *v1alpha1.Presence) { p.Spec.Nodes.Failover.Mode = "" })
	want("Advise", v1alpha1.ReasonModeAdvise, "node-1: load the module")
}
