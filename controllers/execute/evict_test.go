package execute

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

func TestDryRunOfAnEvictionLeavesThePodUnchanged(t *testing.T) {
	cp := controlplane.ForTest(t)
	api, err := client.New(cp.AdminConfig(), client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	pod := &corev1.Pod{
		Namespace: cp.CreateNamespace(t, "shop"), Name: "web",
		Spec: corev1.PodSpec{NodeName: "far", Containers: []corev1.Container{{Name: "web", Image: "none"}}},
	}
	if err := api.Create(t.Context(), pod); err != nil {
		t.Fatal(err)
	}
	pod.Status.Phase = corev1.PodRunning
	if err := api.Status().Update(t.Context(), pod); err != nil {
		t.Fatal(err)
	}
	x := &Executor{cfg: Config{Client: api}}
	if r, err := x.testEviction(t.Context(), effect.TestEviction{Pod: pod.Namespace + "/web", UID: pod.UID}); err != nil || r.Refusal != "" {
		t.Fatalf("got the refusal %q and the error %v, want neither", r.Refusal, err)
	}
	var after corev1.Pod
	if err := api.Get(t.Context(), client.ObjectKeyFromObject(pod), &after); err != nil || after.ResourceVersion != pod.ResourceVersion {
		t.Errorf("the pod has changed: %+v (%v)", after, err)
	}
}
