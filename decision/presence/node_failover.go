package presence

import (
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// hasAutomaticNodeFailover reports whether a Presence of nodes makes Rollcall move the clients of failed nodes.
func hasAutomaticNodeFailover(p *v1alpha1.Presence) bool {
	return p.Spec.Nodes != nil && p.Spec.Nodes.FailoverMode() == v1alpha1.ModeAutomatic
}

// nodesModeColumn returns the value of kubectl's MODE column for a Presence of nodes. Such a Presence has
// separate modes for tainting and for failover, and the column shows the mode with the stronger effect.
func nodesModeColumn(p *v1alpha1.Presence) string {
	if hasAutomaticNodeFailover(p) && p.Spec.Nodes.OnDead.Mode != v1alpha1.OnDeadTaint {
		return string(v1alpha1.ModeAutomatic)
	}
	return string(p.Spec.Nodes.OnDead.Mode)
}

// setNodeFailoverConditions sets the conditions Diverted and KernelAsked of a Presence of nodes. They show
// before an incident whether the clients of a failed node could be moved.
func (s statusEditor) setNodeFailoverConditions(group *assess.MemberGroup) {
	switch admission := group.Diversion.AdmissionProblem; {
	case !hasAutomaticNodeFailover(group.Presence):
		s.remove(v1alpha1.ConditionDiverted)
	case group.Diversion.ModeUnavailable:
		s.set(v1alpha1.ConditionDiverted, metav1.ConditionFalse, v1alpha1.ReasonNoAdmission,
			"The pods of a failed node stay in their Services, because Rollcall may not change EndpointSlices.")
	case admission.Exists():
		admission.Cause += " The pods of a failed node would stay in their Services."
		s.report(v1alpha1.ConditionDiverted, metav1.ConditionFalse, admission)
	default:
		s.set(v1alpha1.ConditionDiverted, metav1.ConditionTrue, v1alpha1.ReasonDiverted, "Services stop routing to the pods of a failed node.")
	}

	const consequence = "If another node fails, clients there wait for their own timeout."
	impaired, nodes := group.ImpairedSeverers, len(group.Nodes)
	switch reporting := slices.IndexFunc(impaired, func(s failover.SevererReport) bool { return s.IsReporting }); {
	case reporting >= 0:
		first := impaired[reporting]
		s.set(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, reasonForSevererProblem(first.SweepFailureReason),
			fmt.Sprintf("Severers can't close all connections on %d of %d nodes. %s For example %s: %s.",
				len(impaired), nodes, consequence, first.Node, first.Detail))
	case !hasAutomaticNodeFailover(group.Presence): // without failover of nodes, the severer is optional
		s.remove(v1alpha1.ConditionKernelAsked)
	case len(impaired) > 0:
		p := problem.Newf(v1alpha1.ReasonNoSeverer, "No severer is reporting from %d of %d nodes, for example %s. %s",
			len(impaired), nodes, impaired[0].Node, consequence)
		s.report(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse,
			p.WithFix("Set the Helm values agent.sever.enabled=true and agent.sever.askKernel=true."))
	default:
		s.set(v1alpha1.ConditionKernelAsked, metav1.ConditionTrue, v1alpha1.ReasonKernelAsked,
			"The severer on every node can close the connections to a failed node.")
	}
}

// reasonForSevererProblem converts the problem that a severer reports to a condition reason. It replaces
// unknown problems with a generic reason, because the API server would reject a status with an invalid
// reason.
func reasonForSevererProblem(reported string) string {
	if reported == v1alpha1.ReasonNoConntrack || reported == v1alpha1.ReasonCannotClose {
		return reported
	}
	return v1alpha1.ReasonKernelBlind
}
