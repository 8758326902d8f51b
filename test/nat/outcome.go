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
	// Searches holds the duration of each search for a heartbeat interval. An unfinished search counts with the time
	// that it ran.
	Searches []time.Duration
	// Useful holds how long each search took to find a useful interval, as defined above. A search that found none
	// counts with the time that it ran.
	Useful []time.Duration
	// Unfinished counts the searches for a heartbeat interval that didn't end. Useless counts the searches
	// that never reached two thirds of the best possible interval.
	Unfinished, Useless int
	// Stable is the total time in which the strategy had a stable heartbeat interval and wasn't searching for
	// one. StableBeats is the number of heartbeats that were sent in that time.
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
	world                     World
	searches                  []intervalSearch // indexed like World.Networks
	currentSearch             *intervalSearch
	natTimeout                time.Duration // the timeout of the current network's NAT
	secondsWithStableInterval float64       // the total weight of the samples in Outcome.Distance
}

// intervalSearch tracks the strategy's search for a heartbeat interval on one network.
type intervalSearch struct {
	wasNetworkVisited     bool
	isSearching           bool // true until the strategy has settled on an interval below the NAT's timeout
	isFarFromBestInterval bool
	elapsed               time.Duration // since the search started
	settledInterval       time.Duration
}

func newOutcomeRecorder(w World) *outcomeRecorder {
	c := &outcomeRecorder{world: w, searches: make([]intervalSearch, len(w.Networks))}
	c.currentSearch = &c.searches[0]
	return c
}

// recordElapsed records time that was spent on a network.
func (r *outcomeRecorder) recordElapsed(now, d time.Duration, network int) {
	r.currentSearch = &r.searches[network]
	r.natTimeout = r.world.Networks[network].timeoutAt(now + d)
	if !r.currentSearch.wasNetworkVisited {
		r.currentSearch.wasNetworkVisited, r.currentSearch.isSearching, r.currentSearch.isFarFromBestInterval = true, true, true
	}
	if !r.currentSearch.isSearching && r.currentSearch.settledInterval >= r.natTimeout {
		if r.currentSearch.isFarFromBestInterval { // The previous search never got close to the best interval.
			r.recordUnsuccessfulSearch(r.currentSearch)
		}
		r.currentSearch.isSearching, r.currentSearch.isFarFromBestInterval, r.currentSearch.elapsed = true, true, 0
	}
	r.currentSearch.elapsed += d
	if r.currentSearch.isSearching {
		return
	}
	r.Stable += d
	r.Distance += d.Seconds() * float64(r.bestInterval()-r.currentSearch.settledInterval) / float64(r.bestInterval())
	r.secondsWithStableInterval += d.Seconds()
}

// recordDecision records a decision of the strategy.
func (r *outcomeRecorder) recordDecision(s adaptive.State) {
	settled, ok := s.Settled()
	if !ok {
		return
	}
	r.currentSearch.settledInterval = settled
	if r.currentSearch.isSearching && settled < r.natTimeout {
		r.Searches = append(r.Searches, r.currentSearch.elapsed)
		r.currentSearch.isSearching = false
	}
	if r.currentSearch.isFarFromBestInterval && settled < r.natTimeout && 3*settled >= 2*r.bestInterval() {
		r.Useful = append(r.Useful, r.currentSearch.elapsed)
		r.currentSearch.isFarFromBestInterval = false
	}
}

// bestInterval returns the longest interval that would work now.
func (r *outcomeRecorder) bestInterval() time.Duration {
	if r.world.Longest > 0 {
		return min(r.natTimeout, r.world.Longest)
	}
	return r.natTimeout
}

func (r *outcomeRecorder) recordUnsuccessfulSearch(p *intervalSearch) {
	r.Useful = append(r.Useful, p.elapsed)
	r.Useless++
}

func (r *outcomeRecorder) recordHeartbeats(n int) {
	if !r.currentSearch.isSearching {
		r.StableBeats += n
	}
}

// recordLostConn records a lost connection. hadNATMapping is true if the NAT still had a mapping for the
// connection. searching is true if the strategy was still searching for an interval.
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
		if p.isFarFromBestInterval {
			r.recordUnsuccessfulSearch(p)
		}
	}
	o := r.Outcome
	o.Distance /= r.secondsWithStableInterval
	o.Settled, _ = s.Settled()
	return o
}

// logInterpolate interpolates between least and most on a logarithmic scale. It returns least if share is 0,
// and most if share is 1.
func logInterpolate(least, most time.Duration, share float64) time.Duration {
	return time.Duration(float64(least) * math.Pow(float64(most)/float64(least), share)).Truncate(time.Millisecond)
}
