package verdict

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// memberFailure describes a server or a node that has failed.
type memberFailure struct {
	name         string
	failedAt     time.Time
	clientsMoved bool
	unreachable  bool
}

// relatedFailures returns the failures that may have a common cause. The limits on failures at once count only
// these. The others are old. until is when the next failure becomes old if nothing else happens. Zero:
// never.
//
// If servers have a common cause to fail, they fail soon after each other. The clients that moved from the
// first server can also be the cause. So if clients have moved and no other server fails within
// RelatedFailureWindow, the other servers can handle these clients. If the clients couldn't move, Rollcall can't
// know this, and a failure only becomes old after FailureTTL.
func relatedFailures(now time.Time, failures []memberFailure) (related []memberFailure, until time.Time) {
	slices.SortFunc(failures, func(a, b memberFailure) int {
		return cmp.Or(b.failedAt.Compare(a.failedAt), cmp.Compare(a.name, b.name))
	})
	for _, l := range failures {
		end := l.failedAt.Add(FailureTTL)
		if l.clientsMoved {
			end = l.failedAt.Add(RelatedFailureWindow)
		}
		if l.clientsMoved && len(related) > 0 {
			if next := related[len(related)-1]; next.failedAt.Before(end) {
				related = append(related, l) // l is related for as long as next is
			}
		} else if now.Before(end) {
			related, until = append(related, l), timing.Earliest(until, end)
		}
	}
	return related, until
}

// holdUntil returns the time before which no new failover should begin. Zero: failover can begin now.
//
// Failover waits if more members are Suspect than may still fail, because the brake may be about to stop it.
// suspectedAt has the times at which the members became Suspect. related has the failures that can have the
// same cause. After the latest of these, failover waits for limit at most.
func (c *memberCounts) holdUntil(suspectedAt []time.Time, related []memberFailure, limit time.Duration) time.Time {
	mayFail := max(0, max(1, c.maxFailed)-len(c.failed))
	if len(related) == 0 || len(suspectedAt) <= mayFail {
		return time.Time{}
	}
	slices.SortFunc(suspectedAt, func(a, b time.Time) int { return b.Compare(a) })
	return timing.Earliest(suspectedAt[mayFail], related[0].failedAt).Add(limit)
}

func (c *memberCounts) unreachableFailures() []memberFailure {
	return slices.DeleteFunc(slices.Clone(c.failed), func(l memberFailure) bool { return !l.unreachable })
}

// updateBrake computes the brake from the counts and the failures, and sets Verdict.IsOldFailure.
func (j *Judgement) updateBrake(w ControllerState, last Brake, c *memberCounts, failures []memberFailure) {
	related, until := relatedFailures(w.Now, failures)
	c.failed = related
	for _, l := range failures { // related has the same order
		if len(related) > 0 && related[0] == l {
			related = related[1:]
			continue
		}
		v := j.Verdicts[l.name]
		v.IsOldFailure = true
		j.Verdicts[l.name] = v
	}
	brake, next := w.nextBrake(last, c)
	j.Brake, j.RecheckAt = brake, timing.Earliest(timing.Earliest(j.RecheckAt, next), until)
}

// defaultMaxFailed returns how many of total members may fail at once, by default.
func defaultMaxFailed(total int) int { return MaxFailedPercent * total / 100 }
