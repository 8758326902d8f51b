package outage_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	second = time.Second
	// settle is enough for the controller to warm up, and for a Failover to end.
	settle = 15 * second
)

var (
	isAutomatic = v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic}
	optOut      = map[string]string{v1alpha1.FailoverLabel: "off"}
	pause       = map[string]string{v1alpha1.PausedAnnotation: ""}
)

// shop has the app web on all nodes, in a cluster that works.
func shop(t *testing.T, mode v1alpha1.FailoverMode) *world {
	w := newWorld(t, mode)
	w.deploy("web", nodeNames...)
	w.pass(settle)
	return w
}

func (w *world) changeNodes(change func(*v1alpha1.Presence)) {
	w.nodes = w.nodes.DeepCopy()
	w.nodes.Generation++
	change(w.nodes)
	w.take(core.ObjectUpdate{Presence: w.nodes})
}

func TestADeadNodeLosesItsEndpointsThenItsConnectionsAndGetsTheEndpointsBack(t *testing.T) {
	w := shop(t, v1alpha1.ModeAutomatic)
	w.pod("shop", "job", 0, victim) // no Service selects it
	w.powerOff()
	w.pass(5 * tick)
	w.wantOut("web/web-2")
	w.pass(2500 * time.Millisecond) // real proof comes 1.5 s after the failure, or later
	w.wantSwept()
	w.pass(10 * tick)
	w.wantSwept("job-0", "web-2")
	w.pass(5 * second)
	fo := w.wantStates("Moved", "removed 1 endpoint of 2 pods from Services, and closed 10 connections")
	if want := []v1alpha1.NodeSevered{{Node: "node-0", Connections: 7, Flows: 2}, {Node: "node-1", Connections: 3}}; !slices.Equal(fo.Status.Node.Severed, want) || fo.Status.Node.Sweep != nil {
		t.Errorf("The status is %+v, want no order and %+v", fo.Status.Node, want)
	}
	w.orders = nil
	w.pass(time.Minute)
	w.wantSwept()
	w.wantOut("web/web-2")
	w.powerOn()
	w.pass(4 * second)
	w.wantOut("web/web-2")
	w.pass(2 * second)
	if w.wantOut(); !failover.IsNodeBackInService(w.wantStates("Moved")) {
		t.Error("The Failover doesn't say that the node is back")
	}
	w.powerOff()
	w.pass(settle)
	w.wantStates("Moved Moved")
}

func TestABlipClosesNothing(t *testing.T) {
	w := newWorld(t, v1alpha1.ModeAutomatic)
	w.watch("web", isAutomatic)
	w.deploy("web", nodeNames...)
	w.pass(settle)
	w.powerOff()
	w.pass(2700 * time.Millisecond) // a blip of 4.2 s, because real proof comes 1.5 s after the failure, or later
	w.wantOut("web/web-2")
	w.powerOn()
	w.pass(7 * second)
	w.wantSwept()
	w.wantOut()
	w.wantStates("Recovered", "closed 0 connections")
}

func TestTwoBlipsDoNotAddUp(t *testing.T) {
	w := shop(t, v1alpha1.ModeAutomatic)
	for range 2 {
		w.powerOff()
		w.pass(2500 * time.Millisecond)
		w.powerOn()
		w.pass(2 * second)
	}
	w.pass(settle)
	w.wantSwept()
	w.wantStates("Recovered")
}

func TestANodeThatFailsAgainIsSweptAgain(t *testing.T) {
	w := shop(t, v1alpha1.ModeAutomatic)
	w.powerOff()
	w.pass(settle)
	w.restart() // a new controller alone is no reason
	w.pass(settle)
	w.wantStates("Moved")
	w.wantSwept("web-2")
	w.powerOn()
	w.pass(2 * second)
	w.powerOff()
	w.pass(settle)
	w.wantStates("Moved Moved")
	w.wantSwept("web-2")
	w.powerOn()
	w.pass(settle)
	w.wantOut()
}

