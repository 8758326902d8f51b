// Package progress decides from a server's own metrics whether it gets work done. Many servers hang while
// their health check still answers, because the health check has its own thread. Others are so busy that the
// health check answers late. Metrics distinguish the two: requests wait in both, but only a busy server
// finishes some.
//
// The package does no I/O. A Query reads the metrics, a StallDetector decides, and Merge combines the result
// with that of the health check. internal/probe/prober scrapes the servers.
package progress

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// WorkState classifies a server's progress, based on its metrics.
type WorkState uint8

// The states of a server's work.
const (
	WorkUnknown WorkState = iota // requests have waited since the first reading, and nothing else is known yet
	WorkIdle                     // no request waits, so the metrics are inconclusive
	WorkBusy                     // requests wait, and work gets done
	WorkStalled                  // requests wait, and no work was done for StallDetector.StalledAfter
)

// WorkStatus is the result of a StallDetector.
type WorkStatus struct {
	State WorkState
	// BusyUntil is when WorkBusy expires if no newer metrics arrive.
	BusyUntil time.Time
	// Detail explains WorkStalled.
	Detail string
}

const (
	// maxCounterResets is how often the counters may decrease before the metrics count as inconsistent. A
	// counter decreases when its process restarts. Repeated decreases mean that several processes answer in
	// turn.
	maxCounterResets = 4
	// Stall detection allows a timing error of StalledAfter / toleranceDivisor. Observers scrape just when
	// StalledAfter is over. Without this tolerance, a scrape that is a few milliseconds early would delay the
	// detection by a whole scrape interval.
	toleranceDivisor = 20
	// unrelatedResetGap is how many readings must lie between two counter resets for them to count as
	// unrelated.
	unrelatedResetGap = 3
)

// StallDetector derives a WorkStatus from a series of readings. Set StalledAfter before the first reading.
type StallDetector struct {
	// StalledAfter is how long requests may wait without any work being done before the server counts as
	// stalled.
	StalledAfter time.Duration

	hasReading         bool
	hasSeenHealthy     bool // there was a time without waiting requests, or with progress
	lastReading        MetricsReading
	noProgressSince    time.Time // since when requests have waited without progress, accurate to within the tolerance
	counterResets      int
	readingsSinceReset int
}

// Judge processes the next reading. startedAt and endedAt are the start and the end of the scrape: the values
// are from a moment in between. The error is a MetricsError.
func (d *StallDetector) Judge(reading MetricsReading, startedAt, endedAt time.Time) (WorkStatus, error) {
	last, first := d.lastReading, !d.hasReading
	d.lastReading, d.hasReading = reading, true
	if first || reading.DoneFingerprint != last.DoneFingerprint || last.WaitingSum == 0 {
		d.noProgressSince = timing.Latest(startedAt, endedAt.Add(-d.StalledAfter/toleranceDivisor))
	}
	if d.readingsSinceReset++; !first && reading.DoneSum < last.DoneSum {
		if d.readingsSinceReset > unrelatedResetGap {
			d.counterResets = 0
		}
		d.counterResets++
		d.readingsSinceReset = 0
	}
	d.hasSeenHealthy = d.hasSeenHealthy || reading.WaitingSum == 0 || !first && reading.DoneFingerprint != last.DoneFingerprint
	stalled := startedAt.Sub(d.noProgressSince) >= d.StalledAfter-d.StalledAfter/toleranceDivisor
	switch {
	case d.counterResets >= maxCounterResets && d.readingsSinceReset <= maxCounterResets*unrelatedResetGap:
		return WorkStatus{}, MetricsError("the counters of servers.probe.progress.done rise and fall, as if several processes answered in turn: let the server combine their metrics, or set servers.probe.progress.port to that of one process")
	case reading.WaitingSum == 0:
		return WorkStatus{State: WorkIdle}, nil
	case !stalled && !d.hasSeenHealthy:
		return WorkStatus{}, nil
	case !stalled:
		return WorkStatus{State: WorkBusy, BusyUntil: d.noProgressSince.Add(d.StalledAfter)}, nil
	case reading.DoneSum == 0:
		// The counters have never moved, so they may be the wrong ones.
		return WorkStatus{}, MetricsError("requests wait, but the counters of servers.probe.progress.done have always been 0: set it to counters that increase while the server works")
	}
	return WorkStatus{State: WorkStalled, Detail: fmt.Sprintf("requests wait, and its metrics show no work done for %v", d.StalledAfter)}, nil
}
