package nodes_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func (w *testCluster) putNode(name string, change func(*corev1.Node)) {
	n := &corev1.Node{ObjectMeta: objectMeta("", name)}
	change(n)
	w.apply(core.ObjectUpdate{Node: stripped(n)})
}

func withTaint(key string) func(*corev1.Node) {
	return func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: key, Effect: corev1.TaintEffectNoSchedule}} }
}

// addAndSwitchOff adds the node node-3, lets prepare change it, and then switches it off.
func (w *testCluster) addAndSwitchOff(prepare func()) {
	w.putNode("node-3", func(*corev1.Node) {})
	w.setSession("node-3", true)
	w.runFor(settleTime)
	prepare()
	w.setSession("node-3", false)
	for _, by := range nodeNames {
		w.reportNode("node-3", by, wire.Suspicion{State: wire.NodeDead})
	}
	w.runFor(settleTime)
}

func TestOnlyUnplannedLossesOfNodesStopFailover(t *testing.T) {
	for name, c := range map[string]struct {
		mark      func(*corev1.Node)
		hasPod    bool
		isPlanned bool
	}{
		"the cluster autoscaler removes it": {mark: withTaint("ToBeDeletedByClusterAutoscaler"), isPlanned: true},
		"Karpenter removes it":              {mark: withTaint("karpenter.sh/disrupted"), isPlanned: true},
		"its Node is being deleted":         {mark: func(n *corev1.Node) { n.DeletionTimestamp = new(metav1.Unix(1, 0)) }, isPlanned: true},
		"it was drained":                    {mark: withTaint(corev1.TaintNodeUnschedulable), isPlanned: true},
		"it is only cordoned":               {mark: withTaint(corev1.TaintNodeUnschedulable), hasPod: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newShopCluster(t, v1alpha1.ModeAutomatic)
			w.addAndSwitchOff(func() {
				w.createPod("shop", "logs", 0, "node-3", ownByDaemonSet)
				if c.hasPod {
					w.createPod("shop", "job", 0, "node-3")
				}
				w.putNode("node-3", c.mark)
			})
			if c.isPlanned {
				w.wantStates("")
				w.wantStatus("nodes", metav1.ConditionTrue, "", "")
			}
			w.powerOff()
			w.runFor(settleTime)
			if isStopped := meta.IsStatusConditionTrue(w.statuses["nodes"].Conditions, v1alpha1.ConditionFrozen); isStopped == c.isPlanned {
				t.Fatalf("After a second node has gone, Frozen is %t", isStopped)
			}
			if c.isPlanned {
				w.wantStates("Moved")
				w.wantOutOfService("web/web-2")
			}
		})
	}
}

func TestPodsThatAreLeftOnARemovedNodeAreSwept(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.putNode(failingNode, withTaint("karpenter.sh/disrupted"))
	w.powerOff()
	w.runFor(settleTime)
	w.wantStates("Moved")
	w.wantOutOfService("web/web-2")
	w.wantSwept("web-2")
}

func TestASweepWaitsOnlyForNodesWithASeverer(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	for _, node := range nodeNames {
		w.createDaemon(pods.SevererComponent, node)
	}
	w.putNode("windows", func(n *corev1.Node) { n.Labels = map[string]string{corev1.LabelOSStable: "windows"} })
	w.runFor(settleTime)
	w.wantStatus("nodes", metav1.ConditionTrue, "", "")
	w.putNode("outside-the-node-selector", func(*corev1.Node) {})
	w.powerOff()
	w.runFor(settleTime)
	w.wantStates("Moved")
}

func TestTheOrderNamesTheServicesThatReroute(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.deployApp("db", failingNode)
	w.powerOff()
	w.runFor(settleTime)
	if order := w.sweepOrders[0]; !slices.Equal(order.Services, []string{"10.96.0.1"}) || !slices.Equal(order.Except, []string{"10.96.0.2"}) {
		t.Errorf("The order is %+v, want web in Services and db in Except", order)
	}
}

func TestAFailedNodeLeavesPodsTheirDNSNames(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	for i, node := range nodeNames {
		w.createPod("shop", "db", i, node, func(p *corev1.Pod) { p.Spec.Hostname, p.Spec.Subdomain = p.Name, "db" })
	}
	w.createService("db", map[string]string{"app": "db"}, func(s *corev1.Service) { s.Spec.ClusterIP = corev1.ClusterIPNone })
	w.powerOff()
	w.runFor(settleTime)
	w.wantOutOfService("web/web-2")
	w.wantSwept("db-2", "web-2")
}

func TestClientsInAnAmbientMeshStayUntilThePodIsNotReady(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	ambient := func(p *corev1.Pod) { p.Annotations = map[string]string{"ambient.istio.io/redirection": "enabled"} }
	w.createPod("shop", "web", 2, failingNode, ambient)
	w.powerOff()
	w.runFor(settleTime)
	w.wantSwept()
	w.wantStates("Moving", "Connections to Service shop/web stay open")
	w.createPod("shop", "web", 2, failingNode, ambient, func(p *corev1.Pod) { p.Status.Conditions = nil })
	w.runFor(settleTime)
	w.wantSwept("web-2")
}

func TestAPodThatIsAloneInItsSliceIsSwept(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.createService("web", map[string]string{"pod": "web-2"})
	others := w.slices["web"].DeepCopy()
	others.Name, others.Endpoints = "web-others", []discoveryv1.Endpoint{{TargetRef: &corev1.ObjectReference{UID: "web-0"}}}
	w.apply(core.EndpointSliceUpdate{Slice: others})
	w.powerOff()
	w.runFor(settleTime)
	w.wantSwept("web-2")
}

