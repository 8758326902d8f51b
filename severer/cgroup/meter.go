package cgroup

import (
	"fmt"
	"time"
)

// PressureKind is the cause that keeps a pod from running.
type PressureKind string

// The kinds of pressure. If several apply, the first one is reported.
const (
	// CPUThrottled means that the pod has reached its CPU limit.
	CPUThrottled PressureKind = "throttled"
	// CPUContention means that other pods use the processors.
	CPUContention PressureKind = "processors"
	// MemoryPressure means that the pod waits for memory.
	MemoryPressure PressureKind = "memory"
)

// PressureKinds lists all kinds of pressure, by priority.
var PressureKinds = []PressureKind{CPUThrottled, CPUContention, MemoryPressure}

const (
	// A pod comes under pressure when the fraction of time in which it can't run reaches
	// pressureStartThreshold. The pressure ends when the fraction falls below pressureEndThreshold. So a
	// one-second stall in a two-second window doesn't count as pressure.
	pressureStartThreshold, pressureEndThreshold = 0.75, 0.5
	// minThrottledPeriodShare is the share of periods in which a cgroup must use up its quota, for its waits for a
	// processor to count against its CPU limit.
	minThrottledPeriodShare = 0.5
	// maxStoredReadings is the number of earlier readings that a PressureMeter keeps. They are at least an eighth
	// of the window apart, so they cover more than twice the window.
	maxStoredReadings = 20
)

// Pressure describes why and for how long a pod couldn't run. The zero value means that the pod was stalled
// only briefly, or not at all.
type Pressure struct {
	Kind PressureKind
	// StalledTimeFraction is the part of Window in which the pod couldn't run, from 0 to 1.
	StalledTimeFraction float64
	Window              time.Duration
	// NeedsRecheck is true if the next reading should follow soon: the pod is under pressure, or was kept
	// from running for half of the time since the last reading.
	NeedsRecheck bool
}

// String describes the pressure as a phrase that completes "the pod was ...".
func (s Pressure) String() string {
	share := fmt.Sprintf("%d %% of the last %v", int(100*s.StalledTimeFraction+0.5), s.Window.Round(100*time.Millisecond))
	switch s.Kind {
	case CPUThrottled:
		return "throttled " + share + ", by its CPU limit"
	case CPUContention:
		return "waiting for processors that other pods used for " + share
	case MemoryPressure:
		return "waiting for memory for " + share
	}
	return "not kept from running"
}

// Counters are the values of one cgroup. Except for the limit, they only grow. Unknown values are zero.
type Counters struct {
	// CPUTimeUsed and CPUThrottled are summed over all processors.
	CPUTimeUsed, CPUThrottled time.Duration
	// ThrottledPeriods counts the periods in which the quota was used up.
	ThrottledPeriods int64
	// CPUStallTime and MemoryStallTime are the time in which no process ran for lack of CPU or of memory.
	// CPUStallTime includes the time in which a CPU limit was the reason.
	CPUStallTime, MemoryStallTime time.Duration
	// CPUQuota is the CPU limit: how much processor time the cgroup may use in each CPUPeriod.
	CPUQuota, CPUPeriod time.Duration
}

// stalledTimeFractions holds the fraction of time in which a cgroup couldn't run, for each entry of PressureKinds.
type stalledTimeFractions [3]float64

