package outcomes

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// The waits ease if the typical wait is easingFactor times the mean of the last recentPeriod.
	recentPeriod, easingFactor = 1500 * time.Millisecond, 3
	// An address counts as a proxy for many clients if it sends proxyRatio times as many requests as all others.
	proxyRatio = 10
)

// answerTimes describes the waits for the answers in the window.
func (w *Window) answerTimes() (a wire.AnswerTimes) {
	s := &w.sum
	for bucket, answers := range s.AnswerWaits {
		a.Count += int(answers)
		for i := 0; i < wire.LateLimits && wire.LateLimit(i) < WaitLimit(bucket); i++ {
			a.Late[i] += int32(answers)
		}
	}
	if a.Count == 0 {
		return a
	}
	a.Typical, _ = typicalWait(s.ByConn)
	if a.Typical < policy.MinSlowWait {
		return a
	}
	var others int
	a.OthersTypical, others = typicalWait(withoutLongestWait(s.ByAddress))
	if others < max(minOtherRequests, a.Count/proxyRatio) {
		a.OthersTypical, _ = typicalWait(withoutLongestWait(s.ByConn))
	}
	a.IsEasing = easingFactor*w.recentWait() < a.Typical
	return a
}

// recentWait returns the mean wait of the requests that have ended in the last recentPeriod, or zero. While clients
// wait, that period ends with the last answer, because a slow application answers rarely. The window must not be empty.
func (w *Window) recentWait() time.Duration {
	var ended, micros uint64
	since := w.readAt.Add(-recentPeriod)
	if w.HasOpenRequests {
		since = w.steps[len(w.steps)-1].at.Add(-recentPeriod)
	}
	for i := len(w.steps) - 1; i >= 0 && w.steps[i].at.After(since); i-- {
		s := &w.steps[i]
		ended, micros = ended+s.Ended(), micros+s.AnswerWaitMicros+s.AbandonWaitMicros
	}
	return time.Duration(micros/max(1, ended)) * time.Microsecond
}

// typicalWait returns the median of the groups' mean waits, weighted by their requests, and the number of requests.
func typicalWait(groups [Groups]Tally) (_ time.Duration, requests int) {
	meanMillis := func(g Tally) uint32 { return g.WaitMillis / max(1, g.Ended) }
	for _, g := range groups {
		requests += int(g.Ended)
	}
	slices.SortFunc(groups[:], func(a, b Tally) int { return cmp.Compare(meanMillis(a), meanMillis(b)) })
	median := 0
	for seen := int(groups[0].Ended); 2*seen < requests; seen += int(groups[median].Ended) {
		median++
	}
	return time.Duration(meanMillis(groups[median])) * time.Millisecond, requests
}

// withoutLongestWait empties the group that has waited longest in all.
func withoutLongestWait(groups [Groups]Tally) [Groups]Tally {
	longest := 0
	for i, g := range groups {
		if g.WaitMillis > groups[longest].WaitMillis {
			longest = i
		}
	}
	groups[longest] = Tally{}
	return groups
}
