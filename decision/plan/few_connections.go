package plan

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// With few connections, one round of closing isn't enough: a Service picks a server at random, so chance
// often leaves a server with twice its share. Rollcall therefore closes only the surplus, looks where the
// clients went, and repeats that. Only busy, long-lived connections count (ServerState.BusyConnections).
const (
	// MaxRebalanceRounds is the highest number of rounds in one attempt to rebalance few connections. A client loses a
	// connection at most once in each round.
	MaxRebalanceRounds = 6
	// MinBusyConnectionGap is the smallest difference in busy connections between a server and the emptiest server at
	// which Rollcall closes any.
	MinBusyConnectionGap = 3
	// maxClosesWithoutEffect ends an attempt. If so many closed connections have changed no server's count, the clients
	// evidently reconnect to the same servers. With two servers, that happens by chance once in 256 times.
	maxClosesWithoutEffect = 8
	// maxReconnectWait is how long Rollcall waits after a round until all busy connections are counted again.
	// Some clients may be gone for good.
	maxReconnectWait = 45 * time.Second
)

// RebalanceRounds is the state of an attempt to even few connections. It is zero between attempts.
type RebalanceRounds struct {
	// Count is how many rounds have started.
	Count int
	// BusyBefore is the number of busy connections of each server before the last round. It is never changed
	// in place.
	BusyBefore map[string]int
	// ClosesWithoutEffect is how many connections the rounds have ordered closed since a server's count last changed.
	ClosesWithoutEffect int
}

// busyConnSpread is how the busy connections are spread over the available servers. It is zero if the servers have
// more than wire.MaxFewConnections in all.
type busyConnSpread struct {
	servers      []*ServerState
	byServer     map[string]int
	busiest      *ServerState
	total, least int
	mean         float64
	meanOfAll    float64 // includes the connections that aren't busy
}

func busyConnSpreadOf(available []*ServerState) busyConnSpread {
	connections := 0
	for _, s := range available {
		connections += s.Sessions
	}
	if len(available) == 0 || connections > wire.MaxFewConnections {
		return busyConnSpread{}
	}
	l := busyConnSpread{servers: available, byServer: map[string]int{}, busiest: available[0], least: math.MaxInt}
	for _, s := range available {
		l.byServer[s.Name], l.total, l.least = s.BusyConnections, l.total+s.BusyConnections, min(l.least, s.BusyConnections)
		if s.BusyConnections > l.busiest.BusyConnections {
			l.busiest = s
		}
	}
	l.mean, l.meanOfAll = float64(l.total)/float64(len(available)), float64(connections)/float64(len(available))
	return l
}

func (l busyConnSpread) hasFewConnections() bool { return l.busiest != nil }

func (l busyConnSpread) isUneven() bool { return l.hasFewConnections() && l.hasSurplus(l.busiest) }

// share is how many busy connections a server keeps.
func (l busyConnSpread) share() int { return int(math.Ceil(l.mean)) }

// hasSurplus reports whether a server has so many busy connections that closing some is worth it.
func (l busyConnSpread) hasSurplus(s *ServerState) bool {
	n := s.BusyConnections
	// A server with a fair share of all connections can have more busy ones by chance, because more of its clients
	// happen to be active. Such a server has a surplus only if its busy connections exceed the mean by more than
	// SurplusStdDevs standard deviations.
	isChance := float64(s.Sessions) <= MaxLoadRatio*l.meanOfAll && float64(n) <= l.mean+SurplusStdDevs*math.Sqrt(l.mean)
	return !isChance && n > l.share() && float64(n) > MaxLoadRatio*l.mean && n-l.least >= MinBusyConnectionGap
}

// trackBusySurplus notes which server has too many busy connections. It returns true if the surplus has moved to
// another server. The caller then starts RebalanceDelay again, because a surplus that wanders among the servers goes
// away by itself.
func (p *podPlanner) trackBusySurplus(l busyConnSpread) (hasChanged bool) {
	last := p.policy.History.ServerWithSurplus
	if slices.ContainsFunc(l.servers, func(s *ServerState) bool { return s.Name == last && l.hasSurplus(s) }) {
		p.History.ServerWithSurplus = last
		return false
	}
	p.History.ServerWithSurplus = l.busiest.Name
	return last != ""
}

// imbalance is the gap between the busiest and the emptiest server, as a fraction of the mean.
func (l busyConnSpread) imbalance() float64 {
	return float64(l.busiest.BusyConnections-l.least) / l.mean
}

func (l busyConnSpread) String() string {
	return fmt.Sprintf("%s has %d busy connections, and the mean is %.1f.", l.busiest.Name, l.busiest.BusyConnections, l.mean)
}

// moves plans one round, in which each server with a surplus loses exactly that surplus.
func (l busyConnSpread) moves() (moves []ClientMove) {
	var targets []MoveTarget
	for _, s := range l.servers {
		if s.BusyConnections < l.share() && len(targets) < MaxTargetsPerMove {
			targets = append(targets, MoveTarget{Server: s.Name, Address: s.Address, Weight: l.share() - s.BusyConnections})
		}
	}
	for _, s := range l.servers {
		if l.hasSurplus(s) {
			moves = append(moves, ClientMove{
				Server: s.Name, Incarnation: s.Incarnation, Reason: ReasonRebalance, TotalClients: s.Sessions,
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
	doClientsReturn := r.ClosesWithoutEffect >= maxClosesWithoutEffect && maps.Equal(r.BusyBefore, l.byServer)
	return r.Count > 0 && r.Count < MaxRebalanceRounds && l.isUneven() && !doClientsReturn
}

// afterRound returns the state after a round with these moves has started.
func (r RebalanceRounds) afterRound(l busyConnSpread, moves []ClientMove) RebalanceRounds {
	if l.total == 0 {
		return RebalanceRounds{}
	}
	next := RebalanceRounds{Count: r.Count + 1, BusyBefore: l.byServer, ClosesWithoutEffect: clientsToMove(moves)}
	if maps.Equal(r.BusyBefore, l.byServer) {
		next.ClosesWithoutEffect += r.ClosesWithoutEffect
	}
	return next
}
