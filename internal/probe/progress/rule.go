// Package progress decides from a server's own metrics whether it gets work done. Many servers hang
// while their health check still answers, because the health check has its own thread. Others are so
// busy that the health check answers late. Metrics tell the two apart: requests wait in both, but only
// a busy server finishes some.
//
// The package does no I/O. A Query reads the metrics, a Rule decides, and Merge adds the result to what
// the health check says. internal/probe/prober asks the servers.
package progress

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// State is what metrics say about a server's work.
type State uint8

// The states of a server's work.
const (
	Unread  State = iota // requests have waited since the first reading, and nothing else is known yet
	Idle                 // no request waits, so metrics can't tell
	Busy                 // requests wait, and work gets done
	Stalled              // requests wait, and no work was done for Rule.StalledAfter
)

// Work is the result of a Rule.
type Work struct {
	State State
	// Until is the time until which a server counts as Busy if there are no newer metrics.
	Until time.Time
	// Detail explains Stalled.
	Detail string
}

const (
	// maxFalls is how often the counters may fall before the metrics contradict each other. A counter
	// falls when its process restarts. If it falls again and again, several processes answer in turn.
	maxFalls = 4
	// Times may be wrong by StalledAfter / tolerance. Observers read the metrics just when StalledAfter
	// is over. Without a tolerance, a reading that is a few milliseconds early would cost another
	// round.
	tolerance = 20
	// calm is how many readings must be between two falls, so that they count as unrelated.
	calm = 3
)

// Rule decides from a series of readings. Set StalledAfter before the first one.
type Rule struct {
	// StalledAfter is how long no work may be done while requests wait.
	StalledAfter time.Duration

	read  bool
	known bool // there was a time without waiting requests, or with progress
	last  Reading
	since time.Time // when last.Mark was first read while requests waited, within the tolerance
	falls int
	rises int // readings since the last fall
}

// Judge takes the next reading. began is when the reading was requested, and ended is when it was
// complete. Its values are from a moment between these times. The error is a Problem.
func (r *Rule) Judge(m Reading, began, ended time.Time) (Work, error) {
	last, first := r.last, !r.read
	r.last, r.read = m, true
	if first || m.Mark != last.Mark || last.Waiting == 0 {
		r.since = timing.Latest(began, ended.Add(-r.StalledAfter/tolerance))
	}
	if r.rises++; !first && m.Done < last.Done {
		if r.rises > calm {
			r.falls = 0
		}
		r.falls++
		r.rises = 0
	}
	r.known = r.known || m.Waiting == 0 || !first && m.Mark != last.Mark
	stalled := began.Sub(r.since) >= r.StalledAfter-r.StalledAfter/tolerance
	switch {
	case r.falls >= maxFalls && r.rises <= maxFalls*calm:
		return Work{}, Problem("the counters of servers.probe.progress.done rise and fall, as if several processes answered in turn: let the server combine their metrics, or set servers.probe.progress.port to that of one process")
	case m.Waiting == 0:
		return Work{State: Idle}, nil
	case !stalled && !r.known:
		return Work{}, nil
	case !stalled:
		return Work{State: Busy, Until: r.since.Add(r.StalledAfter)}, nil
	case m.Done == 0:
		// The counters have never moved, so they may be the wrong ones.
		return Work{}, Problem("requests wait, but the counters of servers.probe.progress.done have always been 0: set it to counters that increase while the server works")
	}
	return Work{State: Stalled, Detail: fmt.Sprintf("requests wait, and its metrics show no work done for %v", r.StalledAfter)}, nil
}
