package main

import (
	"math"
	"time"

	"github.com/rollcall-dev/rollcall/test/nat"
)

// strategyStats summarizes the outcomes of one heartbeat strategy in a group of simulated networks.
type strategyStats struct {
	meanSearchTime, meanTimeToUsefulInterval          time.Duration
	searchCount                                       int
	unfinishedSearches, searchesWithoutUsefulInterval int
	heartbeatsPerDay                                  float64 // measured after the search for the best interval has ended
	lostConnsPerSearch                                float64
	lostConnsPerWeekAfterSearch                       float64
	needlessReconnectsPerWeek                         float64 // includes reconnects during the search for the best interval
	totalLostConnections                              int
	meanRelativeGapToNATTimeout                       float64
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
		f.searchesWithoutUsefulInterval += o.Useless
		stable += o.Stable
		heartbeats += o.StableBeats
		lost += o.Lost - o.StableLost
		stableLost += o.StableLost
		needless += o.Needless
		f.totalLostConnections += o.Lost
		if !math.IsNaN(o.Distance) {
			f.meanRelativeGapToNATTimeout += o.Distance
			n++
		}
	}
	days := stable.Hours() / 24
	f.meanSearchTime /= time.Duration(f.searchCount)
	f.meanTimeToUsefulInterval /= time.Duration(f.searchCount)
	f.heartbeatsPerDay = float64(heartbeats) / days
	f.lostConnsPerSearch = float64(lost) / float64(f.searchCount)
	f.lostConnsPerWeekAfterSearch = float64(stableLost) / days * 7
	f.needlessReconnectsPerWeek = float64(needless) / (float64(len(r.networks)) * simulatedDuration.Hours() / 24) * 7
	f.meanRelativeGapToNATTimeout /= float64(n)
	return f
}

// requiredSearchSpeedup is how many times faster than the strategy "mars" the strategy "bisect" must find a
// heartbeat interval.
const requiredSearchSpeedup = 3

// missedGoals returns the goals that the strategy "bisect" misses, judged by the mean values of the group.
func (r groupResult) missedGoals() []string {
	m, b := r.statsFor(strategyMars), r.statsFor(strategyBisect)
	var all []string
	if requiredSearchSpeedup*b.meanSearchTime > m.meanSearchTime || requiredSearchSpeedup*b.meanTimeToUsefulInterval > m.meanTimeToUsefulInterval {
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

// perNetworkGoal is a goal that the strategy "bisect" must reach in each simulated network, not only on
// average.
type perNetworkGoal struct {
	name string
	// ratioToGoal compares the outcomes of the two strategies. A result above 1 means that the strategy
	// "bisect" misses the goal.
	ratioToGoal func(mars, bisect nat.Outcome) float64
}

var perNetworkGoals = []perNetworkGoal{
	{"3 × faster search", func(m, b nat.Outcome) float64 {
		return requiredSearchSpeedup * meanDuration(b.Searches).Seconds() / meanDuration(m.Searches).Seconds()
	}},
	{"3 × faster of use", func(m, b nat.Outcome) float64 {
		return requiredSearchSpeedup * meanDuration(b.Useful).Seconds() / meanDuration(m.Useful).Seconds()
	}},
	{"no more beats", func(m, b nat.Outcome) float64 { return b.BeatsPerDay() / m.BeatsPerDay() }},
	{"no more lost", func(m, b nat.Outcome) float64 {
		if b.Lost <= m.Lost {
			return 1
		}
		return float64(b.Lost) / float64(m.Lost)
	}},
}

// networksMissingGoal returns the indexes of the networks in which the strategy "bisect" misses the goal, and
// the highest ratioToGoal among them.
func (r groupResult) networksMissingGoal(goal perNetworkGoal) (worlds []int, worst float64) {
	for i := range r.networks {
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
