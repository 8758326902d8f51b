package presence

import (
	"cmp"
	"fmt"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// addOutlook adds to the status what Rollcall would do if one of a Service's pods hung, or why it could do
// nothing. It changes the message of the condition Frozen and, if there is an obstacle, status.reason.
func (s statusEditor) addOutlook(in Input, group *assess.MemberGroup) {
	frozen := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionFrozen)
	if frozen == nil || !arePodsOfServices(group) || !isModeEnabled(group.Presence) {
		return
	}
	o := group.Outlook(in.Result.Controller.Now)
	if obstacle := evictionObstacle(in, group, o); obstacle.Reason != "" {
		o.Obstacle = obstacle
	}
	if frozen.Status == metav1.ConditionTrue && stopsRestarts(frozen.Reason, in.Result, group) {
		// Keep the message that explains why failover is stopped, because that matters more than the outlook.
		return
	}
	restart, policy := group.PlanDecision.InServiceRestart, group.Presence.Spec.Servers.Failover
	switch {
	case o.Obstacle.Reason == v1alpha1.ReasonOnlyServer && !meta.IsStatusConditionFalse(s.Conditions, v1alpha1.ConditionHealthy):
		// A single pod is normal, so it is no problem while it works.
		frozen.Message += " But " + o.Obstacle.Cause + ". To have a hung pod restarted, set servers.failover.restart."
	case o.Obstacle.Reason != "":
		p := problem.New(o.Obstacle.Reason, "Rollcall can't handle a hang: "+o.Obstacle.Cause)
		s.explain(frozen, p.WithFix(cmp.Or(o.Obstacle.Fix, p.Fix)))
		s.Reason = summaryReason(group.Presence, s.Conditions, o)
	case restart.WaitsFor != "":
		s.explain(frozen, problem.Newf(v1alpha1.ReasonRestartDue,
			"Rollcall restarts %s once %s has started or ended. It can't take the pod out of service.", restart.Pod, restart.WaitsFor))
	case restart.Pod != "":
		s.explain(frozen, problem.Newf(v1alpha1.ReasonRestartDue,
			"Rollcall restarts %s at %s if it still hangs. It can't take the pod out of service.", restart.Pod, restart.DueAt.UTC().Format("15:04:05 MST")))
	case o.NeedsRestart == "" || frozen.Status == metav1.ConditionTrue || policy.Mode != v1alpha1.ModeAutomatic:
	case group.PlanDecision.BlockedFix != "": // the message reports a present problem, which matters more
	case policy.Restart == nil:
		frozen.Message += " To have a hung pod restarted instead, set servers.failover.restart."
	default:
		frozen.Message = fmt.Sprintf("Nothing stops a restart. If a pod can't be taken out of service, Rollcall evicts it once it has answered nothing for %v.",
			policy.Restart.After.Duration)
	}
}

// stopsRestarts reports whether a stop of failover with the given reason also stops restarts.
func stopsRestarts(reason string, r *assess.Result, group *assess.MemberGroup) bool {
	if d := &group.PlanDecision; d.PodToRestart != "" || d.InServiceRestart.Pod != "" {
		return false
	}
	return reason != v1alpha1.ReasonTooFewHealthy || group.Diversion.PodCount > 1 || r.NodeJudgement.Brake.FailoverStopped
}

// evictionObstacle returns why the API server wouldn't evict a pod that needs a restart.
func evictionObstacle(in Input, group *assess.MemberGroup, o plan.Outlook) plan.Obstacle {
	refusal := in.Evictions.Refusal(group.Presence.UID)
	switch {
	case group.Presence.Spec.Servers.Failover.Restart == nil || o.Obstacle.Reason == plan.ObstacleNotRestartable:
	case o.NeedsRestart != "" && in.EvictionPermissionDenied:
		return plan.Obstacle{Reason: v1alpha1.ReasonMayNotEvict, Cause: "only a restart could help, but the controller isn't allowed to evict pods"}
	case refusal != "" && (o.NeedsRestart != "" || group.PlanDecision.PodToRestart != ""):
		return plan.Obstacle{
			Reason: v1alpha1.ReasonNotRestartable,
			Cause:  fmt.Sprintf("the API server refuses to evict the pod (%.500s)", refusal),
			Fix: "Change the PodDisruptionBudget or the policy that forbids it, or use a liveness probe. " +
				"The budget needs maxUnavailable: 1 and unhealthyPodEvictionPolicy: AlwaysAllow.",
		}
	}
	return plan.Obstacle{}
}
