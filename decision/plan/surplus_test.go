package plan_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// A Service sends each client that reconnects to a random server. No client is moved twice, and yet the
// connections must be even afterwards.
func TestRebalancingEvensOutConnections(t *testing.T) {
	for name, loads := range map[string][]int{
		"a fourth server":                       {667, 667, 666, 0},
		"twice as many servers":                 {800, 800, 800, 800, 0, 0, 0, 0},
		"after a rolling restart":               {720, 596, 439, 245},
		"one server has nearly all connections": {1900, 50, 50},
		"one of many servers is new":            {1000, 1000, 1000, 1000, 1000, 1000, 1000, 1000, 0},
		"few clients":                           {40, 0, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(50) {
				servers := serversWithConnections(loads)
				p := plan.Policy{ConnectionRebalance: plan.ConnectionRebalancePolicy{Mode: plan.ModeAutomatic, Rate: 50}}
				p.History = plan.DecideForPods(epoch, p, verdict.Brake{}, servers, nil).History
				d := plan.DecideForPods(epoch.Add(time.Minute), p, verdict.Brake{}, servers, nil)
				if len(d.Moves) == 0 {
					t.Fatalf("nothing is closed: %+v", d.Balance)
				}
				closeSurplus(servers, d.Moves, rand.New(rand.NewPCG(seed, 0)))
				again := plan.DecideForPods(epoch.Add(time.Hour), plan.Policy{ConnectionRebalance: p.ConnectionRebalance}, verdict.Brake{}, servers, nil)
				if again.Balance.Reason != plan.ReasonBalanced {
					t.Errorf("seed %d: %+v", seed, again.Balance)
				}
			}
		})
	}
}

// The severers report small changes late, so the servers can have more connections than the controller knows.
func TestRebalancingAllowsForChanceAndLateCounts(t *testing.T) {
	known, actual := []int{671, 651, 653, 0}, []int{685, 662, 653, 0}
	p := plan.Policy{ConnectionRebalance: plan.ConnectionRebalancePolicy{Mode: plan.ModeAutomatic, Rate: 50}}
	p.History = plan.DecideForPods(epoch, p, verdict.Brake{}, serversWithConnections(known), nil).History
	moves := plan.DecideForPods(epoch.Add(time.Minute), p, verdict.Brake{}, serversWithConnections(known), nil).Moves
	for seed := range uint64(300) {
		servers := serversWithConnections(actual)
		closeSurplus(servers, slices.Clone(moves), rand.New(rand.NewPCG(seed, 0)))
		for _, s := range servers {
			if s.Sessions > 550 {
				t.Errorf("seed %d: %s keeps %d connections, want at most 1.1 times the mean", seed, s.Name, s.Sessions)
			}
		}
	}
}

// serversWithConnections returns healthy servers with these numbers of connections.
func serversWithConnections(loads []int) (servers []plan.ServerState) {
	for i, n := range loads {
		name := fmt.Sprint("s", i)
		servers = append(servers, plan.ServerState{Name: name, Address: name, Sessions: n, Verdict: verdict.Verdict{State: verdict.Alive}})
	}
	return servers
}

// closeSurplus closes connections as the severers do, until no server has a surplus.
func closeSurplus(servers []plan.ServerState, moves []plan.ClientMove, random *rand.Rand) {
	for closed := true; closed; {
		closed = false
		for i := range moves {
			m := &moves[i]
			from := slices.IndexFunc(servers, func(s plan.ServerState) bool { return s.Name == m.Server })
			if m.ClientsToMove > 0 && servers[from].Sessions > m.ConnectionsToKeep {
				m.ClientsToMove--
				servers[from].Sessions--
				servers[random.IntN(len(servers))].Sessions++
				closed = true
			}
		}
	}
}
