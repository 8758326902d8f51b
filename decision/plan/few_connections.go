package plan

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// With few connections, one round of closing isn't enough: a Service picks a pod at random, so chance
// often leaves a pod with twice its share. Rollcall therefore closes only the surplus, looks where the
// clients went, and repeats that. Only busy, long-lived connections count (PodState.BusyConnections).
const (
	// MaxRebalanceRounds is the highest number of rounds in one attempt to rebalance few connections. A client loses a
	// connection at most once in each round.
	MaxRebalanceRounds = 6
	// MinBusyConnectionGap is the smallest difference in busy connections between a pod and the emptiest pod at
	// which Rollcall closes any.
	MinBusyConnectionGap = 3
	// maxClosesWithoutEffect ends an attempt. If so many closed connections have changed no pod's count, the clients
	// evidently reconnect to the same pods. With two pods, that happens by chance once in 256 times.
	maxClosesWithoutEffect = 8
	// maxReconnectWait is how long Rollcall waits after a round until all busy connections are counted again.
	// Some clients may be gone for good.
	maxReconnectWait = 45 * time.Second
)

// RebalanceRounds is the state of an attempt to even few connections. It is zero between attempts.
type RebalanceRounds struct {
	// Count is how many rounds have started.
	Count int
	// BusyBefore is the number of busy connections of each pod before the last round. It is never changed
	// in place.
	BusyBefore map[string]int
	// ClosesWithoutEffect is how many connections the rounds have ordered closed since a pod's count last changed.
	ClosesWithoutEffect int
}

// busyConnSpread is how the busy connections are spread over the available pods. It is zero if the pods have
// more than wire.MaxFewConnections in all.
type busyConnSpread struct {
	pods         []*PodState
	byPod        map[string]int
	busiest      *PodState
	total, least int
	mean         float64
	meanOfAll    float64 // includes the connections that aren't busy
}

func busyConnSpreadOf(available []*PodState) busyConnSpread {
	connections := 0
	for _, s := range available {
		connections += s.Sessions
	}
	if len(available) == 0 || connections > wire.MaxFewConnections {
		return busyConnSpread{}
	}
	l := busyConnSpread{pods: available, byPod: map[string]int{}, busiest: available[0], least: math.MaxInt}
	for _, s := range available {
		l.byPod[s.Name], l.total, l.least = s.BusyConnections, l.total+s.BusyConnections, min(l.least, s.BusyConnections)
		if s.BusyConnections > l.busiest.BusyConnections {
			l.busiest = s
		}
	}
	l.mean, l.meanOfAll = float64(l.total)/float64(len(available)), float64(connections)/float64(len(available))
	return l
}

func (l busyConnSpread) hasFewConnections() bool { return l.busiest != nil }

func (l busyConnSpread) isUneven() bool { return l.hasFewConnections() && l.hasSurplus(l.busiest) }

// share is how many busy connections a pod keeps.
func (l busyConnSpread) share() int { return int(math.Ceil(l.mean)) }

// hasSurplus reports whether a pod has so many busy connections that closing some is worth it.
func (l busyConnSpread) hasSurplus(s *PodState) bool {
	n := s.BusyConnections
	// A pod with a fair share of all connections can have more busy ones by chance, because more of its clients
	// happen to be active. Such a pod has a surplus only if its busy connections exceed the mean by more than
	// SurplusStdDevs standard deviations.
	isChance := float64(s.Sessions) <= MaxLoadRatio*l.meanOfAll && float64(n) <= l.mean+SurplusStdDevs*math.Sqrt(l.mean)
	return !isChance && n > l.share() && float64(n) > MaxLoadRatio*l.mean && n-l.least >= MinBusyConnectionGap
}

// trackBusySurplus notes which pod has too many busy connections. It returns true if the surplus has moved to
// another pod. The caller then starts RebalanceDelay again, because a surplus that wanders among the pods goes
// away by itself.
func (p *podPlanner) trackBusySurplus(l busyConnSpread) (hasChanged bool) {
	last := p.policy.History.PodWithSurplus
	if slices.ContainsFunc(l.pods, func(s *PodState) bool { return s.Name == last && l.hasSurplus(s) }) {
		p.History.PodWithSurplus = last
		return false
	}
	p.History.PodWithSurplus = l.busiest.Name
	return last != ""
}

// imbalance is the gap between the busiest and the emptiest pod, as a fraction of the mean.
func (l busyConnSpread) imbalance() float64 {
	return float64(l.busiest.BusyConnections-l.least) / l.mean
}

func (l busyConnSpread) String() string {
	return fmt.Sprintf("%s has %d busy connections, and the mean is %.1f.", l.busiest.Name, l.busiest.BusyConnections, l.mean)
}

// moves plans one round, in which each pod with a surplus loses exactly that surplus.
func (l busyConnSpread) moves() (moves []ClientMove) {
	var targets []MoveTarget
	for _, s := range l.pods {
		if s.BusyConnections < l.share() && len(targets) < MaxTargetsPerMove {
			targets = append(targets, MoveTarget{Pod: s.Name, Address: s.Address, Weight: l.share() - s.BusyConnections})
		}
	}
	for _, s := range l.pods {
		if l.hasSurplus(s) {
			moves = append(moves, ClientMove{
				Pod: s.Name, Incarnation: s.Incarnation, Reason: ReasonRebalance, TotalClients: s.Sessions,
				ClientsToMove: s.BusyConnections - l.share(), ConnectionsToKeep: l.share(), Targets: slices.Clone(targets),
				Evidence: fmt.Sprintf("The busy connections are uneven: this server has %d, and the mean is %.1f", s.BusyConnections, l.mean),
			})
		}
	}
	return moves
}

// areClientsMissing reports whether fewer busy connections are counted than before the last round.
func (r RebalanceRounds) areClientsMissing(l busyConnSpread) bool {
	before := 0
	for _, n := range r.BusyBefore {
		before += n
	}
	return l.total < before
}

// allowsAnotherRound reports whether the attempt goes on with another round.
func (r RebalanceRounds) allowsAnotherRound(l busyConnSpread) bool {
	doClientsReturn := r.ClosesWithoutEffect >= maxClosesWithoutEffect && maps.Equal(r.BusyBefore, l.byPod)
	return r.Count > 0 && r.Count < MaxRebalanceRounds && l.isUneven() && !doClientsReturn
}

// afterRound returns the state after a round with these moves has started.
func (r RebalanceRounds) afterRound(l busyConnSpread, moves []ClientMove) RebalanceRounds {
	if l.total == 0 {
		return RebalanceRounds{}
	}
	next := RebalanceRounds{Count: r.Count + 1, BusyBefore: l.byPod, ClosesWithoutEffect: clientsToMove(moves)}
	if maps.Equal(r.BusyBefore, l.byPod) {
		next.ClosesWithoutEffect += r.ClosesWithoutEffect
	}
	return next
}
