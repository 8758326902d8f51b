// Package pausedetector notices when this process was held up: it had no CPU time, was stopped or swapped
// out. Then it reads answers late, and would blame the servers. So what it observes must not count
// for a while.
package pausedetector

import (
	"sync/atomic"
	"time"
)

const (
	// Limit is how late a timer may fire. It is one probe interval. After a longer delay, an answer
	// may already look late.
	Limit = 200 * time.Millisecond
	// Memory is how long observations don't count after a stall.
	Memory = 3 * time.Second
)

// Watch remembers the last stall. All loops of a process share one, because a stall holds up all of
// them. The zero value is ready to use.
type Watch struct {
	last  atomic.Pointer[time.Time]
	count atomic.Int64
}

// Check reports whether a loop was stalled. due is when the loop should have run, and now is when
// it runs. Check remembers the stall. Loops must call it first whenever they wake up. Answers may
// have arrived during the stall, and be read before the late timer fires.
func (w *Watch) Check(due, now time.Time) bool {
	if due.IsZero() || now.Sub(due) <= Limit {
		return false
	}
	for {
		last := w.last.Load()
		if last != nil && !now.After(*last) {
			return true
		}
		if w.last.CompareAndSwap(last, &now) {
			w.count.Add(1)
			return true
		}
	}
}

// Last returns the end of the last stall, or zero if there was none.
func (w *Watch) Last() time.Time {
	if last := w.last.Load(); last != nil {
		return *last
	}
	return time.Time{}
}

// Count returns the number of stalls. Each loop that notices a stall counts it once.
func (w *Watch) Count() int64 { return w.count.Load() }

// Health returns 1 if there was a stall within Memory, and else 0.
func (w *Watch) Health(now time.Time) int {
	if last := w.last.Load(); last != nil && now.Sub(*last) < Memory {
		return 1
	}
	return 0
}
