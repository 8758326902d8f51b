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
	env := newTestEnv(t, 0)
	both := map[string]string{"app": "web", v1alpha1.AcceptingLabel: "true"}
	set := &appsv1.ReplicaSet{
		Namespace: env.namespace, Name: "web",
		Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(3)), Selector: &metav1.LabelSelector{MatchLabels: both}},
	}
	var pods []*fakeServer
	for i := range 3 {
		s := env.createServicePod(fmt.Sprintf("web-%d", i), fmt.Sprintf("far-%d", i))
		if i == 0 {
			set.Spec.Template.Labels, set.Spec.Template.Spec = both, *s.pod.Spec.DeepCopy()
			env.create(set)
		}
		s.pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))}
		if err := env.api.Update(t.Context(), s.pod); err != nil {
			t.Fatal(err)
		}
		env.reportFromZones(s, wire.ProbeOK, agentZones...)
		env.reportFromSeverer(fmt.Sprintf("far-%d", i), 1, s, wire.ProbeOK, 100)
		pods = append(pods, s)
	}
	env.createServiceWithAcceptingLabel()
	env.createWebPresence()
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("the condition Diverted says that a workload selects the label", func() bool {
		return hasCondition(env.getPresence("web"), v1alpha1.ConditionDiverted, "False", v1alpha1.ReasonLabelInSelector)
	})
	env.reportFromZones(pods[1], wire.ProbeHung, "a", "b")
	env.reportFromSeverer("far-1", 2, pods[1], wire.ProbeInputUnread, 100)
	env.eventually("the pod is Overloaded", func() bool {
		n := env.getPresence("web").Status.Counts.Overloaded
		return n != nil && *n == 1
	})
	env.consistently("its label is unchanged, and no clients are moved", 3*time.Second, func() bool { return env.acceptingLabel("web-1") == "true" && len(env.listFailovers()) == 0 })
}
