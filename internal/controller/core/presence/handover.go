package presence

import (
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
	"github.com/rollcall-dev/rollcall/internal/policy"
)

// withHandoverProblem returns a setter for the condition KernelAsked that adds why no request is handed over. A
// problem of the severers keeps its reason.
func withHandoverProblem(group *assess.MemberGroup, set conditionSetter) conditionSetter {
	why, explanation := handoverProblem(group)
	if why == "" {
		return set
	}
	return func(kind string, status metav1.ConditionStatus, reason, message string) {
		if reason == v1alpha1.ReasonKernelAsked {
			set(kind, metav1.ConditionFalse, why, explanation)
		} else {
			set(kind, status, reason, truncateMessage(message+" "+explanation))
		}
	}
}

func handoverProblem(group *assess.MemberGroup) (reason, message string) {
	switch {
	case !group.HandsOver():
	case group.Handovers.Obstacle == policy.ReceiverFailed:
		return v1alpha1.ReasonHandoverStopped, group.ExplainHandoverObstacle()
	case len(group.Pods) <= policy.MinHandoverPeers:
		return v1alpha1.ReasonCannotHandOver, fmt.Sprintf("A handover needs three pods, and the Presence has %d. "+
			"Rollcall hands no request to the last pod that works. Add pods, or remove servers.failover.handover.", len(group.Pods))
	case group.Handovers.Obstacle == policy.NoSparePod:
		return v1alpha1.ReasonCannotHandOver, group.ExplainHandoverObstacle()
	}
	return "", ""
}
