package verdict

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Combine merges the brake of the servers with that of the nodes. Failover is stopped if either of them is
// Frozen.
func (b Brake) Combine(other Brake) Brake {
	if b.Frozen || !other.Frozen {
		b.ChangedAt = timing.Latest(b.ChangedAt, other.ChangedAt)
		return b
	}
	other.HoldUntil = b.HoldUntil // clients of a failed server don't wait for verdicts on nodes
	return other
}

// isStoreTrusted reports whether a missing record in etcd means that its owner is gone. It returns false
// while etcd is down, and until every running server has had time to renew its record.
func (s ControllerState) isStoreTrusted() bool {
	return s.StoreUnavailableFor < StoreOutageLimit && (s.StoreRecoveredAt.IsZero() || !s.Now.Before(s.StoreRecoveredAt.Add(StoreOutageLimit)))
}

// nextStoreTrustChange returns when the result of isStoreTrusted will change if etcd stays as it is. Zero:
// never.
func (s ControllerState) nextStoreTrustChange() time.Time {
	switch {
	case s.StoreUnavailableFor > 0 && s.StoreUnavailableFor < StoreOutageLimit:
		return s.Now.Add(StoreOutageLimit - s.StoreUnavailableFor)
	case s.StoreUnavailableFor == 0 && !s.isStoreTrusted():
		return s.StoreRecoveredAt.Add(StoreOutageLimit)
	}
	return time.Time{}
}

// memberCounts is the input of the brake. It counts the servers of a Presence, or all nodes.
type memberCounts struct {
	memberKind     string // "servers" or "nodes"
	total, healthy int
	failed         []memberFailure // excludes old failures (Verdict.IsOldFailure)
	maxFailed      int             // how many members may fail at once
	minHealthy     int             // how many members must be healthy
}

// brakeReason returns the reason and the message if these counts stop failover. Otherwise both are empty.
func (c *memberCounts) brakeReason() (reason, message string) {
	switch {
	case len(c.failed) > max(1, c.maxFailed):
		names := make([]string, len(c.failed))
		for i := range c.failed {
			names[i] = c.failed[i].name
		}
		slices.Sort(names)
		if len(names) > 5 {
			names = append(names[:5], "…")
		}
		return BrakeTooManyLost, fmt.Sprintf("%d of %d %s have failed (%s). The limit is %d.",
			len(c.failed), c.total, c.memberKind, strings.Join(names, ", "), max(1, c.maxFailed))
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
	b := Brake{LatchedReason: prev.LatchedReason, CauseClearedAt: prev.CauseClearedAt, StartupDone: prev.StartupDone, ChangedAt: prev.ChangedAt}
	var latchedMessage string
	if s.WarmedUp && s.isStoreTrusted() {
		latchedMessage = b.updateLatch(s.Now, c)
	}
	switch {
	case s.Paused:
		b.Reason, b.Message = BrakePaused, "Rollcall is paused. Run rollcall resume, or remove the annotation rollcall.dev/paused."
	case s.StoreUnavailableFor >= StoreOutageLimit:
		b.Reason, b.Message = BrakeStoreUnavailable, fmt.Sprintf("Rollcall's etcd hasn't answered for %v.", StoreOutageLimit)
	case !s.isStoreTrusted():
		b.Reason, b.Message = BrakeStoreUnavailable, fmt.Sprintf("Rollcall's etcd has been back for less than %v.", StoreOutageLimit)
	case !s.WarmedUp:
		b.Reason, b.Message = BrakeWarmingUp, "The controller has just started."
	case b.LatchedReason != "":
		b.Reason, b.Message = b.LatchedReason, latchedMessage
	}
	b.Frozen = b.Reason != ""
	if b.Frozen != prev.Frozen {
		b.ChangedAt = s.Now
	}
	next := s.nextStoreTrustChange()
	if resumeAt := b.CauseClearedAt.Add(b.resumeDelay()); !b.CauseClearedAt.IsZero() && resumeAt.After(s.Now) {
		next = timing.Earliest(next, resumeAt)
	}
	return b, next
}

// resumeDelay returns how long failover stays stopped after the cause of the stop is gone.
//
// After too many failures, the delay is BrakeReleaseDelay. If too few servers are healthy, the cause is often
// a single server that answers late for a moment, while many clients connect to it. Clients of a hung server
// shouldn't wait ten seconds because of that. So the delay is then as long as failover was stopped, but at
// least MinBrakeReleaseDelay and at most BrakeReleaseDelay.
func (b *Brake) resumeDelay() time.Duration {
	if b.LatchedReason == BrakeTooFewHealthy {
		return min(max(b.CauseClearedAt.Sub(b.ChangedAt), MinBrakeReleaseDelay), BrakeReleaseDelay)
	}
	return BrakeReleaseDelay
}

// updateLatch updates LatchedReason, CauseClearedAt and StartupDone from the counts. It returns the message
// for LatchedReason.
func (b *Brake) updateLatch(now time.Time, c *memberCounts) string {
	reason, message := c.brakeReason()
	wasStarting := !b.StartupDone // members were only starting, so failover can continue at once
	b.StartupDone = b.StartupDone || reason == "" || len(c.failed) > 0
	switch {
	case reason != "":
		b.LatchedReason, b.CauseClearedAt = reason, time.Time{}
		return message
	case b.LatchedReason == "":
		return ""
	case wasStarting && b.LatchedReason == BrakeTooFewHealthy:
		b.LatchedReason = ""
		return ""
	case b.CauseClearedAt.IsZero():
		b.CauseClearedAt = now
	case !now.Before(b.CauseClearedAt.Add(b.resumeDelay())):
		b.LatchedReason, b.CauseClearedAt = "", time.Time{}
		return ""
	}
	recoveredMessage := "Enough " + c.memberKind + " are healthy again."
	if b.LatchedReason == BrakeTooManyLost {
		recoveredMessage = "The number of failed " + c.memberKind + " is within the limit again."
	}
	return fmt.Sprintf("%s Failover resumes once that has lasted %v.", recoveredMessage, b.resumeDelay().Round(time.Second))
}
