package presence

import (
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// advisoryReasons are the values of status.reason that only inform the user. With any of them, Rollcall still
// handles a failure.
var advisoryReasons = []string{
	"", v1alpha1.ReasonKernelOnly, v1alpha1.ReasonProgressUnknown, v1alpha1.ReasonSlowAnswers, v1alpha1.ReasonWaitsForCallee,
	v1alpha1.ReasonCannotFollow, v1alpha1.ReasonExitsTooEarly, v1alpha1.ReasonUnreadyWithClients,
}

// asksForAction reports whether a Presence asks Rollcall to change something after a failure.
func asksForAction(p *v1alpha1.Presence) bool {
	return isAutomaticMode(p) || p.Spec.Nodes != nil && p.Spec.Nodes.OnDead.Mode == v1alpha1.OnDeadTaint
}

// setHealthyUnknownIfCannotAct changes Healthy from True to Unknown if status.reason says that Rollcall couldn't do
// what the Presence asks for. It doesn't use False, which tells other programs that a member has failed. last
// are the previous conditions.
func (s statusEditor) setHealthyUnknownIfCannotAct(last []metav1.Condition, p *v1alpha1.Presence) {
	healthy := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionHealthy)
	isUnable := asksForAction(p) && !slices.Contains(advisoryReasons, s.Reason) && !IsPartlyDiverted(s.Reason) && !needsUserAction(s.Reason) ||
		s.Reason == v1alpha1.ReasonNodeAtRisk || s.Reason == v1alpha1.ReasonStoreAway
	if healthy == nil || healthy.Status != metav1.ConditionTrue || !isUnable {
		return
	}
	healthy.Status, healthy.Reason, healthy.LastTransitionTime = metav1.ConditionUnknown, v1alpha1.ReasonCannotAct, s.now
	healthy.Message = "No member is known to have failed, but Rollcall couldn't handle a failure. " + problem.OfReason(s.PresenceStatus, s.Reason).Message()
	if before := meta.FindStatusCondition(last, v1alpha1.ConditionHealthy); before != nil && before.Status == metav1.ConditionUnknown {
		healthy.LastTransitionTime = before.LastTransitionTime
	}
}
