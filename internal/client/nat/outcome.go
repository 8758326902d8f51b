package nat

import (
	"math"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
)

// Outcome is the result of a simulation.
//
// A search starts when the client comes to a network for the first time, and when the NAT's timeout
// falls to the interval in use or below. It ends when the strategy reports a stable interval below
// the timeout. An interval is useful from two thirds of the best possible one, which is the timeout
// or World.Longest. Only the time on that network counts.
type Outcome struct {
	// Searches is how long each search took. Useful is how long it took to find a useful interval.
	// Both include searches that didn't end, with their time until the end.
	Searches, Useful []time.Duration
	// Unfinished and Useless count the searches that didn't end, and those that found no useful
	// interval.
	Unfinished, Useless int
	// Stable is the time without a search. StableBeats is how many heartbeats were sent in it.
	Stable      time.Duration
	StableBeats int
	// Lost is how many connections were lost. StableLost is how many of them were lost while no
	// search was running. Needless is how many of them the NAT hadn't forgotten.
	Lost, StableLost, Needless int
	// Distance is the mean of (best - interval) / best over the stable time.
	Distance float64
	// Settled is the interval at the end. Zero: none.
	Settled time.Duration
}

// BeatsPerDay returns the heartbeats per day in the stable time, or NaN if there was none.
func (o Outcome) BeatsPerDay() float64 {
	return float64(o.StableBeats) / (o.Stable.Hours() / 24)
}

// outcomeRecorder computes an Outcome.
type outcomeRecorder struct {
	Outcome
	world         World
	searches      []networkSearch // by network
	current       *networkSearch
	natTimeout    time.Duration // of the current network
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
func (c *outcomeRecorder) recordElapsed(now, d time.Duration, network int) {
	c.current = &c.searches[network]
	c.natTimeout = c.world.Networks[network].timeoutAt(now + d)
	if !c.current.wasVisited {
		c.current.wasVisited, c.current.isSearching, c.current.lacksUsefulInterval = true, true, true
	}
	if !c.current.isSearching && c.current.settledInterval >= c.natTimeout {
		if c.current.lacksUsefulInterval { // the last search didn't find a useful interval in time
			c.recordUselessSearch(c.current)
		}
		c.current.isSearching, c.current.lacksUsefulInterval, c.current.elapsed = true, true, 0
	}
	c.current.elapsed += d
	if c.current.isSearching {
		return
	}
	c.Stable += d
	c.Distance += d.Seconds() * float64(c.bestInterval()-c.current.settledInterval) / float64(c.bestInterval())
	c.stableSeconds += d.Seconds()
}

// recordDecision records a decision of the strategy.
func (c *outcomeRecorder) recordDecision(s adaptive.State) {
	settled, ok := s.Settled()
	if !ok {
		return
	}
	c.current.settledInterval = settled
	if c.current.isSearching && settled < c.natTimeout {
		c.Searches = append(c.Searches, c.current.elapsed)
		c.current.isSearching = false
	}
	if c.current.lacksUsefulInterval && settled < c.natTimeout && 3*settled >= 2*c.bestInterval() {
		c.Useful = append(c.Useful, c.current.elapsed)
		c.current.lacksUsefulInterval = false
	}
}

// bestInterval returns the longest interval that would work now.
func (c *outcomeRecorder) bestInterval() time.Duration {
	if c.world.Longest > 0 {
		return min(c.natTimeout, c.world.Longest)
	}
	return c.natTimeout
}

func (c *outcomeRecorder) recordUselessSearch(p *networkSearch) {
	c.Useful = append(c.Useful, p.elapsed)
	c.Useless++
}

func (c *outcomeRecorder) recordHeartbeats(n int) {
	if !c.current.isSearching {
		c.StableBeats += n
	}
}

// recordLostConn records a lost connection. hadNATMapping is true if the NAT hadn't forgotten it. searching
// is true if a search was running.
func (c *outcomeRecorder) recordLostConn(hadNATMapping, searching bool) {
	c.Lost++
	if !searching {
		c.StableLost++
	}
	if hadNATMapping {
		c.Needless++
	}
}

func (c *outcomeRecorder) finish(s adaptive.State) Outcome {
	for i := range c.searches {
		p := &c.searches[i]
		if p.isSearching {
			c.Searches = append(c.Searches, p.elapsed)
			c.Unfinished++
		}
		if p.lacksUsefulInterval {
			c.recordUselessSearch(p)
		}
	}
	o := c.Outcome
	o.Distance /= c.stableSeconds
	o.Settled, _ = s.Settled()
	return o
}

// logInterpolate returns a time between least (share 0) and most (share 1). The logarithm of the time
// grows evenly with the share.
func logInterpolate(least, most time.Duration, share float64) time.Duration {
	return time.Duration(float64(least) * math.Pow(float64(most)/float64(least), share)).Truncate(time.Millisecond)
}