func TestMovedIsOnlySaidAfterASweep(t *testing.T) {
	w := shop(t, v1alpha1.ModeAutomatic)
	w.powerOff()
	w.pass(second)
	w.changeNodes(func(p *v1alpha1.Presence) { p.Spec.Nodes.Failover.Mode = v1alpha1.ModeOff })
	w.pass(settle)
	w.wantStates("Cancelled", "a mode or a label has changed")
	w.wantOut()
	w.watch("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Sever: v1alpha1.SeverPolicy{Mode: v1alpha1.SeverOff}})
	w.pass(settle)
	w.wantStates("Cancelled NotCounted", "are to stay open")
	w.wantOut("web/web-2")
}

func TestAdviseMovesOnlyThePodsOfAutomaticPresences(t *testing.T) {
	w := shop(t, "")
	w.powerOff()
	w.pass(settle)
	w.wantStates("Advised", "would move the clients of 1 pod.")
	w.wantOut()
	w.wantSwept()
	w.powerOn()
	w.watch("chat", isAutomatic)
	w.deploy("chat", nodeNames...)
	w.pass(settle)
	w.powerOff()
	w.pass(settle)
	w.wantStates("Advised Moved", "The clients of 1 other pod stay")
	w.wantOut("chat/chat-2")
	w.wantSwept("chat-2")

	w.changeNodes(func(p *v1alpha1.Presence) { p.Spec.Nodes.Failover.Mode = v1alpha1.ModeAutomatic })
	w.pass(settle)
	w.wantStates("Advised Moved Moved")
	w.wantOut("chat/chat-2", "web/web-2")
	w.wantSwept("chat-2", "web-2")
}

func TestAnInstallationWithoutSeverersOnlyAdvises(t *testing.T) {
	w := shop(t, "")
	w.presence(system, "server", v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}}, isAutomatic)
	w.pod(system, "server", 2, victim)
	for _, node := range nodeNames {
		w.session(wire.KernelObserver(node), false)
	}
	w.powerOff()
	w.pass(settle)
	w.wantStates("Advised")
}

