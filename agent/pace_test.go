package agent

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

func TestTargetHasPaceOfItsPresence(t *testing.T) {
	fast := v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}
	rare := v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}, Interval: &metav1.Duration{Duration: 5 * time.Second}}
	for _, tt := range []struct {
		name, state               string
		probe                     v1alpha1.ProbeSpec
		wantTarget, wantSuspicion bool
	}{
		{"a suspect pod with a rare probe", "Suspect", rare, true, true},
		{"a failed pod with a rare probe", "Overloaded", rare, true, true},
		{"an unknown pod with a rare probe", "Unknown", rare, true, false},
		{"a suspect pod with a quick probe", "Suspect", fast, true, false},
		{"a pod without probes", "Suspect", v1alpha1.ProbeSpec{Kernel: &v1alpha1.KernelProbe{}}, false, false},
	} {
		p, pod := serverPresence("shop", "web", intstr.FromInt32(80)), testPod("shop", "web-0", "n1", "10.2.0.1")
		p.Spec.Servers.Probe, p.Status.NotAlive = tt.probe, []v1alpha1.MemberStatus{{Name: "web-1", State: "Dead"}, {Name: "web-0", State: tt.state}}
		listed, _ := pods.ProbeTargetOf(&pod, p.Name)
		got, ok := targetForPod(p, &listed)
		if ok != tt.wantTarget || (got.Suspicion != "") != tt.wantSuspicion || (got.RareInterval > 0) != (tt.probe.Interval != nil) {
			t.Errorf("%s: got %+v, %v", tt.name, got, ok)
		}
	}
}
