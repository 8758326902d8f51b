package plan

import (
	"math"
	"slices"
	"time"
)

// Rollcall evens the load of a Service's pods in one way. In a round, some pods give up their surplus of connections, and
// stay in service. Their clients reconnect through the Service, which picks a pod at random. So a client may return to
// its pod, or fill another one.
//
// Three files decide when a round begins: relief.go for busy pods, returned_pods.go for a pod that lacks its share, and
// surplus.go for servers.rebalance.

const (
	// SurplusKeepRatio is what a pod keeps in a round, as a multiple of its share. The last few connections would take
	// most of the reconnects.
	SurplusKeepRatio = 1.07
	// SurplusStdDevs is the number of standard deviations by which a pod's connections may exceed the
	// mean. Some variation is normal, because a Service picks pods at random. With a mean of 100
	// connections, a pod may have 130.
	SurplusStdDevs = 3
	// MaxPodsRebalancedAtOnce is how many pods lose surplus connections at the same time, at most.
	MaxPodsRebalancedAtOnce = 100
)

// surplus is the part of a pod's connections that leaves in a round.
type surplus struct {
	pod        *PodState
	keep       int
	evidence   string
	detectedAt time.Time
}

// round has the surpluses that move together, and the peers that take them.
type round struct {
	reason    string
	surpluses []surplus
	peers     []*PodState
}

// connectionsToKeep returns what a pod with this share of connections keeps.
func connectionsToKeep(share float64) int { return int(max(1, math.Round(SurplusKeepRatio*share))) }

// excess returns how many connections the peers get.
func (r *round) excess() (n int) {
	for _, s := range r.surpluses {
		n += s.pod.Sessions - s.keep
	}
	return n
}

// gainOfEachPod returns how many clients reconnect to each pod on average, also to one with a surplus.
func (r *round) gainOfEachPod() float64 { return max(0, float64(r.excess())/float64(len(r.peers))) }

// add gives a pod its part in the round, and reports whether it has. A pod with pinned callers keeps its connections,
// unless a user has asked for a rebalance. These callers may be its whole surplus, and its other clients would then
// reconnect for nothing.
func (r *round) add(s surplus) bool {
	if s.pod.PinnedCallers.Exist && r.reason != ReasonRebalance {
		return false
	}
	r.surpluses = append(r.surpluses, s)
	return true
}

// addPeersAbove adds the peers that have more than limit connections, or will have once the clients reconnect. They
// would otherwise need another round. The emptiest peer always remains.
func (r *round) addPeersAbove(limit float64, keep int, describe func(*PodState) string) {
	slices.SortStableFunc(r.peers, func(a, b *PodState) int { return b.Sessions - a.Sessions })
	for i := 0; i < len(r.peers)-1; {
		switch s := r.peers[i]; {
		case s.Sessions == 0 || float64(s.Sessions)+r.gainOfEachPod() <= limit:
			return
		case r.add(surplus{pod: s, keep: keep, evidence: describe(s)}):
			r.peers = slices.Delete(r.peers, i, i+1)
		default:
			i++
		}
	}
}

// moves returns a move for each surplus.
func (r *round) moves() (moves []ClientMove) {
	if len(r.peers) == 0 {
		return nil
	}
	// A severer stops once its pod is down to keep, so the count is only an upper limit and can be generous. It includes
	// a margin for two random numbers: how many clients return to this pod, and how many must reconnect until the
	// peers are full.
	gain := r.gainOfEachPod()
	margin := gain + SurplusStdDevs*math.Sqrt(gain+gain/float64(len(r.peers)))
	for _, s := range r.surpluses {
		count := (1+maxUnreportedShare)*float64(s.pod.Sessions) - float64(s.keep) + margin
		moves = append(moves, ClientMove{
			Pod: s.pod.Name, Incarnation: s.pod.Incarnation, Reason: r.reason, Evidence: s.evidence, DetectedAt: s.detectedAt,
			TotalClients: s.pod.Sessions, ClientsToMove: min(s.pod.Sessions, max(1, int(math.Ceil(count)))), ConnectionsToKeep: s.keep,
			Targets: targetsUpTo(s.keep, r.peers),
		})
	}
	return moves
}

// targetsUpTo returns the targets of a surplus. The weight of each is how many connections it lacks to have keep.
func targetsUpTo(keep int, pods []*PodState) (targets []MoveTarget) {
	for _, s := range pods[:min(len(pods), MaxTargetsPerMove)] {
		targets = append(targets, MoveTarget{Pod: s.Name, Address: s.Address, Weight: max(1, keep-s.Sessions)})
	}
	return targets
}

// roundToMean returns the round that brings all pods down to about their mean.
func roundToMean(reason string, pods []*PodState, mean float64, describe func(*PodState) string) *round {
	r, keep := &round{reason: reason, peers: slices.Clone(pods)}, connectionsToKeep(math.Ceil(mean))
	r.addPeersAbove(float64(keep), keep, describe)
	return r
}
