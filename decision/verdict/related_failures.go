package verdict

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// memberFailure describes a pod or a node that has failed.
type memberFailure struct {
	name         string
	failedAt     time.Time
	clientsMoved bool
	unreachable  bool
	// hasNoCapacity is true if the member certainly serves no client.
	hasNoCapacity bool
}

// relatedFailures returns the failures that may have a common cause. Only these count toward the limits on
// simultaneous failures. until is when the next of them stops counting if nothing else happens, or zero if
// none will.
//
// Failures with a common cause follow each other closely. The cause can also be the clients that moved away
// from the first pod. If those clients have moved and no other pod fails within RelatedFailureWindow,
// the remaining pods can evidently handle them, so the failure stops counting. If the clients couldn't
// move, the failure counts until FailureTTL has passed.
func relatedFailures(now time.Time, failures []memberFailure) (related []memberFailure, until time.Time) {
	slices.SortFunc(failures, func(a, b memberFailure) int {
		return cmp.Or(b.failedAt.Compare(a.failedAt), cmp.Compare(a.name, b.name))
	})
	for _, failure := range failures {
		end := failure.failedAt.Add(FailureTTL)
		if failure.clientsMoved {
			end = failure.failedAt.Add(RelatedFailureWindow)
		}
		if failure.clientsMoved && len(related) > 0 {
			if later := related[len(related)-1]; later.failedAt.Before(end) {
				// This failure counts for as long as the failure that followed it does.
				related = append(related, failure)
			}
		} else if now.Before(end) {
			related, until = append(related, failure), timing.Earliest(until, end)
		}
	}
	return related, until
}

// failoverDelayedUntil returns the time before which no new failover should begin, or zero if there is no
// need to wait.
//
// Failover is delayed if the failure of all Suspect members would exceed maxFailed, because failover would then be
// stopped. suspectedAt holds the times at which members became Suspect, and related holds the failures that may have
// the same cause.
//
// The delay lasts for limit, and starts at the earlier of two times. The first is the newest related failure. The
// second is when the nth newest Suspect member became Suspect, where n more failures would exceed maxFailed.
func (c *memberCounts) failoverDelayedUntil(suspectedAt []time.Time, related []memberFailure, limit time.Duration) time.Time {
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
func (j *Judgement) updateBrake(controller ControllerState, last Brake, c *memberCounts, failures []memberFailure) {
	related, until := relatedFailures(controller.Now, failures)
	c.failed = related
	for _, failure := range failures { // related is a subsequence of failures
		if len(related) > 0 && related[0] == failure {
			related = related[1:]
			continue
		}
		v := j.Verdicts[failure.name]
		v.IsOldFailure = true
		j.Verdicts[failure.name] = v
	}
	brake, next := controller.nextBrake(last, c)
	j.Brake, j.RecheckAt = brake, timing.Earliest(j.RecheckAt, next, until)
}

// defaultMaxFailed returns how many of total members may fail at once, by default.
func defaultMaxFailed(total int) int { return MaxFailedPercent * total / 100 }