// stalledFractionsSince returns the share of the elapsed time in which the cgroup was kept from running, for
// each PressureKind. It returns false if the counters were reset.
func (c Counters) stalledFractionsSince(before Counters, elapsed time.Duration) (stalledTimeFractions, bool) {
	used, throttled := c.CPUTimeUsed-before.CPUTimeUsed, c.CPUThrottled-before.CPUThrottled
	processors, memory := c.CPUStallTime-before.CPUStallTime, c.MemoryStallTime-before.MemoryStallTime
	if elapsed <= 0 || used < 0 || throttled < 0 || processors < 0 || memory < 0 {
		return stalledTimeFractions{}, false
	}
	ratio := func(part, whole time.Duration) float64 {
		if part <= 0 {
			return 0
		}
		return min(1, float64(part)/float64(whole))
	}
	byLimit, byOtherPods := min(ratio(throttled, elapsed), ratio(throttled, throttled+used)), ratio(processors, elapsed)
	// If the cgroup uses up its quota in many periods, its waits for a processor count against its CPU limit: it would
	// get no more CPU time on an empty node. The counter CPUThrottled can't show this case in time. It grows only when
	// the cgroup runs again, which can be many periods later.
	if ratio(time.Duration(c.ThrottledPeriods-before.ThrottledPeriods)*c.CPUPeriod, elapsed) >= minThrottledPeriodShare {
		byLimit, byOtherPods = max(byLimit, byOtherPods), 0
	}
	return stalledTimeFractions{byLimit, byOtherPods, ratio(memory, elapsed)}, true
}

type counterReading struct {
	at time.Time
	Counters
}

// PressureMeter detects resource pressure from the readings of one cgroup. The zero value is ready to use.
// Only one goroutine may use it.
type PressureMeter struct {
	readings    [maxStoredReadings]counterReading // oldest first
	numReadings int
	// lastReading is the newest reading. It is left out of readings if it is too close to the previous one.
	lastReading counterReading
}

// Observe adds a reading, and returns what kept the cgroup from running during the window. previousKind is
// the pod's previous result. It is needed for hysteresis: the threshold that ends pressure is lower than the
// one that starts it.
func (m *PressureMeter) Observe(now time.Time, c Counters, window time.Duration, previousKind PressureKind) Pressure {
	var s Pressure
	step, ok := c.stalledFractionsSince(m.lastReading.Counters, now.Sub(m.lastReading.at))
	if m.lastReading.at.IsZero() || !ok || now.Sub(m.lastReading.at) > window {
		// Start over: there is no earlier reading, it is too old, or the counters were reset.
		m.numReadings = 0
	} else {
		for _, share := range step {
			s.NeedsRecheck = s.NeedsRecheck || share >= pressureEndThreshold
		}
		s.computeFromCounters(m, now, c, window, previousKind)
	}
	m.lastReading = counterReading{now, c}
	m.storeLastReading(window)
	return s
}

func (s *Pressure) computeFromCounters(m *PressureMeter, now time.Time, c Counters, window time.Duration, previousKind PressureKind) {
	base, ok := m.windowStartReading(now, window)
	if !ok {
		return
	}
	all, ok := c.stalledFractionsSince(base.Counters, now.Sub(base.at))
	if !ok {
		return
	}
	for i, kind := range PressureKinds {
		limit := pressureStartThreshold
		if previousKind == kind {
			limit = pressureEndThreshold
		}
		if all[i] >= limit {
			s.Kind, s.StalledTimeFraction, s.Window, s.NeedsRecheck = kind, all[i], now.Sub(base.at), true
			return
		}
	}
}

// windowStartReading returns the reading whose age is closest to window. It returns false if all readings are
// much younger or older.
func (m *PressureMeter) windowStartReading(now time.Time, window time.Duration) (counterReading, bool) {
	var best counterReading
	bestDistance := window + 1
	for _, l := range m.readings[:m.numReadings] {
		ago := now.Sub(l.at)
		distance := max(ago-window, window-ago)
		if ago >= window*3/4 && distance < bestDistance {
			best, bestDistance = l, distance
		}
	}
	return best, !best.at.IsZero()
}

// storeLastReading adds lastReading to readings, unless it is too close in time to the previous one.
func (m *PressureMeter) storeLastReading(window time.Duration) {
	if m.numReadings > 0 && m.lastReading.at.Sub(m.readings[m.numReadings-1].at) < window/8 {
		return
	}
	if m.numReadings == maxStoredReadings {
		copy(m.readings[:], m.readings[1:])
		m.numReadings--
	}
	m.readings[m.numReadings] = m.lastReading
	m.numReadings++
}
