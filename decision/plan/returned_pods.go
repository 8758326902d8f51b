package plan

import (
	"slices"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// Clients that keep their connections don't come back by themselves. So a round gives a pod its share back, whatever made it
// leave. Its former clients would otherwise go on waiting for longer than without Rollcall.
//
// Sessions are left out, because each would pay with a reconnect. They move only if their own pod is slow or overloaded.

// returnMemory outlasts the warm-up of a pod that has restarted.
const returnMemory = 2 * roundMemory

// movesToReturnedPod plans that round.
func (p *podPlanner) movesToReturnedPod() []ClientMove {
	if len(p.active) > 0 || p.History.Backoffs.Surplus.Lasts(p.now) || !slices.ContainsFunc(p.pods, p.hasJustReturned) ||
		p.countLost() > 0 || slices.ContainsFunc(p.pods, p.mayFailNewClients) {
		return nil
	}
	available, mean := p.availablePods()
	if slices.ContainsFunc(available, func(s *PodState) bool { return s.HasMostlySessions }) {
		return nil
	}
	i := slices.IndexFunc(available, func(s *PodState) bool {
		lacking := mean - float64(s.Sessions)
		// In a large Service, one pod's clients add little to each peer.
		isUneven := lacking > mean/2 && mean+lacking/float64(len(available)-1) > MaxLoadRatioAfterFailure*mean
		return isUneven && p.hasJustReturned(s) && p.fitFor(s) != policy.Fits && p.clientsOfPeers(s).Wait >= policy.MinSlowWait
	})
	if i < 0 {
		return nil
	}
	evidence := "It is busy, and has clients of " + available[i].Name + ", which has returned"
	available = slices.DeleteFunc(available, func(s *PodState) bool { return s.Verdict.HasBadRevision() })
	return roundToMean(ReasonSurplus, available, mean, func(*PodState) string { return evidence }).moves()
}

// hasJustReturned leaves out a pod that still looks slow or full, or warms up. An idle pod can't show that it has stopped
// being slow or failing requests. So a pod that has left for that must first serve some new clients.
func (p *podPlanner) hasJustReturned(s *PodState) bool {
	v := &s.Verdict
	if p.now.Sub(v.ReturnedAt) >= returnMemory || !p.History.LastRound.BeganAt.Before(v.ReturnedAt) {
		return false
	}
	isProven := !p.hasLeftForItsClients(s) || s.Clients.IsComparable() && !s.Clients.Requests.HasManyFailures()
	looksWell := p.isAvailable(s) && !s.IsUnready && !v.Load.IsSaturated && v.Slowness.StandsOutSince.IsZero() && !v.Slowness.IsCold
	// Until the proxies route to the pod, a drained client would reach a busy one again.
	return isProven && looksWell && p.isDueElseRecheck(p.now, v.ReturnedAt.Add(FailbackDelay))
}
