package cgroup

import (
	"fmt"
	"time"
)

// Kind is what keeps a pod from running.
type Kind string

// The kinds. If several apply, the first one is reported.
const (
	// Throttled means that the pod has reached its CPU limit.
	Throttled Kind = "throttled"
	// Processors means that other pods use the processors.
	Processors Kind = "processors"
	// Memory means that the pod waits for memory.
	Memory Kind = "memory"
)

// Kinds are all kinds, in their order.
var Kinds = []Kind{Throttled, Processors, Memory}

const (
	// A pod becomes strained if it was kept from running for a share of at least strainedFrom of
	// the time. It stays strained until the share is below strainedTo. Over two seconds, a pause
	// of one second isn't enough to become strained.
	strainedFrom, strainedTo = 0.75, 0.5
	// kept is the number of earlier readings that a Meter keeps. They are at least an eighth of the
	// judged time apart, so they cover more than twice that time.
	kept = 20
)

// Strain is the reason why a pod couldn't run. The zero value means that the pod could run, or
// couldn't for a short time only.
type Strain struct {
	Kind Kind
	// Share is the part of the time Over, from 0 to 1.
	Share float64
	Over  time.Duration
	// Rising means that the next look should follow soon: the pod is strained, or was kept from
	// running for half of the time since the last look.
	Rising bool
}

// String continues the words "the pod was".
func (s Strain) String() string {
	share := fmt.Sprintf("%d %% of the last %v", int(100*s.Share+0.5), s.Over.Round(100*time.Millisecond))
	switch s.Kind {
	case Throttled:
		return "throttled " + share + ", by its CPU limit"
	case Processors:
		return "waiting for processors that other pods used for " + share
	case Memory:
		return "waiting for memory for " + share
	}
	return "not kept from running"
}

// Counters are the values of one cgroup. Except for the limit, they only grow. Unknown values are zero.
type Counters struct {
	// Used and Throttled are summed over all processors.
	Used, Throttled time.Duration
	// Processors and Memory are the time in which no process ran because of a lack of either.
	Processors, Memory time.Duration
	// Quota is the CPU limit: how much processor time the cgroup may use in each Period.
	Quota, Period time.Duration
}

type shares [3]float64 // of the time, in the order of Kinds

// since returns the shares of the time passed in which the cgroup was kept from running, one for
// each Kind. It returns false if the counters have started again at zero.
func (c Counters) since(before Counters, passed time.Duration) (shares, bool) {
	used, throttled := c.Used-before.Used, c.Throttled-before.Throttled
	processors, memory := c.Processors-before.Processors, c.Memory-before.Memory
	if passed <= 0 || used < 0 || throttled < 0 || processors < 0 || memory < 0 {
		return shares{}, false
	}
	of := func(part, whole time.Duration) float64 {
		if part <= 0 {
			return 0
		}
		return min(1, float64(part)/float64(whole))
	}
	return shares{min(of(throttled, passed), of(throttled, throttled+used)), of(processors, passed), of(memory, passed)}, true
}

// look is one reading.
type look struct {
	at time.Time
	Counters
}

// Meter judges the readings of one cgroup. The zero value is ready to use. Only one goroutine may
// use it.
type Meter struct {
	looks [kept]look // oldest first
	n     int
	last  look // not in looks if it is too close to the one before
}

// See takes a reading. It returns what kept the cgroup from running during the period over. said is
// the previous result for the pod. See needs it because a strain ends at a lower share than it
// starts.
func (m *Meter) See(now time.Time, c Counters, over time.Duration, said Kind) Strain {
	var s Strain
	step, ok := c.since(m.last.Counters, now.Sub(m.last.at))
	if m.last.at.IsZero() || !ok || now.Sub(m.last.at) > over {
		// The last reading is too old, or from another cgroup.
		m.n = 0
	} else {
		for _, share := range step {
			s.Rising = s.Rising || share >= strainedTo
		}
		s.judge(m, now, c, over, said)
	}
	m.last = look{now, c}
	m.keep(over)
	return s
}

func (s *Strain) judge(m *Meter, now time.Time, c Counters, over time.Duration, said Kind) {
	base, ok := m.back(now, over)
	if !ok {
		return
	}
	all, ok := c.since(base.Counters, now.Sub(base.at))
	if !ok {
		return
	}
	for i, kind := range Kinds {
		limit := strainedFrom
		if said == kind {
			limit = strainedTo
		}
		if all[i] >= limit {
			s.Kind, s.Share, s.Over, s.Rising = kind, all[i], now.Sub(base.at), true
			return
		}
	}
}

// back returns the reading whose age is closest to over. It returns false if all readings are much
// younger or older.
func (m *Meter) back(now time.Time, over time.Duration) (look, bool) {
	var best look
	far := over + 1
	for _, l := range m.looks[:m.n] {
		ago := now.Sub(l.at)
		apart := max(ago-over, over-ago)
		if ago >= over*3/4 && apart < far {
			best, far = l, apart
		}
	}
	return best, !best.at.IsZero()
}

// keep stores the last reading, unless it is too close to the one before.
func (m *Meter) keep(over time.Duration) {
	if m.n > 0 && m.last.at.Sub(m.looks[m.n-1].at) < over/8 {
		return
	}
	if m.n == kept {
		copy(m.looks[:], m.looks[1:])
		m.n--
	}
	m.looks[m.n] = m.last
	m.n++
}