func TestWhichPodsAreMoved(t *testing.T) {
	for name, c := range map[string]struct {
		prepare    func(*world)
		out, swept []string
	}{
		"a namespace opts out": {prepare: func(w *world) {
			w.take(core.ObjectUpdate{Namespace: slim(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", Labels: optOut}})})
		}},
		"a Service opts out": {prepare: func(w *world) {
			w.service("web", map[string]string{"app": "web"}, func(s *corev1.Service) { s.Labels = optOut })
		}},
		"one of two Services opts out": {out: []string{"web/web-2"}, prepare: func(w *world) {
			w.service("admin", map[string]string{"app": "web"}, func(s *corev1.Service) { s.Labels = optOut })
		}},
		"a label doesn't override a Presence": {out: []string{"web/web-2"}, swept: []string{"web-2"}, prepare: func(w *world) {
			w.take(core.ObjectUpdate{Namespace: &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", Labels: optOut}}})
			w.watch("web", isAutomatic)
		}},
		"a Presence needs none for the nodes": {out: []string{"web/web-2"}, swept: []string{"web-2"}, prepare: func(w *world) {
			w.take(core.ObjectUpdate{Presence: w.nodes, Deleted: true})
			w.watch("web", isAutomatic)
		}},
		"a Presence is Off": {prepare: func(w *world) { w.watch("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeOff}) }},
		"a Presence leaves connections open": {out: []string{"web/web-2"}, prepare: func(w *world) {
			w.watch("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Sever: v1alpha1.SeverPolicy{Mode: v1alpha1.SeverOff}})
		}},
		"a Presence waits longer": {out: []string{"web/web-2"}, prepare: func(w *world) {
			w.watch("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Sever: v1alpha1.SeverPolicy{After: &metav1.Duration{Duration: time.Minute}}})
		}},
		"the pod is paused": {prepare: func(w *world) { w.pod("shop", "web", 2, victim, func(p *corev1.Pod) { p.Annotations = pause }) }},
		"the node is paused": {prepare: func(w *world) {
			w.take(core.ObjectUpdate{Node: &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: victim, Annotations: pause}}})
		}},
		"a Service publishes pods that aren't ready": {out: []string{"web/web-2"}, swept: []string{"web-2"}, prepare: func(w *world) {
			w.service("peers", map[string]string{"app": "web"}, func(s *corev1.Service) { s.Spec.PublishNotReadyAddresses = true })
		}},
		"another pod has the address": {out: []string{"web/web-2"}, prepare: func(w *world) {
			w.pod("shop", "new", 0, "node-0", func(p *corev1.Pod) { p.Status = w.pods["web-2"].Status })
		}},
		"a pod uses its node's network": {out: []string{"web/web-2"}, swept: []string{"10.0.2.4:8080"}, prepare: func(w *world) {
			w.pod("shop", "web", 2, victim, func(p *corev1.Pod) { p.Spec.HostNetwork = true })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := shop(t, v1alpha1.ModeAutomatic)
			c.prepare(w)
			w.pass(settle)
			w.powerOff()
			w.pass(settle)
			w.wantOut(c.out...)
			w.wantSwept(c.swept...)
		})
	}
}

func TestClientsOfAnOnlyPodKeepTheirConnectionsUntilAnotherTakesOver(t *testing.T) {
	w := shop(t, v1alpha1.ModeAutomatic)
	w.deploy("db", victim)
	w.service("primary", map[string]string{"pod": "web-2"})
	w.service("any-db", map[string]string{"app": "db"}, func(s *corev1.Service) { s.Spec.PublishNotReadyAddresses = true })
	w.watch("web", isAutomatic)
	w.pass(settle)
	w.powerOff()
	w.pass(time.Minute)
	w.wantOut("web/web-2")
	if except := w.orders[0].Except; !slices.Equal(except, []string{"10.96.0.2", "10.96.0.3", "10.96.0.4"}) {
		t.Errorf("The order spares %v, want the Services db, primary and any-db", except)
	}
	w.wantSwept("web-2")
	w.wantStates("Moving", "Connections to Service shop/any-db, Service shop/db, Service shop/primary stay open")
	if pods := w.failovers(false); len(pods) != 1 || failover.IsFinished(pods[0]) {
		t.Fatalf("The pod has the Failovers %+v, want one that waits for the clients of Service primary", pods)
	}
	w.pod("shop", "db", 1, "node-0")
	w.service("primary", map[string]string{"pod": "web-0"})
	w.pass(settle)
	w.wantOut("db/db-0", "web/web-2")
	if except := w.orders[0].Except; len(except) > 0 {
		t.Errorf("The order still spares %v", except)
	}
	w.wantSwept("db-0", "web-2")
	w.wantStates("Moved")
}

func TestClientsAreFreedAfterTheNodeAndItsPodsWereDeleted(t *testing.T) {
	w := newWorld(t, v1alpha1.ModeAutomatic)
	w.deploy("db", victim)
	w.pass(settle)
	w.powerOff()
	w.pass(settle)
	w.take(core.ObjectUpdate{Node: &corev1.Node{ObjectMeta: object("", victim)}, Deleted: true})
	w.pass(settle)
	w.wantSwept()
	w.deletePod("db-0")
	w.pass(settle)
	if w.wantSwept("10.0.2.1"); !failover.IsNodeBackInService(w.wantStates("Moved")) {
		t.Error("The Failover still waits for the node")
	}
}

func TestPodsOfOneNodeAreOneFailureAndTheirFailoversFollowIts(t *testing.T) {
	w := newWorld(t, v1alpha1.ModeAdvise)
	w.watch("web", isAutomatic)
	w.deploy("web", slices.Concat(nodeNames, nodeNames)...)
	w.pass(settle)
	w.powerOff()
	w.pass(settle)
	w.wantOut("web/web-2", "web/web-5")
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
	for says, prepare := range map[string]func(*world){
		"No severer has reported from node-1": func(w *world) { delete(w.severers, "node-1") },
		"problem on node-1: no table": func(w *world) {
			w.severers["node-1"] = wire.SweepReport{Problem: v1alpha1.ReasonNoConntrack, Detail: "no table"}
		},
		"Some of the pods answer node-1": func(w *world) { w.severers["node-1"] = wire.SweepReport{AnsweringAddresses: 1} },
	} {
		t.Run(says, func(t *testing.T) {
			w := shop(t, v1alpha1.ModeAutomatic)
			prepare(w)
			w.powerOff()
			w.pass(40 * second)
			w.wantStates("NotCounted", "closed 7 connections", says)
			w.wantOut("web/web-2")
		})
	}
}

func TestNodesThatStillAnswerSomething(t *testing.T) {
	freeze := func(w *world) { w.fail(wire.NodeAgentDown, wire.ProbeHung) }
	for name, c := range map[string]struct {
		watched bool
		fail    func(*world)
		// out and swept are when the endpoint is gone and the order is given. Zero: never.
		out, swept time.Duration
		cause      string
	}{
		"cut off, and its kubelet works": {fail: func(w *world) { w.powerOff(); w.renewing = true }, out: second, swept: 5 * second, cause: "dead"},
		"frozen":                         {fail: freeze, out: 15 * second, swept: 15 * second, cause: "frozen"},
		"frozen, with a watched pod":     {watched: true, fail: freeze, out: second, swept: 9 * second, cause: "frozen"},
		"only Rollcall's pods fail":      {fail: func(w *world) { freeze(w); w.renewing = true }},
		"its severer still works":        {fail: func(w *world) { freeze(w); w.session(wire.KernelObserver(victim), true) }},
		"its severer has stopped long before": {fail: func(w *world) {
			w.session(wire.KernelObserver(victim), false)
			w.pass(time.Minute)
			freeze(w)
		}},
		"a watched pod still answers": {watched: true, fail: func(w *world) { w.fail(wire.NodeAgentDown, wire.ProbeOK) }},
		"its kubelet stops long after its agent": {fail: func(w *world) {
			freeze(w)
			w.renewing = true
			w.pass(time.Minute)
			w.renewing = false
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := shop(t, v1alpha1.ModeAutomatic)
			if c.watched {
				w.watch("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise})
				w.pass(settle)
			}
			c.fail(w)
			if c.out == 0 {
				w.pass(time.Minute)
				w.wantStates("")
				return
			}
			w.pass(c.out)
			w.wantOut("web/web-2")
			w.pass(c.swept - c.out)
			if len(w.orders) == 0 || w.orders[0].Frozen != (c.cause == "frozen") {
				t.Fatalf("The orders are %+v", w.orders)
			}
			w.pass(time.Minute)
			w.wantOut("web/web-2")
			if fo := w.wantStates("Moved"); !strings.HasPrefix(fo.Spec.Evidence, "The node is "+c.cause) {
				t.Errorf("The evidence is: %s", fo.Spec.Evidence)
			}
			w.powerOn()
			w.pass(7 * second)
			w.wantOut()
		})
	}
}

func TestTooManyFailedNodesStopIt(t *testing.T) {
	w := shop(t, v1alpha1.ModeAutomatic)
	w.take(core.ObjectUpdate{Node: &corev1.Node{ObjectMeta: object("", "node-3")}})
	w.session("node-3", true)
	w.pass(settle)
	w.session("node-3", false)
	for _, by := range nodeNames[:2] {
		w.report("node-3", by, wire.Suspicion{State: wire.NodeDead})
	}
	w.powerOff()
	w.pass(time.Minute)
	w.wantStates("")
	if got := meta.FindStatusCondition(w.statuses["nodes"].Conditions, v1alpha1.ConditionFrozen); got.Reason != v1alpha1.ReasonTooManyLost {
		t.Errorf("Frozen is %+v", got)
	}
}

func TestANewControllerGoesOn(t *testing.T) {
	w := shop(t, v1alpha1.ModeAutomatic)
	w.powerOff()
	w.pass(5 * second)
	w.restart()
	for range 30 {
		w.pass(second / 2)
		w.wantOut("web/web-2")
	}
	w.wantStates("Moved", "closed 10 connections")
	w.powerOn()
	w.restart()
	w.pass(8 * second)
	w.wantOut()
}

func TestAPauseCancelsIt(t *testing.T) {
	w := shop(t, v1alpha1.ModeAutomatic)
	w.powerOff()
	w.pass(second)
	w.changeNodes(func(p *v1alpha1.Presence) { p.Annotations = pause })
	w.pass(settle)
	w.wantStates("Cancelled", "kubectl presence resume nodes")
	w.wantOut()
	w.wantSwept()
}

func TestAFailoverByHandDoesNothingToAWorkingNode(t *testing.T) {
	w := shop(t, v1alpha1.ModeAutomatic)
	for _, namespace := range []string{system, "shop"} {
		w.core.Apply(w.now, core.ObjectUpdate{Failover: w.api.Create(w.now, &v1alpha1.Failover{
			ObjectMeta: object(namespace, "mine"),
			Spec:       v1alpha1.FailoverSpec{Presence: "nodes", Server: victim, Scope: v1alpha1.ScopeNode, Reason: v1alpha1.FailoverDead},
		})})
		w.pass(settle)
	}
	w.wantStates("Recovered Cancelled", "only in Rollcall's own namespace")
	w.wantOut()
	w.wantSwept()
}

func TestStatusSaysBeforehandWhatWouldNotWork(t *testing.T) {
	w := shop(t, v1alpha1.ModeAutomatic)
	want := func(mode, reason, says string) {
		t.Helper()
		w.pass(5 * second)
		s := w.statuses["nodes"]
		if c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionKernelAsked); s.Mode != mode || s.Reason != reason || !strings.Contains(c.Message, says) {
			t.Errorf("MODE %s, REASON %q: %s\nwant %s, %q: %s", s.Mode, s.Reason, c.Message, mode, reason, says)
		}
	}
	want("Automatic", "", "every node")
	w.session(wire.KernelObserver("node-1"), false)
	want("Automatic", v1alpha1.ReasonNoSeverer, "1 of 3 nodes, for example node-1")
	w.session(wire.KernelObserver("node-1"), true)
	w.report("node-1", wire.KernelObserver("node-1"), wire.Suspicion{State: wire.NodeSweep, Sweep: wire.SweepReport{Problem: v1alpha1.ReasonNoConntrack, Detail: "load the module"}})
	want("Automatic", v1alpha1.ReasonNoConntrack, "node-1: load the module")
	w.changeNodes(func(p *v1alpha1.Presence) { p.Spec.Nodes.Failover.Mode = "" })
	want("Advise", v1alpha1.ReasonModeAdvise, "node-1: load the module")
}