func TestStatusNamesANodeWhoseFailureWouldStopRollcall(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAdvise)
	place := func(component string, nodes ...string) {
		for i, node := range nodes {
			w.createPod(systemNamespace, "own-"+component, i, node, func(p *corev1.Pod) {
				p.Labels = map[string]string{pods.NameLabel: pods.RollcallName, pods.ComponentLabel: component}
			})
		}
		w.runFor(settleTime)
	}
	place(pods.EtcdComponent, "node-0", "node-1", "node-1")
	w.wantStatus("nodes", metav1.ConditionUnknown, v1alpha1.ReasonNodeAtRisk, "Node node-1 runs 2 of Rollcall's 3 etcd pods")
	place(pods.EtcdComponent, nodeNames...)
	place(pods.ControllerComponent, "node-0", "node-0", "node-1")
	w.wantStatus("nodes", metav1.ConditionTrue, v1alpha1.ReasonModeAdvise, "")
	place(pods.ControllerComponent, "node-0", "node-0", "node-0")
	w.wantStatus("nodes", metav1.ConditionUnknown, v1alpha1.ReasonNodeAtRisk, "Node node-0 runs 3 of Rollcall's 3 controller pods")
}

func TestAPresenceThatCannotActIsNotHealthy(t *testing.T) {
	t.Run("a node has no severer", func(t *testing.T) {
		w := newShopCluster(t, v1alpha1.ModeAutomatic)
		w.setSession(wire.KernelObserverName("node-1"), false)
		w.runFor(settleTime)
		w.wantStatus("nodes", metav1.ConditionUnknown, v1alpha1.ReasonNoSeverer, "for example node-1")
		before := *meta.FindStatusCondition(w.statuses["nodes"].Conditions, v1alpha1.ConditionHealthy)
		w.runFor(time.Minute)
		if after := *meta.FindStatusCondition(w.statuses["nodes"].Conditions, v1alpha1.ConditionHealthy); after != before {
			t.Errorf("Healthy has changed from %+v to %+v", before, after)
		}
		w.setSession(wire.KernelObserverName("node-1"), true)
		w.runFor(settleTime)
		w.wantStatus("nodes", metav1.ConditionTrue, "", "")
	})
	t.Run("the cluster has two nodes", func(t *testing.T) {
		w := newShopCluster(t, v1alpha1.ModeAutomatic)
		w.apply(core.ObjectUpdate{Node: &corev1.Node{ObjectMeta: objectMeta("", failingNode)}, Deleted: true})
		w.runFor(settleTime)
		w.wantStatus("nodes", metav1.ConditionUnknown, v1alpha1.ReasonTooFewNodes, "two others must agree")
	})
	t.Run("a Service would keep routing to a failed pod", func(t *testing.T) {
		w := newShopCluster(t, v1alpha1.ModeAutomatic)
		w.createService("web", map[string]string{"app": "web"}, func(s *corev1.Service) { s.Spec.PublishNotReadyAddresses = true })
		w.createAppPresence("web", automaticPolicy)
		w.runFor(settleTime)
		w.wantStatus("web", metav1.ConditionUnknown, v1alpha1.ReasonNotFollowing, "publishNotReadyAddresses")
		w.apply(core.ObjectUpdate{Presence: &v1alpha1.Presence{ObjectMeta: objectMeta("shop", "web")}, Deleted: true})
		w.createAppPresence("web", v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise})
		w.runFor(settleTime)
		w.wantStatus("web", metav1.ConditionTrue, v1alpha1.ReasonNotFollowing, "")
	})
	t.Run("the leader has failed together with etcd", func(t *testing.T) {
		w := newShopCluster(t, v1alpha1.ModeAutomatic)
		w.updateNodesPresence(func(p *v1alpha1.Presence) { p.Status = w.statuses["nodes"] })
		w.Term = -1 // the next controller is a standby
		w.StartController()
		w.StoreDownSince = w.now
		w.runFor(20 * second)
		w.wantStatus("nodes", metav1.ConditionUnknown, v1alpha1.ReasonStoreAway, "etcd doesn't answer")
		clear(w.statuses)
		if w.runFor(time.Minute); len(w.statuses) > 0 {
			t.Errorf("The standby writes the statuses again: %v", w.statuses)
		}
	})
}

func TestAnInstallationThatOnlyObservesChangesNothing(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.createAppPresence("web", automaticPolicy)
	w.updateNodesPresence(func(p *v1alpha1.Presence) {
		p.Spec.Nodes.OnDead = v1alpha1.OnDeadPolicy{Mode: v1alpha1.OnDeadTaint, After: &metav1.Duration{}}
	})
	w.Config.Controller.ObserveOnly = true
	w.StartController()
	w.runFor(settleTime)
	w.wantStatus("nodes", metav1.ConditionTrue, v1alpha1.ReasonObserveOnly, "")
	w.powerOff()
	w.runFor(time.Minute)
	if fo := w.wantStates("Advised", "observeOnly=false"); fo.Spec.Mode != v1alpha1.ModeAdvise {
		t.Errorf("The Failover of the node has the mode %q, want Advise", fo.Spec.Mode)
	}
	w.wantOutOfService()
	w.wantSwept()
	ofPods := w.failovers(false)
	if len(ofPods) != 1 || meta.FindStatusCondition(ofPods[0].Status.Conditions, v1alpha1.ConditionProcessing).Reason != v1alpha1.ReasonAdvised {
		t.Errorf("The Failovers of pods are %+v, want one that advises", ofPods)
	}
}
