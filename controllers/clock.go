package controllers

import (
	"sync"
	"time"
)

// monotonicClock supplies the time to the decision logic in package core. It derives the wall time from the
// monotonic clock, so that a replay makes exactly the same decisions. With time.Now, wall and monotonic
// durations differ by a few nanoseconds, and a recording stores only the wall time.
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
	for range 3 { // read the clock again, because a stall of the process inside time.Now also looks like skew
		now = time.Now()
		if monotonic := c.baseTime.Add(now.Sub(c.baseTime)); !c.baseTime.IsZero() && now.Round(0).Sub(monotonic.Round(0)).Abs() <= maxWallClockSkew {
			return monotonic
		}
	}
	c.baseTime = now
	return now
}
