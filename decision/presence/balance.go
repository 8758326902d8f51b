package presence

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/plan"
)

// setBalancedCondition sets the Balanced condition, or removes it if the Presence doesn't set
// servers.rebalance.
func (s statusEditor) setBalancedCondition(b plan.BalanceStatus) {
	if b.Reason == "" {
		s.remove(v1alpha1.ConditionBalanced)
		return
	}
	s.set(v1alpha1.ConditionBalanced, conditionStatus(b.Reason == v1alpha1.ReasonBalanced), b.Reason, b.Message)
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
