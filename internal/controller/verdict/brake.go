package verdict

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Or combines the brake of the servers with that of the nodes. Failover is stopped if either of them
// is Frozen.
func (b Brake) Or(other Brake) Brake {
	if b.Frozen || !other.Frozen {
		b.Since = timing.Latest(b.Since, other.Since)
		return b
	}
	other.Doubt = b.Doubt // clients of a failed server don't wait for verdicts on nodes
	return other
}

// storeTrusted returns true if a missing record in etcd means that its owner is gone. It returns
// false while etcd is down, and until every running server has had time to renew its record.
func (w World) storeTrusted() bool {
	return w.StoreAway < StoreAwayLimit && (w.StoreBack.IsZero() || !w.Now.Before(w.StoreBack.Add(StoreAwayLimit)))
}

// nextStoreChange returns when the result of storeTrusted will change if etcd stays as it is. Zero:
// never.
func (w World) nextStoreChange() time.Time {
	switch {
	case w.StoreAway > 0 && w.StoreAway < StoreAwayLimit:
		return w.Now.Add(StoreAwayLimit - w.StoreAway)
	case w.StoreAway == 0 && !w.storeTrusted():
		return w.StoreBack.Add(StoreAwayLimit)
	}
	return time.Time{}
}

// census counts the servers of a Presence, or all nodes.
type census struct {
	what           string // "servers" or "nodes"
	total, healthy int
	lost           []loss // without old failures (Verdict.Old)
	maxLost        int    // how many may fail at once
	minHealthy     int    // how many must be healthy
}

// cause returns the reason and the message if these numbers stop failover. Otherwise both are empty.
func (c *census) cause() (reason, message string) {
	switch {
	case len(c.lost) > max(1, c.maxLost):
		names := make([]string, len(c.lost))
		for i := range c.lost {
			names[i] = c.lost[i].name
		}
		slices.Sort(names)
		if len(names) > 5 {
			names = append(names[:5], "…")
		}
		return BrakeTooManyLost, fmt.Sprintf("%d of %d %s have failed (%s). The limit is %d.",
			len(c.lost), c.total, c.what, strings.Join(names, ", "), max(1, c.maxLost))
	case c.total > 0 && c.healthy < c.minHealthy:
		return BrakeTooFewHealthy, fmt.Sprintf("%d of %d %s are healthy. At least %d must be.",
			c.healthy, c.total, c.what, c.minHealthy)
	}
	return "", ""
}

// brake decides whether failover is stopped. It also returns when to decide again if nothing changes
// before. While the controller starts or etcd is down, brake ignores the census, because healthy
// members can then look lost.
func (w World) brake(prev Brake, c *census) (Brake, time.Time) {
	b := Brake{Lasting: prev.Lasting, Clear: prev.Clear, Settled: prev.Settled, Since: prev.Since}
	var lasting string // the message for b.Lasting
	if w.Warm && w.storeTrusted() {
		lasting = b.last(w.Now, c)
	}
	switch {
	case w.Paused:
		b.Reason, b.Message = BrakePaused, "Rollcall is paused. Run rollcall resume, or remove the annotation rollcall.dev/paused."
	case w.StoreAway >= StoreAwayLimit:
		b.Reason, b.Message = BrakeStoreAway, fmt.Sprintf("Rollcall's etcd hasn't answered for %v.", StoreAwayLimit)
	case !w.storeTrusted():
		b.Reason, b.Message = BrakeStoreAway, fmt.Sprintf("Rollcall's etcd has been back for less than %v.", StoreAwayLimit)
	case !w.Warm:
		b.Reason, b.Message = BrakeWarmingUp, "The controller has just started."
	case b.Lasting != "":
		b.Reason, b.Message = b.Lasting, lasting
	}
	b.Frozen = b.Reason != ""
	if b.Frozen != prev.Frozen {
		b.Since = w.Now
	}
	next := w.nextStoreChange()
	if thaw := b.Clear.Add(b.thaw()); !b.Clear.IsZero() && thaw.After(w.Now) {
		next = timing.Earliest(next, thaw)
	}
	return b, next
}

// thaw returns how long the cause must be gone before failover continues.
//
// After too many failures, that is ThawAfter. If too few servers are healthy, the cause is often a
// single server that answers late for a moment, while many clients connect to it. Clients of a hung
// server shouldn't wait ten seconds because of that. So failover then continues after as long as it
// was stopped, but not before ThawAtLeast and not later than ThawAfter.
func (b *Brake) thaw() time.Duration {
	if b.Lasting == BrakeTooFewHealthy {
		return min(max(b.Clear.Sub(b.Since), ThawAtLeast), ThawAfter)
	}
	return ThawAfter
}

// last updates Lasting, Clear and Settled from a census. It returns the message for Lasting.
func (b *Brake) last(now time.Time, c *census) string {
	reason, message := c.cause()
	first := !b.Settled // members were only starting, so failover can continue at once
	b.Settled = b.Settled || reason == "" || len(c.lost) > 0
	switch {
	case reason != "":
		b.Lasting, b.Clear = reason, time.Time{}
		return message
	case b.Lasting == "":
		return ""
	case first && b.Lasting == BrakeTooFewHealthy:
		b.Lasting = ""
		return ""
	case b.Clear.IsZero():
		b.Clear = now
	case !now.Before(b.Clear.Add(b.thaw())):
		b.Lasting, b.Clear = "", time.Time{}
		return ""
	}
	better := "Enough " + c.what + " are healthy again."
	if b.Lasting == BrakeTooManyLost {
		better = "The number of failed " + c.what + " is within the limit again."
	}
	return fmt.Sprintf("%s Failover resumes once that has lasted %v.", better, b.thaw().Round(time.Second))
}
