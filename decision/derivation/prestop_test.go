package derivation

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestTheStatusSaysWhetherNewPodsGetTheHook(t *testing.T) {
	deployment := func(spec string) *appsv1.Deployment {
		return &appsv1.Deployment{ObjectMeta: inShop("web", ""), Spec: *parse[appsv1.DeploymentSpec](t, spec)}
	}
	podOf := func(revision string, annotations map[string]string) *corev1.Pod {
		pod := replica("web-"+revision, revision, "/")
		pod.Annotations, pod.OwnerReferences[0].APIVersion, pod.OwnerReferences[0].Name = annotations, "apps/v1", "web-"+revision
		return pod
	}
	adding := watching
	adding.AddsPreStop = true
	c := newFakeCluster(t, adding, service("web", "app=web", ""))
	expect := func(event string, want v1alpha1.PreStopEligibility) {
		t.Helper()
		c.settle()
		if got := c.objects[keyOf(byService("web.derived", "web", ""))].(*v1alpha1.Presence).Status.FromService.PreStop; got != want {
			t.Errorf("%s: got %q, want %q", event, got, want)
		}
	}
	c.put(podOf("a", nil))
	expect("a pod without its Deployment", v1alpha1.PreStopUnknownWorkload)
	c.put(deployment("{replicas: 2, strategy: {rollingUpdate: {maxSurge: 25%, maxUnavailable: 25%}}}"))
	expect("a rolling update", v1alpha1.PreStopEligible)
	c.put(annotated(deployment("{replicas: 2, strategy: {rollingUpdate: {maxSurge: 1}}}"), "/prestop=Off"))
	expect("the Deployment opts out", v1alpha1.PreStopOptedOut)
	recreated := deployment("{replicas: 2, strategy: {type: Recreate}}")
	c.put(recreated)
	expect("Recreate", v1alpha1.PreStopAllAtOnce)
	c.delete(recreated)
	expect("the Deployment is deleted", v1alpha1.PreStopUnknownWorkload)
	c.put(podOf("b", map[string]string{v1alpha1.PreStopAnnotation: "Off"}))
	expect("the newest revision opts out", v1alpha1.PreStopOptedOut)
	c.put(recreated)
	expect("a pod that opts out has Recreate", v1alpha1.PreStopAllAtOnce)
	c.restart(watching)
	expect("the installation adds no hooks", "")
}
