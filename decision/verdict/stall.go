package verdict

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// trackStall sets StalledSince of a failed pod. It stays zero for ReasonRequestsFail, because failed requests alone
// show no stall. Without a stall, the severer resets no connection.
func (j *podJudge) trackStall(v *Verdict, last Verdict) {
	if !v.State.IsFailed() || v.Reason == ReasonRequestsFail {
		return
	}
	if since, ok := j.pod.HiddenStall(j.controller.Now, v.Reason == ReasonClientsUnanswered, v.Reason == ReasonAnswersErrors); ok {
		v.StalledSince = cmp.Or(last.StalledSince, since)
	} else {
		v.StalledSince = j.stalledSince(last.StalledSince)
	}
}

// stalledSince returns the time by which the pod had stopped answering. It returns zero unless more
// observers get no answer than get one. last is the result of the previous call.
func (j *voteJudge) stalledSince(last time.Time) time.Time {
	var silent []time.Time
	for _, v := range slices.Concat(j.hung, j.unreachable) {
		// Subtract the time that observers wait before they report.
		silent = append(silent, v.firstSeenAt.Add(-j.policy.hungAfter()))
	}
	for _, v := range j.refused {
		silent = append(silent, v.firstSeenAt)
	}
	answered := slices.Concat(j.ok, j.slow)
	switch {
	case len(silent) == 0 && len(answered) == 0 && len(j.cannotProbeVotes) == 0 && j.waitingForWorkerCount == 0:
		return last // no observer has a usable report
	case len(silent) <= len(answered):
		return time.Time{}
	case last.IsZero():
		slices.SortFunc(silent, time.Time.Compare)
		// Use the median, because a single observer's probe may be stuck for an unrelated reason.
		last = silent[len(silent)/2]
	}
	for _, v := range answered { // the stall can't have begun before an observer started to get answers
		last = timing.Latest(last, v.firstSeenAt)
	}
	return last
}
