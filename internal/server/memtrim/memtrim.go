// Package memtrim returns memory that a process no longer needs to the system. Go's garbage collector
// lets the heap grow to twice its live size. After a peak it keeps the memory for the next one. A
// server with many idle clients can save much of that.
package memtrim

import (
	"cmp"
	"context"
	"errors"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// DefaultPercent is the default of Config.Percent, and Go's own. Memory is returned anyway when the
// process is idle, so 50 or 200 % made no measurable difference.
const DefaultPercent = 100

// Config sets how much memory a process may use.
type Config struct {
	// Percent is what Go calls GOGC: how much the heap may grow before a garbage collection. 0: GOGC
	// from the environment, or else DefaultPercent.
	Percent int
	// Limit is what Go calls GOMEMLIMIT: the garbage collector runs more often to keep the process below so
	// many bytes. 0: GOMEMLIMIT from the environment, or else no limit.
	Limit int64
}

func (c *Config) validate() error {
	if c.Percent < 0 || c.Limit < 0 {
		return errors.New("heap: Percent or Limit is negative")
	}
	return nil
}

const (
	// lookEvery is how often Keep checks. If the process has allocated less than 1/quietShare of
	// its live heap since the last check, it counts as idle.
	lookEvery  = time.Second
	quietShare = 16
	// returnEvery is the shortest time between two returns, because each costs a garbage
	// collection.
	returnEvery = 5 * time.Second
	// Memory is only returned if there is enough of it: at least 1/worthShare of the live heap, and
	// at least worthBytes.
	worthShare = 8
	worthBytes = 1 << 20
)

// Keep returns unused memory until ctx ends. Call it once per process.
func Keep(ctx context.Context, c Config) error {
	if err := c.validate(); err != nil {
		return err
	}
	if c.Percent > 0 || os.Getenv("GOGC") == "" {
		debug.SetGCPercent(cmp.Or(c.Percent, DefaultPercent))
	}
	if c.Limit > 0 {
		debug.SetMemoryLimit(c.Limit)
	}
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	k := newKeeper()
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-tick.C:
			if k.look(now) {
				runtime.GC() // sync.Pools only drop their memory in the second of two collections
				debug.FreeOSMemory()
				k.returned(now)
			}
		}
	}
}

// sample has values from runtime/metrics, in bytes.
type sample struct{ allocated, live, held uint64 }

// keeper decides when to return memory.
type keeper struct {
	samples []metrics.Sample
	last    sample
	at      time.Time // when memory was last returned
	kept    uint64    // unused memory that couldn't be returned then
}

func newKeeper() *keeper {
	k := &keeper{samples: []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/unused:bytes"}, {Name: "/memory/classes/heap/free:bytes"},
	}}
	k.last = k.read()
	return k
}

func (k *keeper) read() sample {
	metrics.Read(k.samples)
	v := func(i int) uint64 { return k.samples[i].Value.Uint64() }
	return sample{allocated: v(0), live: v(1), held: v(2) + v(3) + v(4)}
}

func (k *keeper) look(now time.Time) bool { return k.decide(k.read(), now) }

// decide reports whether to return memory now.
func (k *keeper) decide(s sample, now time.Time) bool {
	quiet := s.allocated-k.last.allocated < s.live/quietShare
	k.last = s
	return quiet && now.Sub(k.at) >= returnEvery && s.beyond() > k.kept+max(s.live/worthShare, worthBytes)
}

func (k *keeper) returned(now time.Time) {
	k.last, k.at = k.read(), now
	k.kept = k.last.beyond()
}

// beyond returns how much memory is held but not live.
func (s sample) beyond() uint64 { return s.held - min(s.live, s.held) }
