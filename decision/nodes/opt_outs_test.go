package nodes_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
)

func mode(value string) map[string]string { return map[string]string{v1alpha1.ModeLabel: value} }

func (w *testCluster) labelShop(labels map[string]string) {
	w.apply(core.ObjectUpdate{Namespace: stripped(&corev1.Namespace{Name: "shop", Labels: labels})})
}

// labelService changes only the labels of a Service.
func (w *testCluster) labelService(name string, labels map[string]string) {
	w.services[name] = w.services[name].DeepCopy()
	w.services[name].Labels = labels
	w.apply(core.ObjectUpdate{Service: stripped(w.services[name])})
}

// addService creates a labelled Service that selects one pod.
func (w *testCluster) addService(name, pod string, labels map[string]string) {
	w.createService(name, map[string]string{"pod": pod}, func(s *corev1.Service) { s.Labels = labels })
}

func (w *testCluster) deriveAutomaticPresence() {
	w.labelService("web", mode("Automatic"))
	w.deriveWebPresence(func(p *v1alpha1.Presence) { p.Spec.Servers.Failover.Mode = v1alpha1.ModeAutomatic })
}

func TestAnOptOutHoldsWhenANodeFails(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*testCluster)
		moves   bool
	}{
		"Off on the Service":        {prepare: func(w *testCluster) { w.labelService("web", mode("Off")) }},
		"Advise on the Service":     {prepare: func(w *testCluster) { w.labelService("web", mode("Advise")) }},
		"Off on the namespace":      {prepare: func(w *testCluster) { w.labelShop(mode("Off")) }},
		"Advise on the namespace":   {prepare: func(w *testCluster) { w.labelShop(mode("Advise")) }},
		"Advise on another Service": {prepare: func(w *testCluster) { w.addService("primary", "web-2", mode("Advise")) }},
		"an unknown value":          {prepare: func(w *testCluster) { w.labelService("web", map[string]string{v1alpha1.FailoverLabel: "no"}) }},
		"a key in another case":     {prepare: func(w *testCluster) { w.labelShop(map[string]string{"rollcall.dev/Mode": "Off"}) }},
		"an annotation": {prepare: func(w *testCluster) {
			w.createService("web", map[string]string{"app": "web"}, func(s *corev1.Service) { s.Annotations = mode("Off") })
		}},
		"a label of the pod": {prepare: func(w *testCluster) {
			w.createPod("shop", "web", 2, failingNode, func(p *corev1.Pod) { p.Labels[v1alpha1.FailoverLabel] = "Off" })
		}},
		"Advise on a Service of other pods": {moves: true, prepare: func(w *testCluster) { w.addService("primary", "web-0", mode("Advise")) }},
		"a Service overrides its namespace": {moves: true, prepare: func(w *testCluster) {
			w.labelShop(mode("Off"))
			w.deriveAutomaticPresence()
			w.addService("unlabelled", "web-2", nil)
		}},
		"a user's Presence replaces the label": {moves: true, prepare: func(w *testCluster) {
			w.labelService("web", mode("Off"))
			w.createAppPresence("web", automaticPolicy)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newShopCluster(t, v1alpha1.ModeAutomatic)
			c.prepare(w)
			w.runFor(settleTime)
			w.powerOff()
			w.runFor(settleTime)
			if c.moves {
				w.wantOutOfService("web/web-2")
				w.wantSwept("web-2")
			} else {
				w.wantOutOfService()
				w.wantSwept()
			}
		})
	}
}

func TestAdviseRecordsTheFailureOfANode(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.labelService("web", mode("Advise"))
	w.powerOff()
	w.runFor(settleTime)
	w.wantStates("Advised", "would move the clients of 1 pod.")
}

func TestAnOptOutDuringAnOutagePutsThePodBack(t *testing.T) {
	for name, optOut := range map[string]func(*testCluster){
		"Service":   func(w *testCluster) { w.labelService("web", mode("Off")) },
		"namespace": func(w *testCluster) { w.labelShop(mode("Off")) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newShopCluster(t, v1alpha1.ModeAutomatic)
			w.powerOff()
			w.runFor(second)
			w.wantOutOfService("web/web-2")
			optOut(w)
			w.runFor(settleTime)
			w.wantOutOfService()
			w.wantSwept()
		})
	}
}

func TestAnOptOutOutlastsThePodAndItsService(t *testing.T) {
	w := newShopCluster(t, v1alpha1.ModeAutomatic)
	w.addService("primary", "web-2", mode("Advise"))
	w.powerOff()
	w.runFor(second)
	w.deletePod("web-2")
	w.apply(core.ObjectUpdate{Service: w.services["primary"], Deleted: true})
	w.runFor(settleTime)
	w.wantSwept()
}
