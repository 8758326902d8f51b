package policy

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// ProcessPatience returns how long connections wait for one hung process, given the time for a whole pod. The
// evidence is weaker, because no probe confirms it.
func ProcessPatience(forPod time.Duration) time.Duration { return max(2*forPod, DefaultPatience) }

// Process follows one of several processes of a server from check to check. The caller sets the exported fields at
// the first check, and calls Follow after each.
//
// Unread data alone proves nothing, because a server may postpone reading an upload or a pipelined query. A
// process is a suspect only if all of this is true:
//
//   - Data waits unread on two of its connections. If a signal has stopped the process, one request is enough,
//     whether it was read or not.
//   - It reads and writes on none of its connections, and accepts no new one.
//   - It doesn't wait for the network. If it did, it would leave the data unread on purpose.
type Process struct {
	FirstSeenAt, LastProgressAt time.Time
	// neglectedSince is when enough connections began to wait. It stays set after they have ended, until the
	// process makes progress.
	neglectedSince time.Time
	// suspectedAt is when a check noticed that. A begun request can be much older than the hang.
	suspectedAt time.Time
	// runsRequest is true if the process has held a request since its last progress. usualStall is the longest
	// time after which it has gone on by itself.
	runsRequest, isStopped bool
	usualStall             time.Duration
}

// ProcessCheck is what one check has found about a process.
type ProcessCheck struct {
	// IsStopped is true if a signal has stopped it. HasProgressed is true if it has accepted, read or written anything.
	IsStopped, HasProgressed bool
	runsRequest              bool
	// ignoredSince dates the requests that count against the process.
	ignoredSince []time.Time
}

// AddUnread adds a request that waits for this process to read it.
func (c *ProcessCheck) AddUnread(since time.Time) { c.ignoredSince = append(c.ignoredSince, since) }

// AddRunning adds a request that the process has read. It counts only against a stopped process.
func (c *ProcessCheck) AddRunning(since time.Time) {
	if c.runsRequest = true; c.IsStopped {
		c.ignoredSince = append(c.ignoredSince, since)
	}
}

// ShowsNeglect reports whether enough requests wait to make the process a suspect.
func (c *ProcessCheck) ShowsNeglect() bool { return len(c.ignoredSince) >= c.minIgnored() }

func (c *ProcessCheck) minIgnored() int {
	if c.IsStopped {
		return 1
	}
	return minUnreadRequests
}

// Follow decides whether the process is a suspect. It calls waitsForNetwork only for a suspect, because that is expensive.
func (p *Process) Follow(now time.Time, c *ProcessCheck, waitsForNetwork func() bool) {
	if !p.IsSuspect() && c.ShowsNeglect() {
		slices.SortFunc(c.ignoredSince, time.Time.Compare)
		p.neglectedSince, p.suspectedAt = c.ignoredSince[c.minIgnored()-1], now
	}
	if c.HasProgressed || p.IsSuspect() && !c.IsStopped && waitsForNetwork() {
		if p.IsSuspect() {
			p.usualStall = max(p.usualStall, p.HungFor(now))
		}
		p.LastProgressAt, p.neglectedSince, p.runsRequest = now, time.Time{}, false
	}
	p.runsRequest, p.isStopped = p.runsRequest || c.runsRequest, c.IsStopped
}

// IsSuspect reports whether the process neglects its connections.
func (p *Process) IsSuspect() bool { return !p.neglectedSince.IsZero() }

// HungFor returns how long a suspect has neglected its connections. Checks must have shown half of that time. The
// kernel's timestamps give the rest.
func (p *Process) HungFor(now time.Time) time.Duration {
	return min(now.Sub(timing.Latest(p.neglectedSince, p.LastProgressAt)), 2*now.Sub(p.FirstSeenAt))
}

// FateOf decides on a connection of a process that has hung for the patience.
func (p *Process) FateOf(now time.Time, isBegun bool, l Limits) Fate {
	s := stall{length: p.HungFor(now), usual: p.usualStall, mayWork: p.runsRequest && !p.isStopped}
	return l.fateIn(s, isBegun, now.Sub(p.suspectedAt))
}
