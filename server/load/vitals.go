package load

import (
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/server/session"
)

// This file measures how busy a heartbeat server is.

// Second is one second in ticks: the window that ResponseTimes.Worst covers.
const Second = session.Tick(time.Second / session.TickLength)

// ResponseTimes tracks the longest recent response time, from reading a packet to writing the response. The
// zero value is ready to use. All methods are safe for concurrent use, but only one goroutine may call
// Advance.
type ResponseTimes struct {
	maxNanosByTick [16]atomic.Int64 // a ring buffer, in ns
	currentTick    atomic.Uint32
}

// Observe records one response time.
func (a *ResponseTimes) Observe(d time.Duration) {
	slot := &a.maxNanosByTick[a.currentTick.Load()%uint32(len(a.maxNanosByTick))]
	for old := slot.Load(); int64(d) > old; old = slot.Load() {
		if slot.CompareAndSwap(old, int64(d)) {
			return
		}
	}
}

// Advance moves the window of recent response times forward to the tick now.
func (a *ResponseTimes) Advance(now session.Tick) {
	for t := max(session.Tick(a.currentTick.Load()), now-min(now, session.Tick(len(a.maxNanosByTick)))); t != now; {
		t++
		a.maxNanosByTick[uint32(t)%uint32(len(a.maxNanosByTick))].Store(0)
	}
	a.currentTick.Store(uint32(now))
}

// Worst returns the longest response time of the last second.
func (a *ResponseTimes) Worst() time.Duration {
	now, worst := a.currentTick.Load(), int64(0)
	for i := range uint32(Second) {
		worst = max(worst, a.maxNanosByTick[(now-i)%uint32(len(a.maxNanosByTick))].Load())
	}
	return time.Duration(worst)
}

const (
	// minReportedLatency is the lowest latency that LatencyBucket reports. It reports lower latencies as 0,
	// so that garbage collection or other processes don't make an idle server rewrite its record. With the
	// default limit for responses (500 ms), the controller doesn't act on latencies below 125 ms.
	minReportedLatency = 64 * time.Millisecond
	// latencyDecreaseDelay is how long the latency must stay lower before LatencyBucket reports the lower value.
	latencyDecreaseDelay = 2 * time.Second
)

// LatencyBucket rounds a latency for the server's record, so that the record rarely changes. The value rises
// at once, and falls only after two seconds.
type LatencyBucket struct {
	reportedMillis      int
	lastAtReportedLevel session.Tick // when the latency last reached reportedMillis
}

// Update records the latency d, and returns the value to report: milliseconds, rounded down to a power of
// two, or 0 for low latencies.
func (b *LatencyBucket) Update(d time.Duration, now session.Tick) int {
	ms := 0
	if d >= minReportedLatency {
		ms = 1 << (bits.Len(uint(d/time.Millisecond)) - 1)
	}
	if ms >= b.reportedMillis || now-b.lastAtReportedLevel >= session.Ticks(latencyDecreaseDelay) {
		b.reportedMillis, b.lastAtReportedLevel = ms, now
	}
	return b.reportedMillis
}
