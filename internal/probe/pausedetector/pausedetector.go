// Package pausedetector notices when this process was paused: it had no CPU time, or was stopped or swapped
// out. A paused process reads answers late, and would blame the servers. So its observations must not count
// for a while.
package pausedetector

import (
	"sync/atomic"
	"time"
)

const (
	// MaxTimerDelay is how late a timer may fire before that counts as a pause. It equals one probe interval:
	// after a longer delay, an answer may already look late.
	MaxTimerDelay = 200 * time.Millisecond
	// DistrustPeriod is how long observations don't count after a pause.
	DistrustPeriod = 3 * time.Second
)

// Detector remembers the last pause. All loops of a process share one, because a pause affects all of them.
// The zero value is ready to use.
type Detector struct {
	lastPauseEnd atomic.Pointer[time.Time]
	pauseCount   atomic.Int64
}

// CheckForPause reports whether a loop that should have run at scheduledAt was paused, and records the pause.
// Loops must call it first whenever they wake up: answers that arrived during the pause may be read before
// the late timer fires.
func (d *Detector) CheckForPause(scheduledAt, now time.Time) bool {
	if scheduledAt.IsZero() || now.Sub(scheduledAt) <= MaxTimerDelay {
		return false
	}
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
func (d *Detector) LastPauseEnd() time.Time {
	if last := d.lastPauseEnd.Load(); last != nil {
		return *last
	}
	return time.Time{}
}

// PauseCount returns the number of pauses. Each loop that notices a pause counts it once.
func (d *Detector) PauseCount() int64 { return d.pauseCount.Load() }

// HealthPenalty returns 1 if there was a pause within DistrustPeriod, and 0 otherwise.
func (d *Detector) HealthPenalty(now time.Time) int {
	if last := d.lastPauseEnd.Load(); last != nil && now.Sub(*last) < DistrustPeriod {
		return 1
	}
	return 0
}
