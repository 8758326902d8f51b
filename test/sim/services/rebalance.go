package services

import (
	"context"
	"slices"
	"time"
)

const (
	// rebalancePresence only rebalances, so that no Failover has another cause.
	rebalancePresence = "{probe: {http: {path: /}}, rebalance: {mode: Automatic}}"
	// A PodChange runs with manyClients clients. The pods begin to change when the world has run for settleTime.
	manyClients, settleTime = 2000, 2 * time.Minute
	// Connections are even if no pod has more than maxEvenRatio times the mean.
	maxEvenRatio = 1.1
)

// PodChange is a scale-up or a rollout that leaves long-lived connections unevenly spread.
type PodChange struct {
	Name        string
	initialPods int
	// apply runs the simulation until it has added or deleted the last pod.
	apply func(*simulation)
}

// PodChanges returns the changes that Rebalance can run.
func PodChanges() []PodChange {
	return []PodChange{
		{"a fourth pod starts", 3, func(s *simulation) { s.startPod(1) }},
		{"three pods become six", 3, func(s *simulation) {
			for range 3 {
				s.startPod(1)
			}
		}},
		{"rolling restart of four pods", 4, func(s *simulation) {
			for _, old := range slices.Clone(s.pods) {
				s.startPod(2)
				s.runUntil(s.now + podStartTime + time.Second)
				s.deletePod(old)
			}
		}},
	}
}

// Balance is the result of a PodChange.
type Balance struct {
	// EvenAfter is the time from the last change of the pods until the connections were even, or Forever.
	EvenAfter time.Duration
	// Closed is how many connections Rollcall has closed. MostPerClient is the most that one client has lost.
	Closed, MostPerClient int
}

// Rebalance changes the pods of a Service with 2,000 idle connections, and then watches the connections for watchFor.
// It does that twice: with servers.rebalance, and in a twin without Rollcall.
func Rebalance(ctx context.Context, change PodChange, seed uint64, watchFor time.Duration) (with, twin Balance, err error) {
	w := rebalanceWorld(seed, change.initialPods, Clients{Kind: Channel, Count: manyClients})
	s := newSimulation(w, nil)
	if err := s.installRollcall(ctx); err != nil {
		return with, twin, err
	}
	with, twin = change.run(s, watchFor), change.run(newSimulation(w, nil), watchFor)
	return with, twin, s.rollcall.err
}

func rebalanceWorld(seed uint64, pods int, clients Clients) World {
	return World{
		Seed: seed, Nodes: 4, Pods: pods, Application: goApplication, ProxyDelay: 100 * time.Millisecond,
		Clients: []Clients{clients}, Fault: Fault{Kind: NoFault}, Duration: Forever, Presence: rebalancePresence,
	}
}

func (c PodChange) run(s *simulation, watchFor time.Duration) Balance {
	s.runUntil(settleTime)
	c.apply(s)
	return s.watchBalance(watchFor)
}

// watchBalance runs the simulation for watchFor, and checks each second whether the connections are even. They count
// as even only while all pods are ready, and 99 % of the clients are connected.
func (s *simulation) watchBalance(watchFor time.Duration) Balance {
	b, began := Balance{EvenAfter: Forever}, s.now
	for s.now < began+watchFor && b.EvenAfter == Forever {
		s.runUntil(s.now + time.Second)
		counts, connected := s.connsByPod()
		if connected*100 >= len(s.clients)*99 && float64(slices.Max(counts)*len(s.readyPods())) <= maxEvenRatio*float64(len(s.clients)) && s.areAllPodsReady() {
			b.EvenAfter = s.now - began
		}
	}
	s.runUntil(began + watchFor)
	b.Closed, b.MostPerClient = s.countClosed()
	return b
}

func (s *simulation) areAllPodsReady() bool {
	return !slices.ContainsFunc(s.pods, func(p *pod) bool { return !p.isReady && !p.isDeleted })
}

// connsByPod returns how many connections of clients each pod has, and their sum.
func (s *simulation) connsByPod() (counts []int, sum int) {
	counts = make([]int, len(s.pods))
	for i, p := range s.pods {
		for _, c := range p.conns {
			if _, isClient := c.caller.(*client); isClient {
				counts[i]++
				sum++
			}
		}
	}
	return counts, sum
}

// countClosed returns how many connections of clients Rollcall has closed, in all and at most for one client.
func (s *simulation) countClosed() (closed, mostPerClient int) {
	counts := make([]int, len(s.clients))
	for _, c := range s.conns {
		if owner, isClient := c.caller.(*client); isClient && c.isClosedByRollcall {
			closed++
			counts[owner.index]++
		}
	}
	return closed, slices.Max(counts)
}
