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

// count computes an Outcome.
type count struct {
	Outcome
	world   World
	places  []place // by network
	here    *place
	longest time.Duration // the timeout of the current network
	weight  float64       // the denominator of Distance
}

// place is the state of one network.
type place struct {
	visited   bool
	searching bool          // there is no stable interval below the timeout yet
	wanting   bool          // there is no useful interval yet
	search    time.Duration // the time since the search started
	settled   time.Duration
}

func newCount(w World) *count {
	c := &count{world: w, places: make([]place, len(w.Networks))}
	c.here = &c.places[0]
	return c
}

// pass records time that was spent on a network.
func (c *count) pass(now, d time.Duration, network int) {
	c.here = &c.places[network]
	c.longest = c.world.Networks[network].at(now + d)
	if !c.here.visited {
		c.here.visited, c.here.searching, c.here.wanting = true, true, true
	}
	if !c.here.searching && c.here.settled >= c.longest {
		if c.here.wanting { // the last search didn't find a useful interval in time
			c.giveUp(c.here)
		}
		c.here.searching, c.here.wanting, c.here.search = true, true, 0
	}
	c.here.search += d
	if c.here.searching {
		return
	}
	c.Stable += d
	c.Distance += d.Seconds() * float64(c.best()-c.here.settled) / float64(c.best())
	c.weight += d.Seconds()
}

// decided records a decision of the strategy.
func (c *count) decided(s adaptive.State) {
	settled, ok := s.Settled()
	if !ok {
		return
	}
	c.here.settled = settled
	if c.here.searching && settled < c.longest {
		c.Searches = append(c.Searches, c.here.search)
		c.here.searching = false
	}
	if c.here.wanting && settled < c.longest && 3*settled >= 2*c.best() {
		c.Useful = append(c.Useful, c.here.search)
		c.here.wanting = false
	}
}

// best returns the longest interval that would work now.
func (c *count) best() time.Duration {
	if c.world.Longest > 0 {
		return min(c.longest, c.world.Longest)
	}
	return c.longest
}

func (c *count) giveUp(p *place) {
	c.Useful = append(c.Useful, p.search)
	c.Useless++
}

func (c *count) beats(n int) {
	if !c.here.searching {
		c.StableBeats += n
	}
}

// lost records a lost connection. alive is true if the NAT hadn't forgotten it. searching is true
// if a search was running.
func (c *count) lost(alive, searching bool) {
	c.Lost++
	if !searching {
		c.StableLost++
	}
	if alive {
		c.Needless++
	}
}

func (c *count) outcome(s adaptive.State) Outcome {
	for i := range c.places {
		p := &c.places[i]
		if p.searching {
			c.Searches = append(c.Searches, p.search)
			c.Unfinished++
		}
		if p.wanting {
			c.giveUp(p)
		}
	}
	o := c.Outcome
	o.Distance /= c.weight
	o.Settled, _ = s.Settled()
	return o
}

// between returns a time between least (share 0) and most (share 1). The logarithm of the time
// grows evenly with the share.
func between(least, most time.Duration, share float64) time.Duration {
	return time.Duration(float64(least) * math.Pow(float64(most)/float64(least), share)).Truncate(time.Millisecond)
}
