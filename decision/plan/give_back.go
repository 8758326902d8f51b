package plan

import (
	"math"
	"slices"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// A pod that has stalled briefly returns without its kept-alive clients. If its peers are busy, these clients would go on
// waiting for longer than without Rollcall. So one round gives them back, before any peer counts as slow.

// movesToRecoveredPod plans that round, or returns nil.
func (p *podPlanner) movesToRecoveredPod() (moves []ClientMove) {
	i := slices.IndexFunc(p.pods, p.hasJustRecovered)
	if i < 0 || !p.policy.Relief.CanMoveSurplus || p.History.Backoffs.Surplus.Lasts(p.now) || len(p.active) > 0 ||
		p.countLost() > 0 || slices.ContainsFunc(p.pods, p.mayFailNewClients) {
		return nil
	}
	recovered := p.pods[i]
	available, mean := p.availablePods()
	lacking := mean - float64(recovered.Sessions)
	// In a large Service, one pod's clients add little to each peer.
	isUneven := lacking > mean/2 && mean+lacking/float64(len(available)-1) > MaxLoadRatioAfterFailure*mean
	if !isUneven || !p.roomFor(recovered).IsDoubtful() || p.clientsOfPeers(recovered).Wait < policy.MinSlowWait {
		return nil
	}
	keep := int(math.Ceil(mean))
	for _, s := range available {
		if s.Sessions > keep && !s.Verdict.HasBadRevision() {
			m := surplusMove(s, keep, []*PodState{recovered})
			m.Evidence, m.DetectedAt = "It is busy, and has clients of "+recovered.Name+", which has recovered", p.now
			moves = append(moves, m)
		}
	}
	return moves
}

// hasJustRecovered leaves out a pod that still looks slow or full. It also leaves out one that has failed requests,
// because nothing shows that it has stopped doing so.
func (p *podPlanner) hasJustRecovered(s *PodState) bool {
	v := &s.Verdict
	isNew := p.now.Sub(v.ShortStallEndedAt) < roundMemory && p.History.LastRound.BeganAt.Before(v.ShortStallEndedAt)
	return isNew && p.isAvailable(s) && !s.HasQueue && v.Slowness.StandsOutSince.IsZero() && v.Outlier.Delay == 0
}
