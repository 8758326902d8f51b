package main

import (
	"math"
	"time"

	"github.com/rollcall-dev/rollcall/internal/client/nat"
)

// figures are the results of a strategy in a group.
type figures struct {
	search, useful     time.Duration // mean values
	searches           int
	unfinished, unused int
	beats              float64 // per day, once stable
	lost               float64 // per search
	stableLost         float64 // per week, once stable
	needless           float64 // per week, including the search
	allLost            int
	distance           float64
}

func (r result) figures(strategy int) figures {
	var f figures
	var stable time.Duration
	var beats, lost, stableLost, needless, n int
	for _, o := range r.outcomes[strategy] {
		for _, d := range o.Searches {
			f.search += d
		}
		for _, d := range o.Useful {
			f.useful += d
		}
		f.searches += len(o.Searches)
		f.unfinished += o.Unfinished
		f.unused += o.Useless
		stable += o.Stable
		beats += o.StableBeats
		lost += o.Lost - o.StableLost
		stableLost += o.StableLost
		needless += o.Needless
		f.allLost += o.Lost
		if !math.IsNaN(o.Distance) {
			f.distance += o.Distance
			n++
		}
	}
	days := stable.Hours() / 24
	f.search /= time.Duration(f.searches)
	f.useful /= time.Duration(f.searches)
	f.beats = float64(beats) / days
	f.lost = float64(lost) / float64(f.searches)
	f.stableLost = float64(stableLost) / days * 7
	f.needless = float64(needless) / (float64(len(r.worlds)) * length.Hours() / 24) * 7
	f.distance /= float64(n)
	return f
}

// faster is how many times faster than mars bisect must be.
const faster = 3

// missed returns the goals that bisect misses in a group, by the mean values.
func (r result) missed() []string {
	m, b := r.figures(mars), r.figures(bisect)
	var all []string
	if faster*b.search > m.search || faster*b.useful > m.useful {
		all = append(all, "time")
	}
	if b.beats > m.beats {
		all = append(all, "beats")
	}
	if b.allLost > m.allLost {
		all = append(all, "connections")
	}
	return all
}

// bar is a goal that bisect must reach in every single world.
type bar struct {
	name string
	// over returns a value above 1 if bisect misses the goal.
	over func(mars, bisect nat.Outcome) float64
}

var worldBars = []bar{
	{"3 × faster search", func(m, b nat.Outcome) float64 {
		return faster * mean(b.Searches).Seconds() / mean(m.Searches).Seconds()
	}},
	{"3 × faster of use", func(m, b nat.Outcome) float64 {
		return faster * mean(b.Useful).Seconds() / mean(m.Useful).Seconds()
	}},
	{"no more beats", func(m, b nat.Outcome) float64 { return b.BeatsPerDay() / m.BeatsPerDay() }},
	{"no more lost", func(m, b nat.Outcome) float64 {
		if b.Lost <= m.Lost {
			return 1
		}
		return float64(b.Lost) / float64(m.Lost)
	}},
}

// misses returns the worlds in which bisect misses a goal, and the worst value.
func (r result) misses(b bar) (worlds []int, worst float64) {
	for i := range r.worlds {
		if over := b.over(r.outcomes[mars][i], r.outcomes[bisect][i]); over > 1 {
			worlds = append(worlds, i)
			worst = max(worst, over)
		}
	}
	return worlds, worst
}

func mean(all []time.Duration) time.Duration {
	var sum time.Duration
	for _, d := range all {
		sum += d
	}
	return sum / time.Duration(max(len(all), 1))
}
