package report

import (
	"sync"
	"sync/atomic"
	"time"
)

// This file notices when this process stalled: it had no CPU time, or was stopped or swapped
// out. A stalled process reads answers late, and would blame the pods. So its observations must not count
// for a while. A process that stalls again and again is starved, and must also do less.

const (
	// MaxTimerDelay is how late a timer may fire before that counts as a stall. It equals one probe interval:
	// after a longer delay, an answer may already look late.
	MaxTimerDelay = 200 * time.Millisecond
	// UnreliableAfterStall is how long after a stall of this process its probe results are considered
	// unreliable.
	UnreliableAfterStall = 3 * time.Second
)

// StallDetector remembers the last stall. All loops of a process share one, because a stall affects all of them.
// The zero value is ready to use.
type StallDetector struct {
	lastStallEnd atomic.Pointer[time.Time]
	stallCount   atomic.Int64

	mu         sync.Mutex
	starvation starvation
}

// CheckForStall reports whether the process stalled, and records the stall. It detects a stall if now is
// more than MaxTimerDelay after scheduledAt, the time at which the caller's timer was due.
//
// Call it first whenever your loop wakes up, even if the timer didn't wake it. After a stall, the loop may
// read waiting answers before the overdue timer fires.
func (d *StallDetector) CheckForStall(scheduledAt, now time.Time) bool {
	if scheduledAt.IsZero() || now.Sub(scheduledAt) <= MaxTimerDelay {
		return false
	}
	d.mu.Lock()
	d.starvation.recordStall(scheduledAt, now)
	d.mu.Unlock()
	for {
		last := d.lastStallEnd.Load()
		if last != nil && !now.After(*last) {
			return true
		}
		if d.lastStallEnd.CompareAndSwap(last, &now) {
			d.stallCount.Add(1)
			return true
		}
	}
}

// LastStallEnd returns the end of the last stall, or zero if there was none.
func (d *StallDetector) LastStallEnd() time.Time {
	if last := d.lastStallEnd.Load(); last != nil {
		return *last
	}
	return time.Time{}
}

// StallCount returns the number of stalls. Each loop that notices a stall counts it once.
func (d *StallDetector) StallCount() int64 { return d.stallCount.Load() }

// RecentStallPenalty returns 1 if this process stalled within the last UnreliableAfterStall, and 0
// otherwise. Observers report the value to mark their probe results as unreliable.
func (d *StallDetector) RecentStallPenalty(now time.Time) int {
	if last := d.lastStallEnd.Load(); last != nil && now.Sub(*last) < UnreliableAfterStall {
		return 1
	}
	return 0
}

// IsStarved reports whether this process has too little CPU time for its work. Its timeouts then expire although
// nothing else has failed, and each retry makes that worse.
func (d *StallDetector) IsStarved(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return now.Before(d.starvation.endsAt)
}
