package controllers

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestTheOnlyPodIsEvictedOnceItsBudgetAllowsIt(t *testing.T) {
	env := newTestEnv(t, 0)
	only := env.createServicePod("web-0", "far")
	only.pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "web", UID: "web", Controller: new(true)}}
	if err := env.api.Update(t.Context(), only.pod); err != nil {
		t.Fatal(err)
	}
	env.reportFromZones(only, wire.ProbeOK, agentZones...)
	env.reportFromSeverer("far", 1, only, wire.ProbeOK, 10)
	env.createServiceWithAcceptingLabel()
	env.createWebPresence(func(p *v1alpha1.FailoverPolicy) {
		p.Restart = &v1alpha1.RestartPolicy{After: metav1.Duration{Duration: 10 * time.Second}}
	})
	budget := &policyv1.PodDisruptionBudget{
		Namespace: env.namespace, Name: "web",
		Spec: policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}},
	}
	env.create(budget)
	budget.Status = policyv1.PodDisruptionBudgetStatus{ObservedGeneration: budget.Generation, CurrentHealthy: 1, DesiredHealthy: 1, ExpectedPods: 1}
	if err := env.api.Status().Update(t.Context(), budget); err != nil {
		t.Fatal(err)
	}
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("the Presence names the budget before the pod hangs", func() bool {
		s := env.getPresence("web").Status
		return s.Reason == v1alpha1.ReasonNotRestartable && strings.Contains(problem.Obstacle(&s).Cause, "budget web needs 1 healthy pods")
	})

	env.reportFromZones(only, wire.ProbeHung, agentZones...)
	if err := env.api.Delete(t.Context(), budget); err != nil {
		t.Fatal(err)
	}
	env.eventually("the pod is evicted, and the status counts that", func() bool {
		var pod corev1.Pod
		if err := env.api.Get(t.Context(), client.ObjectKeyFromObject(only.pod), &pod); err != nil {
			t.Fatal(err)
		}
		restarts := env.getPresence("web").Status.Restarts
		return pod.DeletionTimestamp != nil && len(restarts) == 1 && restarts[0].Server == "web-0"
	})
}
