// Package nat simulates clients behind NATs.
//
// Deprecated: it is a test tool of Rollcall, and gets no new features.
package nat

import (
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
	"github.com/rollcall-dev/rollcall/internal/client/nat"
)

// Fixed delays and timeouts of the simulated client.
const (
	Answer    = nat.Answer
	Again     = nat.Again
	RoundTrip = nat.RoundTrip
	Reconnect = nat.Reconnect
	Late      = nat.Late
)

// Begin is the start of every simulation.
var Begin = nat.Begin

type (
	// World describes the networks and the duration of a simulation.
	World = nat.World
	// Network is a network behind a NAT.
	Network = nat.Network
	// Timeout is the longest silence that a NAT allows.
	Timeout = nat.Timeout
	// Stay is a period in which the simulated client is on one network.
	Stay = nat.Stay
	// Step records one call of the heartbeat strategy during a simulation.
	Step = nat.Step
	// Outcome is the result of a simulation.
	Outcome = nat.Outcome
)

// Run simulates a client.
func Run(s adaptive.Strategy, w World, seed uint64, observe func(Step)) Outcome {
	return nat.Run(s, w, seed, observe)
}

// Still returns a World with one network that never changes.
func Still(timeout time.Duration, loss float64, length time.Duration) World {
	return nat.Still(timeout, loss, length)
}

// Fixed returns a Network that never changes.
func Fixed(name string, timeout time.Duration) Network { return nat.Fixed(name, timeout) }

// Timeouts returns n random NAT timeouts between least and most.
func Timeouts(n int, least, most time.Duration, seed uint64) []time.Duration {
	return nat.Timeouts(n, least, most, seed)
}
