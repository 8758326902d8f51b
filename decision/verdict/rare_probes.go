package verdict

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// HurryDelay applies with probe.interval, where observers probe a healthy pod rarely, and speed up ("hurry")
// when it becomes Suspect. It is how long they may need to learn of that state, and to report the result of a new
// probe. It doesn't include their wait for the answer.
const HurryDelay = 3 * time.Second

// areAnswersCurrent reports whether the observers have had time to probe the pod since the kernel's report.
// Observers that probe rarely send a new probe only after the pod has become Suspect. Until then, their good results
// may be older than the hang.
func (j *voteJudge) areAnswersCurrent(e *PodEvidence) bool {
	if e.ProbeInterval == 0 {
		return true
	}
	reportedAt := timing.Latest(e.Kernel.FirstSeenAt, e.Kernel.ObserverStartedAt.Add(ObserverWarmup))
	return j.isDueElseRecheck(reportedAt.Add(j.policy.hungAfter() + HurryDelay))
}

// dropOutdatedFailures removes the votes for a failure that may be out of date, because another observer has begun to
// get answers since. It applies only until all observers have had time to probe again.
//
// Only the vote of an observer that probes rarely can be out of date. An observer does so if it has reported the
// failure for longer than wire.MaxHurry, or if the pod has never answered it. Without this rule, the old refusals of
// a starting pod would prove it Dead as soon as it answers the first observer.
func (j *podJudge) dropOutdatedFailures(e *PodEvidence) {
	if e.ProbeInterval == 0 || len(j.ok) == 0 {
		return
	}
	answersSince := nthVoteTime(j.ok, len(j.ok))
	checkedAt := answersSince.Add(e.ProbeInterval*time.Duration(len(e.AssignedObservers)) + HurryDelay)
	if !j.controller.Now.Before(checkedAt) {
		return
	}
	isOutdated := func(v vote) bool {
		if v.firstSeenAt.After(answersSince) || usableObservation(v.Name, e).PodHasAnswered && answersSince.Sub(v.firstSeenAt) < wire.MaxHurry {
			return false
		}
		j.recheckAt = timing.Earliest(j.recheckAt, checkedAt)
		return true
	}
	j.slow = slices.DeleteFunc(j.slow, isOutdated)
	j.refused = slices.DeleteFunc(j.refused, isOutdated)
	j.unreachable = slices.DeleteFunc(j.unreachable, isOutdated)
	j.rejectedCount, j.onlyNewConnectionsFailCount = min(j.rejectedCount, len(j.refused)), min(j.onlyNewConnectionsFailCount, len(j.unreachable))
}

// ignoreReadinessErrors keeps the errors of a readiness probe from counting as failures. A pod uses such errors to tell
// Kubernetes that it wants no clients, for example as a standby, or while it warms up or drains. The result is one of
// these errors, or "".
func (j *podJudge) ignoreReadinessErrors(e *PodEvidence) (response string) {
	if !e.UsesReadinessProbe {
		return ""
	}
	j.slow = slices.DeleteFunc(j.slow, func(v vote) bool {
		if v.errorResponse != "" {
			response, j.cannotProbeVotes = v.errorResponse, append(j.cannotProbeVotes, v)
		}
		return v.errorResponse != ""
	})
	return response
}

// explainUnreadiness corrects the reason of a pod that answers its readiness probe only with errors.
func (v *Verdict) explainUnreadiness(response string) {
	if response != "" && v.Reason == ReasonCannotProbe {
		v.Reason = ReasonNotReady
		v.Message = fmt.Sprintf("It answers %s to its readiness probe. That isn't a hang, so Rollcall leaves it to the kubelet", response)
	}
}
