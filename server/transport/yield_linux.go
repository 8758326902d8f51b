package transport

import (
	"runtime"
	"time"
)

// schedulerYieldInterval is how often a schedulerYielder yields. It is well below the 10 ms after which the Go runtime
// preempts a goroutine.
const schedulerYieldInterval = 7 * time.Millisecond

// schedulerYielder lets a goroutine that only waits in system calls pass through Go's scheduler now and then.
//
// Otherwise the runtime assumes that the goroutine computes all the time. Every 10 ms it sends it a
// signal and takes its processor away. After that, the runtime's monitor thread wakes about 50 times
// in a row. All of this delays answers and costs more CPU time than yielding.
type schedulerYielder struct{ nextYieldAt time.Time }

func (y *schedulerYielder) yieldIfDue(now time.Time) {
	if now.After(y.nextYieldAt) {
		y.nextYieldAt = now.Add(schedulerYieldInterval)
		runtime.Gosched()
	}
}
