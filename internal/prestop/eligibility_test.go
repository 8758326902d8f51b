package prestop

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// test/chart checks the rules with a real API server. These are the pods that it can't show.
func TestEligibilityOfPodsThatExist(t *testing.T) {
	apply := func(p *corev1.Pod, e v1alpha1.PreStopEligibility) {
		Apply(p, e, v1alpha1.Installation{Namespace: "home"}, 5*time.Second)
	}
	for _, c := range []struct {
		name   string
		change func(*corev1.Pod)
		want   v1alpha1.PreStopEligibility
	}{
		{"Rollcall's hook and grace say nothing", func(p *corev1.Pod) { apply(p, v1alpha1.PreStopEligible) }, v1alpha1.PreStopEligible},
		{"a refusal is remembered", func(p *corev1.Pod) { apply(p, v1alpha1.PreStopRefused) }, v1alpha1.PreStopRefused},
		{"an earlier strategy isn't", func(p *corev1.Pod) { apply(p, v1alpha1.PreStopAllAtOnce) }, v1alpha1.PreStopEligible},
		{"a label opts out", func(p *corev1.Pod) { p.Labels = map[string]string{v1alpha1.PreStopAnnotation: "Off"} }, v1alpha1.PreStopOptedOut},
		{"a stop signal, which needs a feature gate", func(p *corev1.Pod) {
			p.Spec.Containers[1].Lifecycle = &corev1.Lifecycle{StopSignal: new(corev1.SIGQUIT)}
		}, v1alpha1.PreStopOwnStopSignal},
		{"a mesh has merged its hook into Rollcall's, in a native sidecar", func(p *corev1.Pod) {
			apply(p, v1alpha1.PreStopEligible)
			p.Spec.Containers, p.Spec.InitContainers = p.Spec.Containers[:1], p.Spec.Containers[1:]
			proxy := &p.Spec.InitContainers[0]
			proxy.Lifecycle.PreStop.Exec = &corev1.ExecAction{}
			if TakeBack(p); proxy.Lifecycle.PreStop.Sleep != nil {
				t.Error("the sidecar keeps two kinds of hooks")
			}
		}, v1alpha1.PreStopPartialHook},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "app"}, {Name: "proxy"}}}}
			c.change(p)
			if got := Eligibility(PodOf(p), Workload{WorkloadRef: WorkloadRef{Deployment, "web"}}); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}
