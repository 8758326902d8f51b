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

// A Service sends each client that reconnects to a random pod. No client is moved twice, and yet the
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
				pods := podsWithConnections(loads)
				p := plan.Policy{ConnectionRebalance: plan.ConnectionRebalancePolicy{Mode: plan.ModeAutomatic, Rate: 50}}
				p.History = plan.DecideForPods(epoch, p, verdict.Brake{}, pods, nil).History
				d := plan.DecideForPods(epoch.Add(time.Minute), p, verdict.Brake{}, pods, nil)
				if len(d.Moves) == 0 {
					t.Fatalf("nothing is closed: %+v", d.Balance)
				}
				closeSurplus(pods, d.Moves, rand.New(rand.NewPCG(seed, 0)))
				again := plan.DecideForPods(epoch.Add(time.Hour), plan.Policy{ConnectionRebalance: p.ConnectionRebalance}, verdict.Brake{}, pods, nil)
				if again.Balance.Reason != plan.ReasonBalanced {
					t.Errorf("seed %d: %+v", seed, again.Balance)
				}
			}
		})
	}
}

// The severers report small changes late, so the pods can have more connections than the controller knows.
func TestRebalancingAllowsForChanceAndLateCounts(t *testing.T) {
	known, actual := []int{671, 651, 653, 0}, []int{685, 662, 653, 0}
	p := plan.Policy{ConnectionRebalance: plan.ConnectionRebalancePolicy{Mode: plan.ModeAutomatic, Rate: 50}}
	p.History = plan.DecideForPods(epoch, p, verdict.Brake{}, podsWithConnections(known), nil).History
	moves := plan.DecideForPods(epoch.Add(time.Minute), p, verdict.Brake{}, podsWithConnections(known), nil).Moves
	for seed := range uint64(300) {
		pods := podsWithConnections(actual)
		closeSurplus(pods, slices.Clone(moves), rand.New(rand.NewPCG(seed, 0)))
		for _, s := range pods {
			if s.Sessions > 550 {
				t.Errorf("seed %d: %s keeps %d connections, want at most 1.1 times the mean", seed, s.Name, s.Sessions)
			}
		}
	}
}

// podsWithConnections returns healthy pods with these numbers of connections.
func podsWithConnections(loads []int) (pods []plan.PodState) {
	for i, n := range loads {
		name := fmt.Sprint("s", i)
		pods = append(pods, plan.PodState{Name: name, Address: name, Sessions: n, Verdict: verdict.Verdict{State: verdict.Alive}})
	}
	return pods
}

// closeSurplus closes connections as the severers do, until no pod has a surplus.
func closeSurplus(pods []plan.PodState, moves []plan.ClientMove, random *rand.Rand) {
	for closed := true; closed; {
		closed = false
		for i := range moves {
			m := &moves[i]
			from := slices.IndexFunc(pods, func(s plan.PodState) bool { return s.Name == m.Pod })
			if m.ClientsToMove > 0 && pods[from].Sessions > m.ConnectionsToKeep {
				m.ClientsToMove--
				pods[from].Sessions--
				pods[random.IntN(len(pods))].Sessions++
				closed = true
			}
		}
	}
}
