// Package nat simulates a client behind NATs that forget silent connections, on networks that lose
// packets. It measures the strategies of package adaptive in tests and benchmarks. It doesn't
// model radios, batteries or TCP.
//
// A connection is lost when it is silent for longer than the NAT's timeout. Heartbeats on a lost
// connection are never answered. On a working connection, a share of the heartbeats (World.Loss)
// isn't answered, at random.
package nat

import (
	"math/rand/v2"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
)

// World is what to simulate.
type World struct {
	// Networks are the networks that the client uses.
	Networks []Network
	// Stays say when the client is on which network, in order of time. Empty: always on the first.
	Stays []Stay
	// Loss is the share of heartbeats that aren't answered although the connection works.
	Loss float64
	// Longest is the longest interval that the strategy may use. Zero: no limit. It only affects
	// the Outcome.
	Longest time.Duration
	// Length is how much time to simulate.
	Length time.Duration
}

// Network is a network behind a NAT.
type Network struct {
	Name string
	// Timeouts are in order of time. The first one applies from the start.
	Timeouts []Timeout
}

// Timeout is the longest silence that a NAT allows from a certain time on.
type Timeout struct {
	From, Longest time.Duration
}

// Stay is when the client comes to a network. Network is an index of World.Networks.
type Stay struct {
	From    time.Duration
	Network int
}

// Times in every World.
const (
	// Answer is how long a client waits for an answer.
	Answer = adaptive.MarsAnswerTimeout
	// Again is how long the client waits for the answer to a heartbeat that Decision.Probe asked
	// for.
	Again = 2 * time.Second
	// RoundTrip is how long an answer takes.
	RoundTrip = 100 * time.Millisecond
	// Reconnect is how long the client needs to connect again.
	Reconnect = 2 * time.Second
	// Late is how late a heartbeat can be. The delay is random.
	Late = time.Second
)

// Begin is the start of every simulation.
var Begin = time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)

// Step is one call of the strategy.
type Step struct {
	Now      time.Time
	Event    adaptive.Event
	Decision adaptive.Decision
	State    adaptive.State
}

// Run simulates a client with a strategy. The seed determines which packets are lost and how late
// heartbeats are. Run calls observe, unless it is nil, after every call of the strategy.
func Run(s adaptive.Strategy, w World, seed uint64, observe func(Step)) Outcome {
	c := &client{
		strategy: s, world: w, observe: observe,
		rnd:   rand.New(rand.NewPCG(seed, 0)),
		stays: w.Stays,
		count: newCount(w),
	}
	if len(c.stays) == 0 {
		c.stays = []Stay{{}}
	}
	for c.now < w.Length {
		c.connect()
		for c.beat() {
		}
	}
	return c.count.outcome(c.state)
}

// client is the simulated client.
type client struct {
	strategy adaptive.Strategy
	world    World
	observe  func(Step)
	rnd      *rand.Rand
	count    *count

	now   time.Duration // since Begin
	stays []Stay        // the first one is the current one
	state adaptive.State
	next  adaptive.Decision
	alive bool          // the NAT hasn't forgotten the connection
	sent  time.Duration // when the last packet was sent
	fresh bool          // nothing was sent on this connection yet
}

func (c *client) tell(e adaptive.Event) {
	now := Begin.Add(c.now)
	c.state, c.next = c.strategy.Next(c.state, e, now)
	c.count.decided(c.state)
	if c.observe != nil {
		c.observe(Step{Now: now, Event: e, Decision: c.next, State: c.state})
	}
}

func (c *client) network() *Network { return &c.world.Networks[c.stays[0].Network] }

func (c *client) connect() {
	c.pass(Reconnect)
	c.alive, c.fresh, c.sent = true, true, c.now
	c.tell(adaptive.Connected(c.network().Name, 0))
}

// beat waits for the next heartbeat, sends it and handles the result. It returns false if the
// client leaves the connection.
func (c *client) beat() bool {
	if c.now >= c.world.Length {
		return false
	}
	if !c.fresh && !c.next.Probe {
		due := c.sent + c.next.Interval.Duration() + time.Duration(c.rnd.Int64N(int64(Late))).Truncate(time.Millisecond)
		if len(c.stays) > 1 && due >= c.stays[1].From {
			c.pass(max(c.stays[1].From-c.now, 0))
			c.stays = c.stays[1:]
			c.tell(adaptive.NetworkChanged())
			return false
		}
		c.pass(due - c.now)
	}
	wait := Answer
	if c.next.Probe {
		wait = Again
	}
	silence := c.now - c.sent
	c.alive = c.alive && silence < c.network().at(c.now)
	c.sent, c.fresh = c.now, false
	c.count.beats(1)
	if c.alive && c.rnd.Float64() >= c.world.Loss {
		c.pass(RoundTrip)
		c.tell(adaptive.Answered(silence))
		return true
	}
	c.pass(wait)
	searching := c.count.here.searching
	c.tell(adaptive.Failed(silence))
	if c.next.Leave {
		c.count.lost(c.alive, searching)
	}
	return !c.next.Leave
}

func (c *client) pass(d time.Duration) {
	c.count.pass(c.now, d, c.stays[0].Network)
	c.now += d
}

// at returns the timeout at a time.
func (n *Network) at(t time.Duration) time.Duration {
	longest := n.Timeouts[0].Longest
	for _, c := range n.Timeouts {
		if c.From <= t {
			longest = c.Longest
		}
	}
	return longest
}

// Still returns a World with one network whose timeout never changes.
func Still(timeout time.Duration, loss float64, length time.Duration) World {
	return World{Networks: []Network{Fixed("home", timeout)}, Loss: loss, Length: length}
}

// Fixed returns a Network whose timeout never changes.
func Fixed(name string, timeout time.Duration) Network {
	return Network{Name: name, Timeouts: []Timeout{{Longest: timeout}}}
}

// Timeouts returns n random timeouts between least and most. Their logarithms are distributed
// uniformly.
func Timeouts(n int, least, most time.Duration, seed uint64) []time.Duration {
	rnd := rand.New(rand.NewPCG(seed, 1))
	all := make([]time.Duration, n)
	for i := range all {
		all[i] = between(least, most, rnd.Float64())
	}
	return all
}
