// Package progress decides from a pod's own metrics whether it gets work done. Many applications hang while
// their health check still answers, because the health check has its own thread. Others are so busy that the
// health check answers late. Metrics distinguish the two: requests wait in both, but only a busy pod
// finishes some.
//
// The package does no I/O. A Query reads the metrics, a StallDetector decides, and Merge combines the result
// with that of the health check. agent/prober scrapes the pods.
package progress

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// WorkState classifies a pod's progress, based on its metrics.
type WorkState uint8

// The states of a pod's work.
const (
	WorkUnknown WorkState = iota // requests have been waiting since the first scrape, but not yet long enough to call it a stall
	WorkIdle                     // no request waits, so the metrics are inconclusive
	WorkBusy                     // requests wait, and work gets done
	WorkStalled                  // requests wait, and no work was done for StallDetector.StalledAfter
)

// WorkStatus is the result of a StallDetector.
type WorkStatus struct {
	State WorkState
	// BusyUntil is the time until which the state WorkBusy is valid if no newer metrics arrive.
	BusyUntil time.Time
	// Detail is a message for users. It is only set if State is WorkStalled.
	Detail string
	// GaugesMayBeStale and StalledAfter repeat the settings of the StallDetector, if State is WorkStalled.
	GaugesMayBeStale bool
	StalledAfter     time.Duration
}

const (
	// maxCounterResets is the number of counter decreases at which a pod's metrics are considered
	// inconsistent. A single decrease means that the process has restarted. Repeated decreases mean that
	// several processes take turns answering the scrapes.
	maxCounterResets = 4
	// stallTimeToleranceDivisor lets a stall be detected slightly early, by up to StalledAfter divided by
	// this value. Scrapes are scheduled for the moment at which StalledAfter elapses. Without the tolerance,
	// a scrape that is a few milliseconds early would delay the detection by a whole scrape interval.
	stallTimeToleranceDivisor = 20
	// counterResetWindowReadings is the largest number of scrapes between two counter resets for which the
	// resets are counted together. After a longer gap, the count of resets starts again.
	counterResetWindowReadings = 3
)

// StallDetector derives a WorkStatus from a series of readings. Set StalledAfter before the first reading.
type StallDetector struct {
	// StalledAfter is how long requests may wait without any work being done before the pod counts as
	// stalled.
	StalledAfter time.Duration
	// GaugesMayBeStale is true if the gauges may stay above 0 although no request waits.
	GaugesMayBeStale bool

	hasReading                bool
	hasSeenIdleOrProgress     bool
	lastReading               MetricsReading
	noProgressSince           time.Time // start of the period in which requests have waited without progress (approximate)
	counterResets             int
	readingsSinceCounterReset int

	// queues has a detector for each queue, if the readings come through JudgeQueues.
	queues map[string]*StallDetector
	// areCountersProven is true if the same counters have increased for another queue.
	areCountersProven bool
}

// Judge processes the metrics from the next scrape, and returns whether the pod is idle, busy or stalled.
// startedAt and endedAt are the start and the end of the scrape. Any error is a MetricsError.
func (d *StallDetector) Judge(reading MetricsReading, startedAt, endedAt time.Time) (WorkStatus, error) {
	last, first := d.lastReading, !d.hasReading
	d.lastReading, d.hasReading = reading, true
	if first || reading.DoneCountersHash != last.DoneCountersHash || last.WaitingGaugesSum == 0 {
		d.noProgressSince = timing.Latest(startedAt, endedAt.Add(-d.StalledAfter/stallTimeToleranceDivisor))
	}
	d.readingsSinceCounterReset++
	if !first && reading.DoneCountersSum < last.DoneCountersSum {
		if d.readingsSinceCounterReset > counterResetWindowReadings {
			d.counterResets = 0
		}
		d.counterResets++
		d.readingsSinceCounterReset = 0
	}
	d.hasSeenIdleOrProgress = d.hasSeenIdleOrProgress || reading.WaitingGaugesSum == 0 || !first && reading.DoneCountersHash != last.DoneCountersHash
	stalled := startedAt.Sub(d.noProgressSince) >= d.StalledAfter-d.StalledAfter/stallTimeToleranceDivisor
	switch {
	case d.counterResets >= maxCounterResets && d.readingsSinceCounterReset <= maxCounterResets*counterResetWindowReadings:
		return WorkStatus{}, MetricsError("the counters of servers.probe.progress.done rise and fall, as if several processes answered in turn: let the server combine their metrics, or set servers.probe.progress.port to that of one process")
	case reading.WaitingGaugesSum == 0:
		return WorkStatus{State: WorkIdle}, nil
	case !stalled && !d.hasSeenIdleOrProgress:
		return WorkStatus{}, nil
	case !stalled:
		return WorkStatus{State: WorkBusy, BusyUntil: d.noProgressSince.Add(d.StalledAfter)}, nil
	case reading.DoneCountersSum == 0 && !d.areCountersProven:
		// The counters have never moved, so they may be the wrong ones.
		return WorkStatus{}, MetricsError("requests wait, but the counters of servers.probe.progress.done have always been 0: set it to counters that increase while the server works")
	}
	return WorkStatus{
		State: WorkStalled, Detail: fmt.Sprintf("requests wait, and its metrics show no work done for %v", d.StalledAfter),
		GaugesMayBeStale: d.GaugesMayBeStale, StalledAfter: d.StalledAfter,
	}, nil
}
