package presence

import (
	"fmt"
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// requestsProblem returns a problem if a pod's requests fail and Rollcall ignores these errors, or if the
// severer can't count the requests of some pods. The problem only informs the user, and doesn't stop failover.
func requestsProblem(group *assess.MemberGroup) problem.Problem {
	var uncounted []string
	for _, name := range slices.Sorted(slices.Values(group.Members)) {
		if group.IsJoiningOrLeaving(name) {
			continue
		}
		if errors := group.Judgement.Verdicts[name].IgnoredErrors; errors != "" {
			return problem.Newf(v1alpha1.ReasonErrorsIgnored, "The requests of %s fail: %s.", name, errors)
		}
		if group.Evidence[name].Kernel.CannotCountRequests != "" {
			uncounted = append(uncounted, name)
		}
	}
	if len(uncounted) == 0 {
		return problem.Problem{}
	}
	return problem.Newf(v1alpha1.ReasonRequestsNotCounted,
		"The severer doesn't count the requests of %d of %d servers, so Rollcall misses a pod that fails only some. "+
			"Rollcall judges them by probes and waiting clients. The cause for %s: %s.",
		len(uncounted), len(group.Members), uncounted[0], group.Evidence[uncounted[0]].Kernel.CannotCountRequests)
}

// brokenPodProblem names the first pod that stays in service although it fails its clients, and says why.
func brokenPodProblem(group *assess.MemberGroup) (p problem.Problem) {
	broken := 0
	for i := range group.PlanPodStates {
		if s := &group.PlanPodStates[i]; s.Verdict.LooksBroken() && !s.OutOfService {
			broken++
			if broken == 1 {
				p = problem.Newf(v1alpha1.ReasonRequestsFail, "The pod %s fails its clients. %s.", s.Name, group.DescribeTrouble(s))
			}
		}
	}
	if broken > 1 {
		p.Cause += fmt.Sprintf(" In all, %d pods fail their clients.", broken)
	}
	return p
}

// badRevisionProblem names the first pod that keeps its clients, because its revision may be the cause of its trouble.
func badRevisionProblem(group *assess.MemberGroup) problem.Problem {
	for i := range group.PlanPodStates {
		if s := &group.PlanPodStates[i]; s.Verdict.HasBadRevision() {
			symptom := "are slow"
			if s.Verdict.LooksBroken() {
				symptom = "fail requests"
			}
			return problem.Newf(v1alpha1.ReasonBadRevision, "The new pods %s %s, and older pods work. Rollcall only reports that, so that a release gate sees it. "+
				"The pod %s is an example. %s.", s.Verdict.BadRevision.Description, symptom, s.Name, s.Verdict.Message)
		}
	}
	return problem.Problem{}
}
