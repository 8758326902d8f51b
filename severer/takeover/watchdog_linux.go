package takeover

import (
	"sync"
	"time"
)

// A Watchdog lets the kernel kill this process if it stands still while it keeps something from a pod.
//
// A severer that is stopped, deadlocked or without CPU time can't check a deadline of its own. But when it ends, the
// kernel resumes the threads that it has suspended, and resets the connections that it holds. So the deadline is a
// timer in the kernel, which sends SIGKILL.
//
// The kernel doesn't kill the first process of a PID namespace that way, nor one that the freezer of cgroups v1 holds.

// feedsPerLimit is how often a process that runs resets the timer within the limit.
const feedsPerLimit = 10

// Watchdog kills this process if it stands still for a given time, but only between Hold and Release. It causes no
// wake-up otherwise. Its methods may be called concurrently.
type Watchdog struct {
	limit time.Duration
	timer *killTimer

	mu     sync.Mutex
	holds  int
	feeder *time.Timer
}

// NewWatchdog returns a Watchdog, which lasts as long as the process.
func NewWatchdog(limit time.Duration) (*Watchdog, error) {
	timer, err := newKillTimer()
	if err != nil {
		return nil, err
	}
	return &Watchdog{limit: limit, timer: timer}, nil
}

// Hold arms the watchdog until each Hold has had its Release.
func (w *Watchdog) Hold() { w.update(1) }

// Release ends one Hold.
func (w *Watchdog) Release() { w.update(-1) }

func (w *Watchdog) update(moreHolds int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.feeder != nil {
		w.feeder.Stop()
	}
	w.holds += moreHolds
	if w.holds == 0 {
		w.timer.Reset(0)
		return
	}
	w.timer.Reset(w.limit)
	w.feeder = time.AfterFunc(w.limit/feedsPerLimit, func() { w.update(0) })
}
