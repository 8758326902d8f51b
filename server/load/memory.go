package load

import (
	"cmp"
	"context"
	"errors"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// This file returns memory that a process no longer needs to the system. Go's garbage collector
// lets the heap grow to twice its live size. After a peak it keeps the memory for the next one. A
// server with many idle clients can save much of that.

// DefaultGCPercent is the default of TrimConfig.GCPercent, and equals Go's default. Values of 50 and 200 made no
// measurable difference, because an idle process returns its unused memory anyway.
const DefaultGCPercent = 100

// TrimConfig sets how much memory a process may use.
type TrimConfig struct {
	// GCPercent sets GOGC, the percentage by which the heap may grow before a garbage collection. If it is 0,
	// the GOGC environment variable applies, or else DefaultGCPercent.
	GCPercent int
	// MemoryLimit sets GOMEMLIMIT, in bytes: the garbage collector runs more often to keep the process below
	// this size. If it is 0, the GOMEMLIMIT environment variable applies, or else there is no limit.
	MemoryLimit int64
}

func (c *TrimConfig) validate() error {
	if c.GCPercent < 0 || c.MemoryLimit < 0 {
		return errors.New("memtrim: GCPercent or MemoryLimit is negative")
	}
	return nil
}

const (
	// heapCheckInterval is how often TrimMemory reads the heap statistics. If the process has allocated less than
	// 1/idleAllocHeapDivisor of its live heap since the last check, it counts as idle.
	heapCheckInterval    = time.Second
	idleAllocHeapDivisor = 16
	// minTrimInterval is the minimum time between two releases of memory to the operating system, because
	// each release costs a garbage collection.
	minTrimInterval = 5 * time.Second
	// Memory is only returned if there is enough of it: at least 1/minTrimHeapDivisor of the live heap, and
	// at least minTrimBytes.
	minTrimHeapDivisor = 8
	minTrimBytes       = 1 << 20
)

// TrimMemory configures the garbage collector, and returns unused memory to the system until ctx ends. Call it once
// per process.
func TrimMemory(ctx context.Context, c TrimConfig) error {
	if err := c.validate(); err != nil {
		return err
	}
	if c.GCPercent > 0 || os.Getenv("GOGC") == "" {
		debug.SetGCPercent(cmp.Or(c.GCPercent, DefaultGCPercent))
	}
	if c.MemoryLimit > 0 {
		debug.SetMemoryLimit(c.MemoryLimit)
	}
	var tick timing.Ticker
	k := newTrimmer()
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-tick.Next(heapCheckInterval):
			if k.shouldTrim(now) {
				runtime.GC() // sync.Pools only drop their memory in the second of two collections
				debug.FreeOSMemory()
				k.recordTrim(now)
			}
		}
	}
}

// heapStats has values from runtime/metrics, in bytes.
type heapStats struct{ totalAllocatedBytes, liveBytes, retainedBytes uint64 }

// trimmer decides when to return memory.
type trimmer struct {
	metricSamples     []metrics.Sample
	lastStats         heapStats
	lastTrimAt        time.Time
	unreleasableBytes uint64 // unused memory that the last trim couldn't return
}

func newTrimmer() *trimmer {
	k := &trimmer{metricSamples: []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/unused:bytes"}, {Name: "/memory/classes/heap/free:bytes"},
	}}
	k.lastStats = k.readStats()
	return k
}

func (k *trimmer) readStats() heapStats {
	metrics.Read(k.metricSamples)
	v := func(i int) uint64 { return k.metricSamples[i].Value.Uint64() }
	return heapStats{totalAllocatedBytes: v(0), liveBytes: v(1), retainedBytes: v(2) + v(3) + v(4)}
}

func (k *trimmer) shouldTrim(now time.Time) bool { return k.shouldTrimGivenStats(k.readStats(), now) }

// shouldTrimGivenStats reports whether to return memory now, given the current heap statistics.
func (k *trimmer) shouldTrimGivenStats(s heapStats, now time.Time) bool {
	isIdle := s.totalAllocatedBytes-k.lastStats.totalAllocatedBytes < s.liveBytes/idleAllocHeapDivisor
	k.lastStats = s
	return isIdle && now.Sub(k.lastTrimAt) >= minTrimInterval && s.unusedBytes() > k.unreleasableBytes+max(s.liveBytes/minTrimHeapDivisor, minTrimBytes)
}

func (k *trimmer) recordTrim(now time.Time) {
	k.lastStats, k.lastTrimAt = k.readStats(), now
	k.unreleasableBytes = k.lastStats.unusedBytes()
}

// unusedBytes returns how much memory is held but not live.
func (s heapStats) unusedBytes() uint64 { return s.retainedBytes - min(s.liveBytes, s.retainedBytes) }
