package plan

import (
	"fmt"
	"math"
	"slices"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// Clients that keep their connections don't come back by themselves. So a round moves the surplus of busy pods, also if
// these don't count as slow. Their load and their numbers of connections are the evidence then.

// returnMemory outlasts the warm-up of a pod that has restarted.
const returnMemory = 2 * roundMemory

// movesToReturnedPod plans the round that gives a pod its share back, whatever made it leave. Its former clients would
// otherwise go on waiting for longer than without Rollcall.
func (p *podPlanner) movesToReturnedPod() (moves []ClientMove) {
	if len(p.active) > 0 || p.History.Backoffs.Surplus.Lasts(p.now) || !slices.ContainsFunc(p.pods, p.hasJustReturned) ||
		p.countLost() > 0 || slices.ContainsFunc(p.pods, p.mayFailNewClients) {
		return nil
	}
	available, mean := p.availablePods()
	i := slices.IndexFunc(available, func(s *PodState) bool {
		lacking := mean - float64(s.Sessions)
		// In a large Service, one pod's clients add little to each peer.
		isUneven := lacking > mean/2 && mean+lacking/float64(len(available)-1) > MaxLoadRatioAfterFailure*mean
		return isUneven && p.hasJustReturned(s) && p.fitFor(s) != policy.Fits && p.clientsOfPeers(s).Wait >= policy.MinSlowWait
	})
	if i < 0 {
		return nil
	}
	returned, keep := available[i], int(math.Ceil(mean))
	for _, s := range available {
		if s.Sessions > keep && !s.Verdict.HasBadRevision() {
			m := surplusMove(s, keep, []*PodState{returned})
			m.Evidence, m.DetectedAt = "It is busy, and has clients of "+returned.Name+", which has returned", p.now
			moves = append(moves, m)
		}
	}
	return moves
}

// hasJustReturned leaves out a pod that still looks slow or full, or warms up. An idle pod can't show that it has stopped
// being slow or failing requests. So a pod that has left for that must first serve some new clients.
func (p *podPlanner) hasJustReturned(s *PodState) bool {
	v := &s.Verdict
	if p.now.Sub(v.ReturnedAt) >= returnMemory || !p.History.LastRound.BeganAt.Before(v.ReturnedAt) {
		return false
	}
	_, wasOnTrial := p.History.Trials[s.Incarnation]
	isProven := v.Outlier.Delay == 0 && !wasOnTrial || s.Clients.IsComparable() && !s.Clients.Requests.HasManyFailures()
	return isProven && p.isAvailable(s) && !s.IsUnready && !v.Load.IsSaturated && v.Slowness.StandsOutSince.IsZero() && !v.Slowness.IsCold
}

// overloadedPods returns the pods that can't keep up, and have clearly more than their share of the connections. It covers
// what the rule for slow pods can't compare: an unready pod, and an application's own messages with unknown waits.
func (p *podPlanner) overloadedPods() (overloaded []*PodState) {
	if !slices.ContainsFunc(p.pods, func(s *PodState) bool { return s.Verdict.Load.IsOverloaded() }) {
		return nil
	}
	mean := p.meanConnections()
	for _, s := range p.pods {
		surplus := float64(s.Sessions) - mean
		hasSurplus := !s.Clients.IsComparable() && surplus > max(mean/4, MinClientsAboveMean)
		if s.IsUnready { // it gets no new clients, so a queue can't explain its connections
			hasSurplus = surplus > max(mean/4, math.Sqrt(mean))
		}
		if hasSurplus && takesLoad(s) && s.Verdict.Load.IsOverloaded() && !s.Verdict.HasBadRevision() && !s.IsIndispensable && !p.isFailedOrRemoved(s) {
			overloaded = append(overloaded, s)
		}
	}
	return overloaded
}

// meanConnections includes the pods that are too busy to count as healthy.
func (f *fleetState) meanConnections() float64 {
	pods, connections := 0, 0
	for _, s := range f.pods {
		if takesLoad(s) {
			pods, connections = pods+1, connections+s.Sessions
		}
	}
	return float64(connections) / float64(max(1, pods))
}

func describeOverload(s *PodState, mean float64) string {
	return fmt.Sprintf("It can't keep up with its %d connections, and the mean is %.0f", s.Sessions, mean)
}
