package presence

import (
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// isKernelOnly reports whether the pods of a Presence get no probes.
func isKernelOnly(p *v1alpha1.Presence) bool {
	if p.Spec.Servers != nil && p.Spec.Servers.Probe.Heartbeats() { // Resolved copies the Presence, and keeps any other probe
		p = p.Resolved()
	}
	return p.Spec.Servers != nil && p.Spec.Servers.Probe.Kernel != nil
}

// kernelOnlyProblem says which hangs Rollcall misses in pods that get no probes.
func kernelOnlyProblem(p *v1alpha1.Presence) problem.Problem {
	cause := "The servers get no probes, so Rollcall notices a pod only if its clients wait or give up on servers.port. " +
		"It misses a pod that answers late or with errors, or has no clients."
	if from := p.Status.FromService; from != nil && from.Probe.Kernel != nil && from.Message != "" {
		cause += " " + from.Message
	}
	return problem.New(v1alpha1.ReasonKernelOnly, cause)
}

// missingKernelReason returns the reason of the condition KernelAsked if the pods get no probes, and the severer
// can't observe them either. Rollcall then has no evidence about them. Otherwise it returns "".
func missingKernelReason(p *v1alpha1.Presence, conditions []metav1.Condition) string {
	c := meta.FindStatusCondition(conditions, v1alpha1.ConditionKernelAsked)
	if c != nil && (c.Reason == v1alpha1.ReasonNoSeverer || c.Reason == v1alpha1.ReasonKernelBlind || c.Reason == v1alpha1.ReasonPortClosed) &&
		isKernelOnly(p) {
		return c.Reason
	}
	return ""
}
