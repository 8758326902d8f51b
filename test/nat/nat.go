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

// World describes the networks, the packet loss and the duration of a simulation.
type World struct {
	// Networks are the networks that the client uses.
	Networks []Network
	// Stays lists when the client moves to which network, in chronological order. If it is empty, the client
	// is always on the first network.
	Stays []Stay
	// Loss is the share of heartbeats that aren't answered although the connection works.
	Loss float64
	// Longest is the longest interval that the strategy may use. Zero: no limit. It is only used to compute
	// the best possible interval for the Outcome.
	Longest time.Duration
	// Length is how much time to simulate.
	Length time.Duration
}

// Network is a network behind a NAT.
type Network struct {
	Name string
	// Timeouts lists how the NAT's idle timeout changes over time, in chronological order. The first entry
	// applies from the start.
	Timeouts []Timeout
}

// Timeout is a NAT's idle timeout. Starting at the simulated time From, the NAT drops connections that are
// idle for the duration Longest or more.
type Timeout struct {
	From, Longest time.Duration
}

// Stay means that the client moves to a network at the time From. Network is an index into World.Networks.
type Stay struct {
	From    time.Duration
	Network int
}

// Durations that are the same in every World.
const (
	// Answer is how long a client waits for an answer.
	Answer = adaptive.MarsAnswerTimeout
	// Again is how long the client waits for an answer when it repeats an unanswered heartbeat (see
	// adaptive.Decision.Probe).
	Again = 2 * time.Second
	// RoundTrip is how long an answer takes.
	RoundTrip = 100 * time.Millisecond
	// Reconnect is how long the client needs to connect again.
	Reconnect = 2 * time.Second
	// Late is the upper bound of the random delay with which a heartbeat is sent.
	Late = time.Second
)

// Begin is the start of every simulation.
var Begin = time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)

// Step records one call of the strategy, with its input and its results.
type Step struct {
	Now      time.Time
	Event    adaptive.Event
	Decision adaptive.Decision
	State    adaptive.State
}

// Run simulates a client with a strategy. The seed determines which packets are lost and how late
// heartbeats are. Run calls observe, unless it is nil, after every call of the strategy.
func Run(s adaptive.Strategy, w World, seed uint64, observe func(Step)) Outcome {
	c := &simClient{
		strategy: s, world: w, onStep: observe,
		rnd:             rand.New(rand.NewPCG(seed, 0)),
		networkSchedule: w.Stays,
		stats:           newOutcomeRecorder(w),
	}
	if len(c.networkSchedule) == 0 {
		c.networkSchedule = []Stay{{}}
	}
	for c.now < w.Length {
		c.connect()
		for c.runHeartbeat() {
		}
	}
	return c.stats.finish(c.state)
}

// simClient is the simulated client.
type simClient struct {
	strategy adaptive.Strategy
	world    World
	onStep   func(Step)
	rnd      *rand.Rand
	stats    *outcomeRecorder

	now             time.Duration // simulated time since the start of the simulation
	networkSchedule []Stay        // the current network, followed by the future ones
	state           adaptive.State
	decision        adaptive.Decision
	hasNATMapping   bool
	lastSentAt      time.Duration
	isNewConn       bool // nothing was sent on this connection yet
}

func (c *simClient) notifyStrategy(e adaptive.Event) {
	now := Begin.Add(c.now)
	c.state, c.decision = c.strategy.Next(c.state, e, now)
	c.stats.recordDecision(c.state)
	if c.onStep != nil {
		c.onStep(Step{Now: now, Event: e, Decision: c.decision, State: c.state})
	}
}

func (c *simClient) currentNetwork() *Network { return &c.world.Networks[c.networkSchedule[0].Network] }

func (c *simClient) connect() {
	c.advanceClock(Reconnect)
	c.hasNATMapping, c.isNewConn, c.lastSentAt = true, true, c.now
	c.notifyStrategy(adaptive.Connected(c.currentNetwork().Name, 0))
}

// runHeartbeat waits for the next heartbeat, sends it and handles the result. It returns false if the
// client leaves the connection.
func (c *simClient) runHeartbeat() bool {
	if c.now >= c.world.Length {
		return false
	}
	if !c.isNewConn && !c.decision.Probe {
		sendAt := c.lastSentAt + c.decision.Interval.Duration() + time.Duration(c.rnd.Int64N(int64(Late))).Truncate(time.Millisecond)
		if len(c.networkSchedule) > 1 && sendAt >= c.networkSchedule[1].From {
			c.advanceClock(max(c.networkSchedule[1].From-c.now, 0))
			c.networkSchedule = c.networkSchedule[1:]
			c.notifyStrategy(adaptive.NetworkChanged())
			return false
		}
		c.advanceClock(sendAt - c.now)
	}
	answerTimeout := Answer
	if c.decision.Probe {
		answerTimeout = Again
	}
	silence := c.now - c.lastSentAt
	c.hasNATMapping = c.hasNATMapping && silence < c.currentNetwork().timeoutAt(c.now)
	c.lastSentAt, c.isNewConn = c.now, false
	c.stats.recordHeartbeats(1)
	if c.hasNATMapping && c.rnd.Float64() >= c.world.Loss {
		c.advanceClock(RoundTrip)
		c.notifyStrategy(adaptive.Answered(silence))
		return true
	}
	c.advanceClock(answerTimeout)
	searching := c.stats.currentSearch.isSearching
	c.notifyStrategy(adaptive.Failed(silence))
	if c.decision.Leave {
		c.stats.recordLostConn(c.hasNATMapping, searching)
	}
	return !c.decision.Leave
}

func (c *simClient) advanceClock(d time.Duration) {
	c.stats.recordElapsed(c.now, d, c.networkSchedule[0].Network)
	c.now += d
}

// timeoutAt returns the NAT's timeout at time t.
func (n *Network) timeoutAt(t time.Duration) time.Duration {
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
		all[i] = logInterpolate(least, most, rnd.Float64())
	}
	return all
}
