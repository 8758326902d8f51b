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

// GapAfter is how long this process may stall before the Clock records the stall as a gap. Packets that
// arrived before the end of a gap may be stale, so they don't prove that their clients are still connected.
const GapAfter = time.Second

// Ticks returns how many ticks d takes, rounded up.
func Ticks(d time.Duration) Tick { return Tick((d + TickLength - 1) / TickLength) }

// Clock is a process's monotonic clock. It also detects gaps: times in which the process stalled. It is
// safe for concurrent use. Stamp takes about 50 ns.
type Clock struct {
	now              func() time.Duration // monotonic
	minStallToRecord time.Duration

	// lastRunningNanos is the last time at which the process was known to be running.
	lastRunningNanos atomic.Int64

	mu sync.Mutex // serialises recordProcessStall
	// stallCount is the number of recorded process stalls. It is incremented before lastRunningNanos is
	// updated, so a goroutine that reads the new time also reads the new count.
	stallCount atomic.Uint32
	// lastStallEndTick is the Tick at which this process last resumed from a stall.
	lastStallEndTick atomic.Uint32
}

// Stamp is a time, and the number of gaps (stalls of this process) before it.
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
	c := &Clock{now: now, minStallToRecord: GapAfter}
	c.lastRunningNanos.Store(int64(now()))
	return c
}

// SetGapThreshold sets how long a stall must be to count as a gap. The default is GapAfter. Call it before
// the clock is in use.
func (c *Clock) SetGapThreshold(gap time.Duration) { c.minStallToRecord = gap }

// Stamp returns the current time and the number of process stalls so far. Call it before reading from a
// socket, so that the data can't be older than the stamp.
func (c *Clock) Stamp() Stamp { return c.stampAt(c.now()) }

func (c *Clock) stampAt(now time.Duration) Stamp {
	if now-time.Duration(c.lastRunningNanos.Load()) > c.minStallToRecord {
		c.recordProcessStall(now, false)
	}
	return Stamp{Tick(now / TickLength), c.stallCount.Load()}
}

// Advance records that the process is running, and must be called every TickLength. It records the time at
// which the call began, so that a stall during the call is detected too.
func (c *Clock) Advance() Stamp {
	seen, now := c.lastRunningNanos.Load(), c.now()
	s := c.stampAt(now)
	c.lastRunningNanos.CompareAndSwap(seen, int64(now)) // fails if another goroutine has recorded a gap
	return s
}

// ForceGap makes the clock behave as if the process had stalled. Use it when the process's state may be
// stale for another reason, such as a lost etcd lease.
func (c *Clock) ForceGap() { c.recordProcessStall(c.now(), true) }

func (c *Clock) recordProcessStall(now time.Duration, force bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !force && now-time.Duration(c.lastRunningNanos.Load()) <= c.minStallToRecord {
		return // another goroutine has recorded the gap
	}
	c.lastStallEndTick.Store(uint32(now / TickLength))
	c.stallCount.Add(1)
	c.lastRunningNanos.Store(int64(now))
}

// Gaps returns the number of gaps (stalls of this process) so far.
func (c *Clock) Gaps() uint32 { return c.stallCount.Load() }

// LastGapEnd returns when this process last resumed from a stall, or 0 if it never stalled. Silence before
// that time doesn't count against clients, because the process may have missed their heartbeats.
func (c *Clock) LastGapEnd() Tick { return Tick(c.lastStallEndTick.Load()) }
