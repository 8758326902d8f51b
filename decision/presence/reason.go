package presence

import (
	"cmp"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
)

// SummaryReason returns the value of the REASON column of kubectl get presence. It is the most important
// problem that a user should fix, or else the reason why Rollcall wouldn't act. Problems that keep Rollcall
// from moving clients take precedence over failed members, because other columns already show those.
func SummaryReason(p *v1alpha1.Presence, conditions []metav1.Condition) string {
	return summaryReason(p, conditions, plan.Outlook{})
}

// summaryReason implements SummaryReason. It also considers the obstacle of an outlook, which is passed separately
// because it isn't the reason of any condition. The checks are in order of importance.
func summaryReason(p *v1alpha1.Presence, conditions []metav1.Condition, outlook plan.Outlook) string {
	find := func(kind string) *metav1.Condition { return meta.FindStatusCondition(conditions, kind) }
	for _, kind := range []string{v1alpha1.ConditionAccepted, v1alpha1.ConditionReady} {
		if c := find(kind); c != nil && c.Status != metav1.ConditionTrue {
			return c.Reason
		}
	}
	diverted := find(v1alpha1.ConditionDiverted)
	stuck := diverted != nil && diverted.Status != metav1.ConditionTrue && !restartsInstead(p, diverted.Reason)
	if stuck && isAutomaticMode(p) && !affectsSomePods(diverted.Reason) {
		return diverted.Reason
	}
	if c := find(v1alpha1.ConditionFewObservers); c != nil && c.Reason == v1alpha1.ReasonOneSource && isModeEnabled(p) {
		return c.Reason
	}
	obstacle := outlook.Obstacle.Reason
	healthy, probe := find(v1alpha1.ConditionHealthy), find(v1alpha1.ConditionProbeAccepted)
	if obstacle == v1alpha1.ReasonOnlyServer {
		obstacle = "" // a single pod is normal, and would hide its own hang
	}
	if obstacle != "" && isAutomaticMode(p) && (outlook.Hangs || obstacle == v1alpha1.ReasonNotRestartable && outlook.NeedsRestart == "") {
		return obstacle // it keeps Rollcall from handling a hang right now
	}
	if probe != nil && probe.Reason == v1alpha1.ReasonProbeBlocked && healthy != nil && healthy.Reason == v1alpha1.ReasonSuspect {
		return probe.Reason // the blocked probe is why the pods are Suspect
	}
	if healthy != nil && healthy.Status == metav1.ConditionFalse {
		return healthy.Reason
	}
	if probe != nil && probe.Status != metav1.ConditionTrue && isModeEnabled(p) {
		return probe.Reason // a refused probe may be why the pods' state isn't known
	}
	if healthy != nil && healthy.Status != metav1.ConditionTrue && healthy.Reason != v1alpha1.ReasonCannotAct {
		return cmp.Or(missingKernelReason(p, conditions), healthy.Reason)
	}
	if c := find(v1alpha1.ConditionFrozen); c != nil && c.Status == metav1.ConditionTrue && isModeEnabled(p) {
		return c.Reason
	}
	if c := find(v1alpha1.ConditionSpread); c != nil && c.Status == metav1.ConditionFalse {
		return c.Reason
	}
	// In mode Advise, show what would go wrong in mode Automatic.
	if stuck && isModeEnabled(p) && diverted.Reason != v1alpha1.ReasonNotAsked {
		return diverted.Reason
	}
	if obstacle != "" {
		return obstacle
	}
	if c := find(v1alpha1.ConditionKernelAsked); c != nil && c.Status != metav1.ConditionTrue && isModeEnabled(p) &&
		(hasAutomaticNodeFailover(p) || p.Spec.Servers != nil && p.Spec.Servers.Failover.Sever.Severs()) {
		return c.Reason // the severer is supposed to close connections, but can't
	}
	if healthy != nil && affectsClientsOfLivePods(healthy.Reason) {
		return healthy.Reason
	}
	if diverted != nil && IsPartlyDiverted(diverted.Reason) && isModeEnabled(p) {
		return diverted.Reason
	}
	if c := find(v1alpha1.ConditionBalanced); c != nil && needsUserAction(c.Reason) {
		return c.Reason
	}
	if c := find(v1alpha1.ConditionClientsFollow); c != nil && c.Status == metav1.ConditionFalse && c.Reason != v1alpha1.ReasonFollowSuspended && isModeEnabled(p) {
		return c.Reason
	}
	if probe != nil && probe.Reason == v1alpha1.ReasonKernelOnly && isModeEnabled(p) {
		return probe.Reason
	}
	return inactiveModeReason(p)
}

// affectsClientsOfLivePods reports whether a reason of the condition Healthy says that clients suffer, although no pod
// has failed.
func affectsClientsOfLivePods(reason string) bool {
	return reason == v1alpha1.ReasonSlowAnswers || reason == v1alpha1.ReasonWaitsForCallee || reason == v1alpha1.ReasonUnreadyWithClients
}

// IsPartlyDiverted reports whether a reason of the condition Diverted says that some clients would reconnect to a
// failed pod, although Rollcall moves the others.
func IsPartlyDiverted(reason string) bool {
	return reason == v1alpha1.ReasonOtherPortNotDiverted || reason == v1alpha1.ReasonLoadBalancerNotDiverted
}

// restartsInstead reports whether a reason of the Diverted condition is no problem, because the pods aren't
// meant to leave a Service, and Rollcall restarts them if they hang.
func restartsInstead(p *v1alpha1.Presence, reason string) bool {
	return (reason == v1alpha1.ReasonNoService || reason == v1alpha1.ReasonNotAsked) && p.Spec.Servers != nil && p.Spec.Servers.Failover.Restart != nil
}

// inactiveModeReason returns a reason if the mode of a Presence prevents all actions. Otherwise it returns "".
func inactiveModeReason(p *v1alpha1.Presence) string {
	switch {
	case p.Spec.Clients != nil:
		return ""
	case !isModeEnabled(p):
		return v1alpha1.ReasonModeOff
	case asksForAction(p):
		return ""
	case cluster.IsObservedOnly(p):
		return v1alpha1.ReasonObserveOnly
	}
	return v1alpha1.ReasonModeAdvise
}

// affectsSomePods reports whether a reason of the Diverted condition describes a problem with individual
// pods, rather than with all pods of the Presence.
func affectsSomePods(reason string) bool {
	switch reason {
	case v1alpha1.ReasonNotLabelled, v1alpha1.ReasonNotGated, v1alpha1.ReasonLabelInSelector:
		return true
	}
	return false
}

// isModeEnabled reports whether a Presence has at least one mode that is set to something other than Off.
func isModeEnabled(p *v1alpha1.Presence) bool {
	return p.Spec.Servers != nil && p.Spec.Servers.Failover.Mode != v1alpha1.ModeOff ||
		p.Spec.Nodes != nil && p.Spec.Nodes.OnDead.Mode != v1alpha1.OnDeadOff || hasAutomaticNodeFailover(p)
}

// isAutomaticMode reports whether the failover mode of a Presence is Automatic, so that Rollcall moves
// clients.
func isAutomaticMode(p *v1alpha1.Presence) bool {
	return p.Spec.Servers != nil && p.Spec.Servers.Failover.Mode == v1alpha1.ModeAutomatic || hasAutomaticNodeFailover(p)
}
