package main

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/status"
	"github.com/rollcall-dev/rollcall/internal/controller/core/presence"
)

// presenceWarnings returns the problems of a Presence that limit what Rollcall does for its servers, each with
// its fix.
func presenceWarnings(p *v1alpha1.Presence) (all []conditionSummary) {
	for _, c := range p.Status.Conditions {
		if c.Type == v1alpha1.ConditionProbeAccepted && c.Status == metav1.ConditionFalse || c.Reason == v1alpha1.ReasonStuckConnections || presence.IsPartlyDiverted(c.Reason) {
			all = append(all, conditionSummary{Reason: c.Reason, Message: c.Message})
		}
	}
	if problem, nextStep := status.StatusReasonAdvice(p, p.Status.Reason); problem != "" {
		all = append(all, conditionSummary{Reason: p.Status.Reason, Message: problem + " " + nextStep})
	}
	return all
}
