package nat

import (
	"math"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
)

// Outcome is the result of a simulation.
//
// A search starts when the client joins a network for the first time, and when the NAT's timeout falls to the
// interval in use or below. It ends when the strategy reports a stable interval below the timeout. An
// interval is useful if it is at least two thirds of the best possible one, which is the timeout or
// World.Longest. Durations include only the time spent on that network.
type Outcome struct {
	// Searches is how long each search took. Useful is how long each took to find a useful interval. Both
	// include unfinished searches, with the time that they ran.
	Searches, Useful []time.Duration
	// Unfinished and Useless count the searches that didn't end, and those that found no useful
	// interval.
	Unfinished, Useless int
	// Stable is the total time in which no search was running. StableBeats is how many heartbeats were sent
	// in that time.
	Stable      time.Duration
	StableBeats int
	// Lost is how many connections were lost. StableLost is how many of them were lost while no search was
	// running. Needless is how many of them the client gave up although the NAT still had their mapping.
	Lost, StableLost, Needless int
	// Distance is how far the interval was below the best possible one: the mean of (best - interval) / best
	// while no search was running.
	Distance float64
	// Settled is the strategy's stable interval at the end of the simulation. Zero: none.
	Settled time.Duration
}

// BeatsPerDay returns the heartbeats per day while no search was running, or NaN if there was no such time.
func (o Outcome) BeatsPerDay() float64 {
	return float64(o.StableBeats) / (o.Stable.Hours() / 24)
}

// outcomeRecorder computes an Outcome.
type outcomeRecorder struct {
	Outcome
	world         World
	searches      []networkSearch // by network
	current       *networkSearch
	natTimeout    time.Duration // the timeout of the current network's NAT
	stableSeconds float64       // the denominator of Distance
}

// networkSearch is the state of the search on one network.
type networkSearch struct {
	wasVisited          bool
	isSearching         bool // there is no stable interval below the timeout yet
	lacksUsefulInterval bool
	elapsed             time.Duration // since the search started
	settledInterval     time.Duration
}

func newOutcomeRecorder(w World) *outcomeRecorder {
	c := &outcomeRecorder{world: w, searches: make([]networkSearch, len(w.Networks))}
	c.current = &c.searches[0]
	return c
}

// recordElapsed records time that was spent on a network.
func (r *outcomeRecorder) recordElapsed(now, d time.Duration, network int) {
	r.current = &r.searches[network]
	r.natTimeout = r.world.Networks[network].timeoutAt(now + d)
	if !r.current.wasVisited {
		r.current.wasVisited, r.current.isSearching, r.current.lacksUsefulInterval = true, true, true
	}
	if !r.current.isSearching && r.current.settledInterval >= r.natTimeout {
		if r.current.lacksUsefulInterval { // the last search didn't find a useful interval in time
			r.recordUselessSearch(r.current)
		}
		r.current.isSearching, r.current.lacksUsefulInterval, r.current.elapsed = true, true, 0
	}
	r.current.elapsed += d
	if r.current.isSearching {
		return
	}
	r.Stable += d
	r.Distance += d.Seconds() * float64(r.bestInterval()-r.current.settledInterval) / float64(r.bestInterval())
	r.stableSeconds += d.Seconds()
}

// recordDecision records a decision of the strategy.
func (r *outcomeRecorder) recordDecision(s adaptive.State) {
	settled, ok := s.Settled()
	if !ok {
		return
	}
	r.current.settledInterval = settled
	if r.current.isSearching && settled < r.natTimeout {
		r.Searches = append(r.Searches, r.current.elapsed)
		r.current.isSearching = false
	}
	if r.current.lacksUsefulInterval && settled < r.natTimeout && 3*settled >= 2*r.bestInterval() {
		r.Useful = append(r.Useful, r.current.elapsed)
		r.current.lacksUsefulInterval = false
	}
}

// bestInterval returns the longest interval that would work now.
func (r *outcomeRecorder) bestInterval() time.Duration {
	if r.world.Longest > 0 {
		return min(r.natTimeout, r.world.Longest)
	}
	return r.natTimeout
}

func (r *outcomeRecorder) recordUselessSearch(p *networkSearch) {
	r.Useful = append(r.Useful, p.elapsed)
	r.Useless++
}

func (r *outcomeRecorder) recordHeartbeats(n int) {
	if !r.current.isSearching {
		r.StableBeats += n
	}
}

// recordLostConn records a lost connection. hadNATMapping is true if the NAT hadn't forgotten it. searching
// is true if a search was running.
func (r *outcomeRecorder) recordLostConn(hadNATMapping, searching bool) {
	r.Lost++
	if !searching {
		r.StableLost++
	}
	if hadNATMapping {
		r.Needless++
	}
}

func (r *outcomeRecorder) finish(s adaptive.State) Outcome {
	for i := range r.searches {
		p := &r.searches[i]
		if p.isSearching {
			r.Searches = append(r.Searches, p.elapsed)
			r.Unfinished++
		}
		if p.lacksUsefulInterval {
			r.recordUselessSearch(p)
		}
	}
	o := r.Outcome
	o.Distance /= r.stableSeconds
	o.Settled, _ = s.Settled()
	return o
}

// logInterpolate returns a time between least (share 0) and most (share 1). The logarithm of the time
// grows evenly with the share.
func logInterpolate(least, most time.Duration, share float64) time.Duration {
	return time.Duration(float64(least) * math.Pow(float64(most)/float64(least), share)).Truncate(time.Millisecond)
}
