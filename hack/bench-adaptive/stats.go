package main

import (
	"math"
	"time"

	"github.com/rollcall-dev/rollcall/internal/client/nat"
)

// strategyStats summarizes the outcomes of one strategy in a group of worlds.
type strategyStats struct {
	meanSearchTime, meanTimeToUsefulInterval time.Duration
	searchCount                              int
	unfinishedSearches, uselessSearches      int
	heartbeatsPerDay                         float64 // after the search has ended
	lostPerSearch                            float64 // connections lost during a search
	stableLostPerWeek                        float64 // connections lost after the search has ended
	needlessReconnectsPerWeek                float64 // includes the reconnects during a search
	totalLostConnections                     int
	meanDistanceToTimeout                    float64
}

func (r groupResult) statsFor(strategy int) strategyStats {
	var f strategyStats
	var stable time.Duration
	var heartbeats, lost, stableLost, needless, n int
	for _, o := range r.outcomesByStrategy[strategy] {
		for _, d := range o.Searches {
			f.meanSearchTime += d
		}
		for _, d := range o.Useful {
			f.meanTimeToUsefulInterval += d
		}
		f.searchCount += len(o.Searches)
		f.unfinishedSearches += o.Unfinished
		f.uselessSearches += o.Useless
		stable += o.Stable
		heartbeats += o.StableBeats
		lost += o.Lost - o.StableLost
		stableLost += o.StableLost
		needless += o.Needless
		f.totalLostConnections += o.Lost
		if !math.IsNaN(o.Distance) {
			f.meanDistanceToTimeout += o.Distance
			n++
		}
	}
	days := stable.Hours() / 24
	f.meanSearchTime /= time.Duration(f.searchCount)
	f.meanTimeToUsefulInterval /= time.Duration(f.searchCount)
	f.heartbeatsPerDay = float64(heartbeats) / days
	f.lostPerSearch = float64(lost) / float64(f.searchCount)
	f.stableLostPerWeek = float64(stableLost) / days * 7
	f.needlessReconnectsPerWeek = float64(needless) / (float64(len(r.worlds)) * simulatedDuration.Hours() / 24) * 7
	f.meanDistanceToTimeout /= float64(n)
	return f
}

// requiredSpeedup is how many times faster the strategy bisect must search than the strategy mars.
const requiredSpeedup = 3

// missedGoals returns the goals that bisect misses in a group, by the mean values.
func (r groupResult) missedGoals() []string {
	m, b := r.statsFor(strategyMars), r.statsFor(strategyBisect)
	var all []string
	if requiredSpeedup*b.meanSearchTime > m.meanSearchTime || requiredSpeedup*b.meanTimeToUsefulInterval > m.meanTimeToUsefulInterval {
		all = append(all, "time")
	}
	if b.heartbeatsPerDay > m.heartbeatsPerDay {
		all = append(all, "beats")
	}
	if b.totalLostConnections > m.totalLostConnections {
		all = append(all, "connections")
	}
	return all
}

// worldGoal is a goal that bisect must reach in every single world.
type worldGoal struct {
	name string
	// ratioToGoal returns a value above 1 if bisect misses the goal.
	ratioToGoal func(mars, bisect nat.Outcome) float64
}

var worldGoals = []worldGoal{
	{"3 × faster search", func(m, b nat.Outcome) float64 {
		return requiredSpeedup * meanDuration(b.Searches).Seconds() / meanDuration(m.Searches).Seconds()
	}},
	{"3 × faster of use", func(m, b nat.Outcome) float64 {
		return requiredSpeedup * meanDuration(b.Useful).Seconds() / meanDuration(m.Useful).Seconds()
	}},
	{"no more beats", func(m, b nat.Outcome) float64 { return b.BeatsPerDay() / m.BeatsPerDay() }},
	{"no more lost", func(m, b nat.Outcome) float64 {
		if b.Lost <= m.Lost {
			return 1
		}
		return float64(b.Lost) / float64(m.Lost)
	}},
}

// worldsMissingGoal returns the worlds in which bisect misses a goal, and the worst value.
func (r groupResult) worldsMissingGoal(goal worldGoal) (worlds []int, worst float64) {
	for i := range r.worlds {
		if ratio := goal.ratioToGoal(r.outcomesByStrategy[strategyMars][i], r.outcomesByStrategy[strategyBisect][i]); ratio > 1 {
			worlds = append(worlds, i)
			worst = max(worst, ratio)
		}
	}
	return worlds, worst
}

func meanDuration(all []time.Duration) time.Duration {
	var sum time.Duration
	for _, d := range all {
		sum += d
	}
	return sum / time.Duration(max(len(all), 1))
}
