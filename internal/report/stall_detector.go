package report

import (
	"sync"
	"sync/atomic"
	"time"
)

// This file notices when this process was paused: it had no CPU time, or was stopped or swapped
// out. A paused process reads answers late, and would blame the servers. So its observations must not count
// for a while. A process that is paused again and again is starved, and must also do less.

const (
	// MaxTimerDelay is how late a timer may fire before that counts as a pause. It equals one probe interval:
	// after a longer delay, an answer may already look late.
	MaxTimerDelay = 200 * time.Millisecond
	// UnreliableAfterStall is how long after a pause of this process its probe results are considered
	// unreliable.
	UnreliableAfterStall = 3 * time.Second
)

// StallDetector remembers the last pause. All loops of a process share one, because a pause affects all of them.
// The zero value is ready to use.
type StallDetector struct {
	lastPauseEnd atomic.Pointer[time.Time]
	pauseCount   atomic.Int64

	mu         sync.Mutex
	starvation starvation
}

// CheckForPause reports whether the process was paused, and records the pause. It detects a pause if now is
// more than MaxTimerDelay after scheduledAt, the time at which the caller's timer was due.
//
// Call it first whenever your loop wakes up, even if the timer didn't wake it. After a pause, the loop may
// read waiting answers before the overdue timer fires.
func (d *StallDetector) CheckForPause(scheduledAt, now time.Time) bool {
	if scheduledAt.IsZero() || now.Sub(scheduledAt) <= MaxTimerDelay {
		return false
	}
	d.mu.Lock()
	d.starvation.recordPause(scheduledAt, now)
	d.mu.Unlock()
	for {
		last := d.lastPauseEnd.Load()
		if last != nil && !now.After(*last) {
			return true
		}
		if d.lastPauseEnd.CompareAndSwap(last, &now) {
			d.pauseCount.Add(1)
			return true
		}
	}
}

// LastPauseEnd returns the end of the last pause, or zero if there was none.
func (d *StallDetector) LastPauseEnd() time.Time {
	if last := d.lastPauseEnd.Load(); last != nil {
		return *last
	}
	return time.Time{}
}

// PauseCount returns the number of pauses. Each loop that notices a pause counts it once.
func (d *StallDetector) PauseCount() int64 { return d.pauseCount.Load() }

// RecentPausePenalty returns 1 if this process was paused within the last UnreliableAfterStall, and 0
// otherwise. Observers report the value to mark their probe results as unreliable.
func (d *StallDetector) RecentPausePenalty(now time.Time) int {
	if last := d.lastPauseEnd.Load(); last != nil && now.Sub(*last) < UnreliableAfterStall {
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
