package verdict

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// A server that stalls may hang, or only pause, as in a garbage collection. The two look the same until
// the pause ends. So Rollcall closes a service's connections only after the longest pause that it expects.
const (
	// DefaultExpectedPause is the longest pause that Rollcall expects of a service at first.
	DefaultExpectedPause = 4 * time.Second
	// MaxExpectedPause is the longest pause that Rollcall learns to expect. A longer stall is a hang, even if
	// it ends.
	MaxExpectedPause = 15 * time.Second
	// PauseMeasurementError is the margin allowed for errors in the measured length of a server's pause.
	PauseMeasurementError = 400 * time.Millisecond
	// LearnedPauseTTL is how long Rollcall remembers a long pause of a server, and keeps allowing for pauses
	// of that length.
	LearnedPauseTTL = 7 * 24 * time.Hour
	// stallCorrelationWindow is the longest time between the stalls of two servers that have a common cause.
	stallCorrelationWindow = time.Second
)

// ExpectedPause is the longest pause, such as for garbage collection, that Rollcall expects from a Presence's
// servers, based on earlier pauses. The zero value means that no pause was longer than DefaultExpectedPause.
type ExpectedPause struct {
	Length time.Duration
	// LastObservedAt is when a server last recovered from a pause of nearly this length.
	LastObservedAt time.Time
}

// Learn returns the expected pause after a server has recovered from a pause by itself. It assumes that the
// next pause may be a quarter longer.
func (p ExpectedPause) Learn(now time.Time, pause time.Duration) ExpectedPause {
	if pause <= DefaultExpectedPause+PauseMeasurementError || pause > MaxExpectedPause {
		return p
	}
	return p.Merge(now, ExpectedPause{min((pause + pause/4).Round(time.Second), MaxExpectedPause), now.Truncate(time.Second)})
}

// Merge returns the longer of two expected pauses. It ignores a pause that was learned too long ago
// (LearnedPauseTTL).
func (p ExpectedPause) Merge(now time.Time, other ExpectedPause) (longest ExpectedPause) {
	for _, e := range [...]ExpectedPause{p, other} {
		e.Length = min(e.Length, MaxExpectedPause)
		longer := e.Length > longest.Length || e.Length == longest.Length && e.LastObservedAt.After(longest.LastObservedAt)
		if longer && e.Length > DefaultExpectedPause && now.Sub(e.LastObservedAt) < LearnedPauseTTL {
			longest = e
		}
	}
	return longest
}

// StallTimeout returns how long a server may stall before its connections are closed. The timeout is longer
// if the node caused the stall, because the server's earlier pauses then predict little, and the clients of
// several services are affected.
func (p ExpectedPause) StallTimeout(v Verdict) time.Duration {
	if v.StallCausedByNode {
		return max(p.Length, 2*DefaultExpectedPause)
	}
	return max(p.Length, DefaultExpectedPause)
}

// trackStall sets StalledSince, LongestPause and StallCausedByNode of a failed server.
func (j *serverJudge) trackStall(v *Verdict, e *ServerEvidence, last Verdict) {
	if !v.State.IsFailed() {
		return
	}
	v.StalledSince = j.stalledSince(last.StalledSince)
	if v.State != Overloaded {
		return // the process has ended, so the stall was not a pause
	}
	v.LongestPause = last.LongestPause
	if last.State == Overloaded && !last.StalledSince.IsZero() && !v.StalledSince.Equal(last.StalledSince) {
		v.LongestPause = max(v.LongestPause, j.controller.Now.Sub(last.StalledSince))
	}
	v.StallCausedByNode = last.StallCausedByNode || e.IsApplicationServer && !v.StalledSince.IsZero() &&
		slices.ContainsFunc(e.NeighborStallTimes, func(at time.Time) bool { return at.Sub(v.StalledSince).Abs() <= stallCorrelationWindow })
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
