package progress

import (
	"maps"
	"slices"
	"time"
)

// JudgeQueues is like Judge, for a pod with independent queues. The pod has stalled if one queue has:
// its clients wait, however much work the other queues do.
func (d *StallDetector) JudgeQueues(readings map[string]MetricsReading, startedAt, endedAt time.Time) (WorkStatus, error) {
	isFirstScrape := d.queues == nil
	if isFirstScrape {
		d.queues = map[string]*StallDetector{}
	}
	maps.DeleteFunc(d.queues, func(name string, _ *StallDetector) bool {
		_, exists := readings[name]
		return !exists
	})
	areCountersProven := slices.ContainsFunc(slices.Collect(maps.Values(readings)), func(r MetricsReading) bool { return r.DoneCountersSum != 0 })

	worst := WorkStatus{State: WorkIdle}
	var problem error
	for _, name := range slices.Sorted(maps.Keys(readings)) {
		queue := d.queues[name]
		if queue == nil {
			// A queue that appears later is new, so it can't have stalled before the first scrape.
			queue = &StallDetector{StalledAfter: d.StalledAfter, GaugesMayBeStale: d.GaugesMayBeStale, hasSeenIdleOrProgress: !isFirstScrape}
			d.queues[name] = queue
		}
		queue.areCountersProven = areCountersProven
		work, err := queue.Judge(readings[name], startedAt, endedAt)
		if work.State == WorkStalled && name != "" {
			work.Detail += " (" + name + ")"
		}
		switch {
		case err != nil:
			problem = err
		case work.State.precedence() > worst.State.precedence(), work.State == worst.State && work.BusyUntil.After(worst.BusyUntil):
			worst = work
		}
	}
	if problem != nil {
		return WorkStatus{}, problem
	}
	return worst, nil
}

// precedence ranks the states of queues. The state with the highest rank becomes the state of the pod. WorkUnknown
// ranks above WorkBusy, because a queue in an unknown state may have stalled.
func (s WorkState) precedence() int {
	return slices.Index([]WorkState{WorkIdle, WorkBusy, WorkUnknown, WorkStalled}, s)
}
