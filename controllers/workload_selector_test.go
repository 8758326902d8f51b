package controllers

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// With commonLabels, kustomize writes the label rollcall.dev/accepting into the selectors of workloads.
func TestPodKeepsLabelThatItsWorkloadSelects(t *testing.T) {
	w := newTestEnv(t, 0)
	both := map[string]string{"app": "web", v1alpha1.AcceptingLabel: "true"}
	set := &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "web"},
		Spec:       appsv1.ReplicaSetSpec{Replicas: new(int32(3)), Selector: &metav1.LabelSelector{MatchLabels: both}},
	}
	var pods []*fakeServer
	for i := range 3 {
		s := w.createServicePod(fmt.Sprintf("web-%d", i), fmt.Sprintf("far-%d", i))
		if i == 0 {
			set.Spec.Template.Labels, set.Spec.Template.Spec = both, *s.pod.Spec.DeepCopy()
			w.create(set)
		}
		s.pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))}
		if err := w.api.Update(t.Context(), s.pod); err != nil {
			t.Fatal(err)
		}
		w.reportFromZones(s, wire.ProbeOK, agentZones...)
		w.reportFromSeverer(fmt.Sprintf("far-%d", i), 1, s, wire.ProbeOK, 100)
		pods = append(pods, s)
	}
	w.createServiceWithAcceptingLabel()
	w.createWebPresence()
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	w.eventually("the condition Diverted says that a workload selects the label", func() bool {
		return hasCondition(w.getPresence("web"), v1alpha1.ConditionDiverted, "False", v1alpha1.ReasonLabelInSelector)
	})
	w.reportFromZones(pods[1], wire.ProbeHung, "a", "b")
	w.reportFromSeverer("far-1", 2, pods[1], wire.ProbeInputUnread, 100)
	w.eventually("the pod is Overloaded", func() bool {
		n := w.getPresence("web").Status.Counts.Overloaded
		return n != nil && *n == 1
	})
	w.consistently("its label is unchanged, and no clients are moved", 3*time.Second, func() bool { return w.acceptingLabel("web-1") == "true" && len(w.listFailovers()) == 0 })
}
