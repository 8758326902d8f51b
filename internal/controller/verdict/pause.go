package verdict

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// trackStall sets StalledSince, LongestPause and StallCausedByNode of a failed server.
func (j *serverJudge) trackStall(v *Verdict, e *ServerEvidence, last Verdict) {
	if !v.State.IsFailed() {
		return
	}
	if since, ok := j.pod.HiddenStall(j.controller.Now, v.Reason == ReasonClientsUnanswered, v.Reason == ReasonAnswersErrors); ok {
		v.StalledSince = cmp.Or(last.StalledSince, since)
	} else {
		v.StalledSince = j.stalledSince(last.StalledSince)
	}
	if v.State != Overloaded {
		return // the process has ended, so the stall was not a pause
	}
	v.LongestPause = last.LongestPause
	if last.State == Overloaded && last.Reason != ReasonAnswersLate && !last.StalledSince.IsZero() && !v.StalledSince.Equal(last.StalledSince) {
		v.LongestPause = max(v.LongestPause, j.controller.Now.Sub(last.StalledSince))
	}
	v.StallCausedByNode = last.StallCausedByNode || e.IsApplicationServer && policy.IsCausedByNode(v.StalledSince, e.NeighborStallTimes)
	if v.StallCausedByNode {
		v.Message += ". Pods of other Presences on " + e.Node + " stalled at the same time, so the cause is probably the node"
	}
}

// stalledSince returns the time by which the server had stopped answering. It returns zero unless more
// observers get no answer than get one. last is the result of the previous call.
func (j *serverJudge) stalledSince(last time.Time) time.Time {
	var silent []time.Time
	for _, v := range slices.Concat(j.hung, j.unreachable) {
		silent = append(silent, v.firstSeenAt.Add(-max(HungAfter, j.policy.MaxAnswerTime))) // subtract the time that observers wait before they report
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
		last = silent[len(silent)/2] // use the median, because a single observer's probe may be stuck for an unrelated reason
	}
	for _, v := range answered { // the stall can't have begun before an observer started to get answers
		last = timing.Latest(last, v.firstSeenAt)
	}
	return last
}
