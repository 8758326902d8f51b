package verdict

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Combine merges the pods' brake b with the nodes' brake, other. The result stops failover if either of
// the two does.
func (b Brake) Combine(other Brake) Brake {
	if b.FailoverStopped && !b.ExemptsUnresponsive || !other.FailoverStopped {
		b.ChangedAt = timing.Latest(b.ChangedAt, other.ChangedAt)
		return b
	}
	other.DelayFailoverUntil = b.DelayFailoverUntil // failover of pods isn't delayed by pending verdicts on nodes
	return other
}

// areStoreRecordsReliable reports whether a missing record in etcd means that its owner is gone. It returns false
// while etcd is down, and until every running server has had time to renew its record.
func (s ControllerState) areStoreRecordsReliable() bool {
	return s.StoreUnavailableFor < StoreOutageLimit && !s.Now.Before(s.StoreRecoveredAt.Add(StoreOutageLimit))
}

// storeReliabilityChangesAt returns when the result of areStoreRecordsReliable will change, assuming that
// etcd stays up or stays down. It returns zero if the result won't change.
func (s ControllerState) storeReliabilityChangesAt() time.Time {
	switch {
	case s.StoreUnavailableFor > 0 && s.StoreUnavailableFor < StoreOutageLimit:
		return s.Now.Add(StoreOutageLimit - s.StoreUnavailableFor)
	case s.StoreUnavailableFor == 0 && !s.areStoreRecordsReliable():
		return s.StoreRecoveredAt.Add(StoreOutageLimit)
	}
	return time.Time{}
}

// memberCounts counts the healthy and failed members of a group, to decide whether failover must stop. The
// group is either the pods of a Presence, or all nodes.
type memberCounts struct {
	memberKind     string // "servers" or "nodes"
	total, healthy int
	failed         []memberFailure // excludes old failures (Verdict.IsOldFailure)
	maxFailed      int             // how many members may fail at once
	minHealthy     int             // how many members must be healthy
	// countsOnlyCapacity is true if failures with memberFailure.hasNoCapacity don't count toward maxFailed. Taking such
	// a member out of service costs no capacity.
	countsOnlyCapacity bool
}

// brakeReason returns a reason and a message if too many members have failed or too few are healthy, so that
// failover must stop. Otherwise it returns empty strings.
func (c *memberCounts) brakeReason() (reason, message string) {
	names := make([]string, 0, len(c.failed))
	for _, failure := range c.failed {
		if !failure.hasNoCapacity || !c.countsOnlyCapacity {
			names = append(names, failure.name)
		}
	}
	switch failed := len(names); {
	case failed > max(1, c.maxFailed):
		slices.Sort(names)
		if len(names) > 5 {
			names = append(names[:5], "…")
		}
		return BrakeTooManyLost, fmt.Sprintf("%d of %d %s have failed (%s). The limit is %d.",
			failed, c.total, c.memberKind, strings.Join(names, ", "), max(1, c.maxFailed))
	case c.total > 0 && c.healthy < c.minHealthy:
		return BrakeTooFewHealthy, fmt.Sprintf("%d of %d %s are healthy. At least %d must be.",
			c.healthy, c.total, c.memberKind, c.minHealthy)
	}
	return "", ""
}

// nextBrake decides whether failover is stopped. It also returns when to decide again if nothing changes
// before. While the controller starts or etcd is down, it ignores the counts, because healthy members can
// then seem to have failed.
func (s ControllerState) nextBrake(prev Brake, c *memberCounts) (Brake, time.Time) {
	b := Brake{
		ThresholdStopReason: prev.ThresholdStopReason,
		CauseClearedAt:      prev.CauseClearedAt,
		MembersStarted:      prev.MembersStarted,
		ChangedAt:           prev.ChangedAt,
	}
	var latchedMessage string
	if s.WarmedUp && s.areStoreRecordsReliable() {
		latchedMessage = b.updateThresholdStop(s.Now, c)
	}
	switch {
	case s.FailoverPaused:
		b.Reason, b.Message = BrakePaused, "Rollcall is paused."
	case s.StoreUnavailableFor >= StoreOutageLimit:
		b.Reason, b.Message = BrakeStoreUnavailable, fmt.Sprintf("Rollcall's etcd hasn't answered for %v.", StoreOutageLimit)
	case !s.areStoreRecordsReliable():
		b.Reason, b.Message = BrakeStoreUnavailable, fmt.Sprintf("Rollcall's etcd has been back for less than %v.", StoreOutageLimit)
	case !s.WarmedUp:
		b.Reason, b.Message = BrakeWarmingUp, "The controller has just started."
	case b.ThresholdStopReason != "":
		b.Reason, b.Message = b.ThresholdStopReason, latchedMessage
	}
	b.FailoverStopped = b.Reason != ""
	if b.FailoverStopped != prev.FailoverStopped {
		b.ChangedAt = s.Now
	}
	next := s.storeReliabilityChangesAt()
	if resumeAt := b.CauseClearedAt.Add(b.resumeDelay()); !b.CauseClearedAt.IsZero() && resumeAt.After(s.Now) {
		next = timing.Earliest(next, resumeAt)
	}
	return b, next
}

// resumeDelay returns how long failover stays stopped after the cause of the stop is gone.
//
// After too many failures, the delay is BrakeReleaseDelay. If too few pods are healthy, the cause is often
// a single pod that answers late for a moment, while many clients connect to it. Clients of a hung pod
// shouldn't wait ten seconds because of that. So the delay is then as long as failover was stopped, but at
// least MinBrakeReleaseDelay and at most BrakeReleaseDelay.
func (b *Brake) resumeDelay() time.Duration {
	if b.ThresholdStopReason == BrakeTooFewHealthy {
		return min(max(b.CauseClearedAt.Sub(b.ChangedAt), MinBrakeReleaseDelay), BrakeReleaseDelay)
	}
	return BrakeReleaseDelay
}

// updateThresholdStop starts or ends the stop of failover that is caused by too many failed or too few
// healthy members. It returns the message that explains ThresholdStopReason.
func (b *Brake) updateThresholdStop(now time.Time, c *memberCounts) string {
	reason, message := c.brakeReason()
	// Members that were still starting haven't failed, so failover can resume without a delay.
	wasStarting := !b.MembersStarted
	b.MembersStarted = b.MembersStarted || reason == "" || len(c.failed) > 0
	switch {
	case reason != "":
		b.ThresholdStopReason, b.CauseClearedAt = reason, time.Time{}
		return message
	case b.ThresholdStopReason == "":
		return ""
	case wasStarting && b.ThresholdStopReason == BrakeTooFewHealthy:
		b.ThresholdStopReason = ""
		return ""
	case b.CauseClearedAt.IsZero():
		b.CauseClearedAt = now
	case !now.Before(b.CauseClearedAt.Add(b.resumeDelay())):
		b.ThresholdStopReason, b.CauseClearedAt = "", time.Time{}
		return ""
	}
	recoveredMessage := "Enough " + c.memberKind + " are healthy again."
	if b.ThresholdStopReason == BrakeTooManyLost {
		recoveredMessage = "The number of failed " + c.memberKind + " is within the limit again."
	}
	return fmt.Sprintf("%s Failover resumes once that has lasted %v.", recoveredMessage, b.resumeDelay().Round(time.Second))
}
