package verdict

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// A server that stalls may hang, or only pause, as in a garbage collection. The two look the same until
// the pause ends. So Rollcall closes a service's connections only after the longest pause that it expects.
const (
	// DefaultPause is the longest pause that Rollcall expects of a service at first.
	DefaultPause = 4 * time.Second
	// MaxPause is the longest one that it learns to expect. A longer stall is a hang, even if it ends.
	MaxPause = 15 * time.Second
	// PauseTolerance covers the error in the measured length of a pause.
	PauseTolerance = 400 * time.Millisecond
	// RememberPause is how long Rollcall expects a long pause to come again.
	RememberPause = 7 * 24 * time.Hour
	// stalledTogether is the longest time between the stalls of two servers that have a common cause.
	stalledTogether = time.Second
)

// ExpectedPause is what Rollcall has learned about the pauses of a Presence's servers. The zero value
// means that it has seen none longer than DefaultPause.
type ExpectedPause struct {
	Length time.Duration `snapshot:"Length"`
	// LearnedAt is when a server last recovered from a pause of nearly this length.
	LearnedAt time.Time `snapshot:"LearnedAt"`
}

// Learn returns what to expect after a server has recovered from a pause by itself. The next pause may be
// a quarter longer.
func (p ExpectedPause) Learn(now time.Time, pause time.Duration) ExpectedPause {
	if pause <= DefaultPause+PauseTolerance || pause > MaxPause {
		return p
	}
	return p.Merge(now, ExpectedPause{min((pause + pause/4).Round(time.Second), MaxPause), now.Truncate(time.Second)})
}

// Merge returns the longer of two expectations. It ignores those that are too old.
func (p ExpectedPause) Merge(now time.Time, other ExpectedPause) (longest ExpectedPause) {
	for _, e := range [...]ExpectedPause{p, other} {
		e.Length = min(e.Length, MaxPause)
		longer := e.Length > longest.Length || e.Length == longest.Length && e.LearnedAt.After(longest.LearnedAt)
		if longer && e.Length > DefaultPause && now.Sub(e.LearnedAt) < RememberPause {
			longest = e
		}
	}
	return longest
}

// For returns how long a server may stall before its connections are closed. If its node is the cause,
// the pauses of the service say little, and the clients of several services are at stake.
func (p ExpectedPause) For(v Verdict) time.Duration {
	if v.StalledWithNode {
		return max(p.Length, 2*DefaultPause)
	}
	return max(p.Length, DefaultPause)
}

// trackStall sets Stalled, LongestPause and StalledWithNode of a failed server.
func (j *serverJudge) trackStall(v *Verdict, e *ServerEvidence, last Verdict) {
	if !v.State.Bad() {
		return
	}
	v.Stalled = j.stalledSince(last.Stalled)
	if v.State != Overloaded {
		return // the process has ended, so this was no pause
	}
	v.LongestPause = last.LongestPause
	if last.State == Overloaded && !last.Stalled.IsZero() && !v.Stalled.Equal(last.Stalled) {
		v.LongestPause = max(v.LongestPause, j.w.Now.Sub(last.Stalled))
	}
	v.StalledWithNode = last.StalledWithNode || e.Service && !v.Stalled.IsZero() &&
		slices.ContainsFunc(e.NodeStalls, func(at time.Time) bool { return at.Sub(v.Stalled).Abs() <= stalledTogether })
	if v.StalledWithNode {
		v.Message += ". Pods of other Presences on " + e.Node + " stalled at the same time, so the cause is probably the node"
	}
}

// stalledSince returns when the server stopped answering, at the latest. last is the previous result. It
// returns zero unless more observers are without an answer than with one.
func (j *serverJudge) stalledSince(last time.Time) time.Time {
	var silent []time.Time
	for _, v := range slices.Concat(j.hung, j.unreachable) {
		silent = append(silent, v.seen.Add(-max(HungAfter, j.p.AnswerTime))) // they report after this time
	}
	for _, v := range j.refused {
		silent = append(silent, v.seen)
	}
	answered := slices.Concat(j.ok, j.slow)
	switch {
	case len(silent) == 0 && len(answered) == 0 && len(j.unasked) == 0 && j.queued == 0:
		return last // no observer can tell
	case len(silent) <= len(answered):
		return time.Time{}
	case last.IsZero():
		slices.SortFunc(silent, time.Time.Compare)
		last = silent[len(silent)/2] // one observer's question may be stuck for another reason
	}
	for _, v := range answered { // an observer that has begun to get answers shows progress
		last = timing.Latest(last, v.seen)
	}
	return last
}
