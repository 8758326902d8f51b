package policy

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// maxUnwatchedHang is how long a hang is assumed to have lasted before the first check, at most. The kernel dates only
// the waiting requests, and they can be older than the hang.
const maxUnwatchedHang = 1500 * time.Millisecond

// Process tracks whether one worker process of an application hangs, over a series of checks. The caller sets the exported
// fields at the first check, and calls Follow after each.
//
// Unread data alone proves nothing, because an application may postpone reading an upload or a pipelined query. A
// process is a suspect only if all of this is true:
//
//   - Data waits unread on two of its connections. If a signal has stopped the process, one request is enough,
//     whether it was read or not.
//   - It reads and writes on none of its connections, and accepts no new one.
//   - It doesn't wait for the network. A process that does is ready to read, so it leaves the data unread on purpose.
type Process struct {
	FirstSeenAt, LastProgressAt time.Time
	// neglectedSince is when enough connections began to wait. It stays set after they have ended, until the
	// process makes progress.
	neglectedSince time.Time
	checkedAt      time.Time
}

// ProcessCheck is what one check has found about a process.
type ProcessCheck struct {
	// IsStopped is true if a signal has stopped it. HasProgressed is true if it has accepted, read or written anything.
	IsStopped, HasProgressed bool
	// ignoredSince has the time at which each request began to wait, for the requests that are evidence of a hang.
	ignoredSince []time.Time
}

// AddUnread adds a request that waits for this process to read it.
func (c *ProcessCheck) AddUnread(since time.Time) { c.ignoredSince = append(c.ignoredSince, since) }

// AddRunning adds a request that the process has read. It counts only against a stopped process.
func (c *ProcessCheck) AddRunning(since time.Time) {
	if c.IsStopped {
		c.ignoredSince = append(c.ignoredSince, since)
	}
}

// ShowsNeglect reports whether enough requests wait to make the process a suspect.
func (c *ProcessCheck) ShowsNeglect() bool { return len(c.ignoredSince) >= c.minIgnored() }

func (c *ProcessCheck) minIgnored() int {
	if c.IsStopped {
		return 1
	}
	return MinUnreadRequests
}

// Follow decides whether the process is a suspect. It calls waitsForNetwork only for a suspect, because that call is
// expensive.
func (p *Process) Follow(now time.Time, c *ProcessCheck, waitsForNetwork func() bool) {
	if !p.IsSuspect() && c.ShowsNeglect() {
		slices.SortFunc(c.ignoredSince, time.Time.Compare)
		// The neglect began when enough requests had arrived, but not before the previous check, which found no
		// suspect.
		p.neglectedSince = timing.Latest(c.ignoredSince[c.minIgnored()-1], p.checkedAt)
	}
	if c.HasProgressed || p.IsSuspect() && !c.IsStopped && waitsForNetwork() {
		p.LastProgressAt, p.neglectedSince = now, time.Time{}
	}
	p.checkedAt = now
}

// IsSuspect reports whether the process neglects its connections.
func (p *Process) IsSuspect() bool { return !p.neglectedSince.IsZero() }

// HungFor returns how long a suspect has neglected its connections.
func (p *Process) HungFor(now time.Time) time.Duration {
	return now.Sub(timing.Latest(p.neglectedSince, p.LastProgressAt, p.FirstSeenAt.Add(-maxUnwatchedHang)))
}
