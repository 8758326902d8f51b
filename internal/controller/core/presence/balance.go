package presence

import (
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
)

// balanced sets the condition Balanced. Without servers.rebalance, there is none.
func balanced(s *v1alpha1.PresenceStatus, p *judge.MemberGroup, set setter) {
	switch b := p.Decision.Balance; b.Reason {
	case "":
		meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ConditionBalanced)
	case v1alpha1.ReasonBalanced:
		set(v1alpha1.ConditionBalanced, metav1.ConditionTrue, b.Reason, b.Message)
	default:
		set(v1alpha1.ConditionBalanced, metav1.ConditionFalse, b.Reason, shorten(b.Message))
	}
}

// hopeless tells whether a reason of Balanced stays until a person changes something.
func hopeless(reason string) bool {
	switch reason {
	case v1alpha1.ReasonSessionAffinity, v1alpha1.ReasonConnectionsUnknown, v1alpha1.ReasonClientsReturn:
		return true
	}
	return false
}
