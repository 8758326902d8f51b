package controllers

import (
	"sync"
	"time"
)

// monotonicClock gives the core its time. Go reads the wall clock and the monotonic clock one after the
// other, so the two disagree by some nanoseconds about the time between two readings. A recording contains
// only the wall time. monotonicClock derives the wall time from the monotonic clock, so a replay decides
// exactly as the controller did.
type monotonicClock struct {
	mu       sync.Mutex
	baseTime time.Time
}

// maxWallClockSkew is the largest normal difference between the wall clock and the monotonic clock: NTP
// corrects the wall clock in small steps, and this process may be suspended between the two readings. A
// larger difference means that the wall clock was set.
const maxWallClockSkew = 100 * time.Millisecond

func (c *monotonicClock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	var now time.Time
	for range 3 { // another reading shows whether this process was only suspended
		now = time.Now()
		if monotonic := c.baseTime.Add(now.Sub(c.baseTime)); !c.baseTime.IsZero() && now.Round(0).Sub(monotonic.Round(0)).Abs() <= maxWallClockSkew {
			return monotonic
		}
	}
	c.baseTime = now
	return now
}
