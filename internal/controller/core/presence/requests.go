package presence

import (
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
)

// withRequestNotes returns a setter that adds what the counts of requests show, unless KernelAsked has a problem to report.
func withRequestNotes(group *assess.MemberGroup, set conditionSetter) conditionSetter {
	return func(kind string, status metav1.ConditionStatus, reason, message string) {
		if kind == v1alpha1.ConditionKernelAsked && reason == v1alpha1.ReasonKernelAsked {
			if noteReason, note := requestNote(group); noteReason != "" {
				reason, message = noteReason, truncateMessage(note)
			}
		}
		set(kind, status, reason, message)
	}
}

func requestNote(group *assess.MemberGroup) (reason, message string) {
	var uncounted []string
	for _, name := range slices.Sorted(slices.Values(group.Members)) {
		if errors := group.Judgement.Verdicts[name].IgnoredErrors; errors != "" {
			return v1alpha1.ReasonErrorsIgnored, fmt.Sprintf("The requests of %s fail: %s. Set servers.failover.onErrors to take such a pod out of service.", name, errors)
		}
		if group.Evidence[name].Kernel.CannotCountRequests != "" {
			uncounted = append(uncounted, name)
		}
	}
	if len(uncounted) == 0 {
		return "", ""
	}
	return v1alpha1.ReasonRequestsNotCounted, fmt.Sprintf("The severer doesn't count the requests of %d of %d servers, so Rollcall misses a pod that fails only some. "+
		"Rollcall judges them by probes and waiting clients. The cause for %s: %s.", len(uncounted), len(group.Members), uncounted[0], group.Evidence[uncounted[0]].Kernel.CannotCountRequests)
}
