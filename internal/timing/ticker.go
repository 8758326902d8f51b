package timing

import "time"

// NextTick returns the first multiple of interval on the wall clock after now. Periodic work that waits for these
// times shares one wake-up, which costs more CPU time than most of that work.
func NextTick(now time.Time, interval time.Duration) time.Time {
	return now.Add(interval - time.Duration(now.UnixNano())%interval) // Truncate would drop the monotonic clock
}

// Ticker ticks at the times of NextTick. The zero value is ready to use.
type Ticker struct{ timer *time.Timer }

// Next returns a channel for the next tick. The channel of the previous call gets nothing more.
func (t *Ticker) Next(interval time.Duration) <-chan time.Time {
	now := time.Now()
	if wait := NextTick(now, interval).Sub(now); t.timer == nil {
		t.timer = time.NewTimer(wait)
	} else {
		t.timer.Reset(wait)
	}
	return t.timer.C
}
