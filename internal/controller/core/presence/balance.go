package presence

import (
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
)

// setBalancedCondition sets the Balanced condition, or removes it if the Presence doesn't set
// servers.rebalance.
func setBalancedCondition(s *v1alpha1.PresenceStatus, group *assess.MemberGroup, set conditionSetter) {
	switch b := group.PlanDecision.Balance; b.Reason {
	case "":
		meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ConditionBalanced)
	case v1alpha1.ReasonBalanced:
		set(v1alpha1.ConditionBalanced, metav1.ConditionTrue, b.Reason, b.Message)
	default:
		set(v1alpha1.ConditionBalanced, metav1.ConditionFalse, b.Reason, truncateMessage(b.Message))
	}
}

// needsUserAction reports whether a reason of the Balanced condition describes a problem that only a user can
// fix.
func needsUserAction(reason string) bool {
	switch reason {
	case v1alpha1.ReasonSessionAffinity, v1alpha1.ReasonConnectionsUnknown, v1alpha1.ReasonClientsReturn:
		return true
	}
	return false
}
