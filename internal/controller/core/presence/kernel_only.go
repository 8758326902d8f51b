package presence

import (
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// isKernelOnly reports whether the servers of a Presence get no probes.
func isKernelOnly(p *v1alpha1.Presence) bool {
	return p.Spec.Servers != nil && p.Resolved().Spec.Servers.Probe.Kernel != nil
}

// setKernelOnlyCondition sets the ProbeAccepted condition of servers that get no probes.
func setKernelOnlyCondition(p *v1alpha1.Presence, set conditionSetter) {
	why := ""
	if from := p.Status.FromService; from != nil && from.Probe.Kernel != nil && from.Message != "" {
		why = strings.TrimSuffix(from.Message, ".") + ". "
	}
	set(v1alpha1.ConditionProbeAccepted, metav1.ConditionTrue, v1alpha1.ReasonKernelOnly, truncateMessage(
		"The servers get no probes, so Rollcall notices a pod only if its clients wait or give up on servers.port. "+
			"It misses a pod that answers late or with errors, or has no clients. "+why+"Set servers.probe to notice these, too."))
}

// missingKernelReason returns why servers that get no probes have no evidence at all, or "".
func missingKernelReason(p *v1alpha1.Presence, conditions []metav1.Condition) string {
	c := meta.FindStatusCondition(conditions, v1alpha1.ConditionKernelAsked)
	if c != nil && (c.Reason == v1alpha1.ReasonNoSeverer || c.Reason == v1alpha1.ReasonKernelBlind || c.Reason == v1alpha1.ReasonPortClosed) && isKernelOnly(p) {
		return c.Reason
	}
	return ""
}
