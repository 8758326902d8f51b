package session

import (
	"sync"
	"sync/atomic"
	"time"
)

// Tick is a time on the server's monotonic clock, in units of TickLength. Tick 0 is shortly before the start
// of the process. Ticks can be compared for 6 years, which is half of the type's range.
type Tick uint32

// TickLength is the resolution of heartbeats and deadlines.
const TickLength = 100 * time.Millisecond

// GapAfter is the longest pause of this process that is tolerated. A longer pause is a gap, after which
// earlier packets no longer prove that their clients are connected.
const GapAfter = time.Second

// Ticks returns how many ticks d takes, rounded up.
func Ticks(d time.Duration) Tick { return Tick((d + TickLength - 1) / TickLength) }

// Clock is a process's monotonic clock. It also detects gaps: times in which the process was paused. It is
// safe for concurrent use. Stamp takes about 50 ns.
type Clock struct {
	now          func() time.Duration // monotonic
	gapThreshold time.Duration

	// lastSeenNanos is the last time at which the process was known to be running.
	lastSeenNanos atomic.Int64

	mu sync.Mutex // serialises recordGap
	// gaps is incremented before lastSeenNanos moves past a gap. A goroutine that reads the new time
	// therefore also reads the new count.
	gaps atomic.Uint32
	// lastGapEnd is the Tick at which the last gap ended.
	lastGapEnd atomic.Uint32
}

// Stamp is a time, and the number of gaps (pauses of this process) before it.
type Stamp struct {
	Tick Tick
	Gaps uint32
}

// NewClock returns a Clock that reads the time from now, which must be monotonic. If now is nil, the Clock
// uses the process's monotonic clock.
func NewClock(now func() time.Duration) *Clock {
	if now == nil {
		start := time.Now()
		now = func() time.Duration { return time.Since(start) + TickLength }
	}
	c := &Clock{now: now, gapThreshold: GapAfter}
	c.lastSeenNanos.Store(int64(now()))
	return c
}

// SetGapThreshold sets how long a pause must be to count as a gap. The default is GapAfter. Call it before
// the clock is in use.
func (c *Clock) SetGapThreshold(gap time.Duration) { c.gapThreshold = gap }

// Stamp returns the current time. Call it before a read, not after it, so that the data can't be older than
// the stamp.
func (c *Clock) Stamp() Stamp { return c.stampAt(c.now()) }

func (c *Clock) stampAt(now time.Duration) Stamp {
	if now-time.Duration(c.lastSeenNanos.Load()) > c.gapThreshold {
		c.recordGap(now, false)
	}
	return Stamp{Tick(now / TickLength), c.gaps.Load()}
}

// Advance must be called every TickLength, to show that the process isn't paused. It records the time before
// the call, so that a pause during the call is a gap as well.
func (c *Clock) Advance() Stamp {
	seen, now := c.lastSeenNanos.Load(), c.now()
	s := c.stampAt(now)
	c.lastSeenNanos.CompareAndSwap(seen, int64(now)) // fails if another goroutine has recorded a gap
	return s
}

// ForceGap makes the clock behave as if the process had been paused. Use it when the process's state may be
// stale for another reason, such as a lost etcd lease.
func (c *Clock) ForceGap() { c.recordGap(c.now(), true) }

func (c *Clock) recordGap(now time.Duration, force bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !force && now-time.Duration(c.lastSeenNanos.Load()) <= c.gapThreshold {
		return // another goroutine has recorded the gap
	}
	c.lastGapEnd.Store(uint32(now / TickLength))
	c.gaps.Add(1)
	c.lastSeenNanos.Store(int64(now))
}

// Gaps returns the number of gaps (pauses of this process) so far.
func (c *Clock) Gaps() uint32 { return c.gaps.Load() }

// LastGapEnd returns when the last gap ended, or 0. Before that time, clients may have sent heartbeats that
// this process didn't read, so they don't count as silent.
func (c *Clock) LastGapEnd() Tick { return Tick(c.lastGapEnd.Load()) }
