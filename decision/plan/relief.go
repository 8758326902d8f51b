package plan

import (
	"cmp"
	"math"
	"slices"
	"time"
)

const (
	// roundMemory is how long a round of moving surpluses counts as the predecessor of the next.
	roundMemory = 2 * time.Minute
	// minSlowTimeBesideBusyPeers is how long a pod must stand out before busy peers get its clients. The queue that a short
	// fault leaves behind goes away by itself, and a move would only bring it to them.
	minSlowTimeBesideBusyPeers = 15 * time.Second
)

// ReliefPolicy says what Rollcall may do for the clients of slow pods. It has two means, and neither fails a request. In
// a round, the pods with a surplus give it up, and stay in service. In a Trial, a pod leaves its Services.
type ReliefPolicy struct {
	IsEnabled bool
	// CanMoveSurplus is true if the severer drains connections, and their clients may reconnect to any pod.
	CanMoveSurplus bool
}

// planRelief begins a round for the slow pods that have a surplus. If there is none, it chooses the pod for a trial.
func (p *podPlanner) planRelief() {
	if !p.policy.Relief.IsEnabled || p.brake.FailoverStopped || len(p.Moves) > 0 ||
		slices.ContainsFunc(p.active, func(a ActiveFailover) bool { return !movesAllClients(a.Reason) }) {
		return
	}
	if p.policy.Relief.CanMoveSurplus {
		if moves := p.movesToReturnedPod(); len(moves) > 0 {
			p.beginRound(moves)
			return
		}
	}
	var slow []*PodState
	for _, s := range p.pods {
		switch at := s.Verdict.Slowness.StandsOutSince.Add(minSlowTimeBesideBusyPeers); {
		case !s.Verdict.Slowness.IsSlow, s.Verdict.HasBadRevision(), s.IsIndispensable, p.isFailedOrRemoved(s):
		case s.Verdict.Slowness.ArePeersBusy && p.now.Before(at):
			p.recheckAt(at)
		default:
			slow = append(slow, s)
		}
	}
	slices.SortStableFunc(slow, func(a, b *PodState) int { return cmp.Compare(b.Verdict.Slowness.Own, a.Verdict.Slowness.Own) })
	if p.policy.Relief.CanMoveSurplus {
		overloaded := slices.DeleteFunc(p.overloadedPods(), func(s *PodState) bool { return slices.Contains(slow, s) })
		p.ReliefObstacle = p.planRound(slices.Concat(slow, overloaded))
	}
	if i := slices.IndexFunc(slow, func(s *PodState) bool { return !s.Verdict.Slowness.AnswersMost }); i >= 0 && len(p.Moves) == 0 {
		p.slowest = slow[i]
	}
}

// planRound moves the surplus of slow or overloaded pods, or returns why it doesn't.
func (p *podPlanner) planRound(slow []*PodState) (obstacle string) {
	moves, h := p.surplusMoves(slow), &p.History
	switch {
	case len(moves) == 0:
		return ""
	case slices.ContainsFunc(p.pods, p.mayFailNewClients):
		return "they could reach a pod that fails its requests, or has recently done so"
	}
	if why := p.whyPeersAreTooBusy(slow[0]); why != "" {
		return why
	}
	if p.now.Sub(h.LastRound.BeganAt) < roundMemory && !p.sumClients(p.isInService).IsQuickerThan(h.LastRound.Before) && !h.Backoffs.Surplus.Lasts(p.now) {
		h.Backoffs.Surplus, h.LastRound = h.Backoffs.Surplus.Next(p.now), Move{}
	}
	if h.Backoffs.Surplus.Lasts(p.now) {
		return p.waitForRelief(h.Backoffs.Surplus.Until)
	}
	p.beginRound(moves)
	return ""
}

func (p *podPlanner) beginRound(moves []ClientMove) {
	p.History.LastRound = Move{Reason: ReasonSurplus, BeganAt: p.now, Before: p.sumClients(p.isInService)}
	p.beginRelief(moves)
}

// mayFailNewClients reports whether a pod in service is known for failing requests. A drained client can reach any pod.
// One that has returned after its time out of service is idle, so nothing shows that it has recovered.
func (f *fleetState) mayFailNewClients(s *PodState) bool {
	v := &s.Verdict
	isUntested := v.Outlier.Delay > 0 && s.Clients.Requests.Ended == s.Clients.Requests.Failed
	return f.isInService(s) && !s.IsUnready && (v.State.IsFailed() || v.LooksBrokenSinceMillis != 0 || isUntested)
}

// beginRelief adds the first moves of a decision.
func (p *podPlanner) beginRelief(moves []ClientMove) {
	p.Moves = moves
	p.divideRateAmongMoves(p.policy.Rate, MaxPodsRebalancedAtOnce)
}

func (d *Decision) waitForRelief(until time.Time) (obstacle string) {
	d.recheckAt(until)
	return "after the last attempt, the next one waits until " + formatClockTime(until)
}

// surplusMoves plans a move for each pod with more than its share of the load. A drained client may reconnect to the same
// pod, so the severer may drain each connection once, until the pod has only its share.
func (p *podPlanner) surplusMoves(busy []*PodState) (moves []ClientMove) {
	if len(busy) == 0 {
		return nil
	}
	mean := p.meanConnections()
	peers := slices.DeleteFunc(slices.Clone(p.pods), func(s *PodState) bool {
		return !p.isAvailable(s) || s.Verdict.Slowness.IsSlow || slices.Contains(busy, s)
	})
	for _, s := range busy {
		m := surplusMove(s, max(1, int(math.Round(float64(s.Sessions)/max(1, s.Verdict.Slowness.Load)))), peers)
		if !s.Verdict.Slowness.IsSlow {
			m = surplusMove(s, int(math.Ceil(mean)), peers)
			m.Evidence, m.DetectedAt = describeOverload(s, mean), p.now
		}
		if m.ConnectionsToKeep < s.Sessions && len(peers) > 0 && len(moves) < MaxPodsRebalancedAtOnce {
			moves = append(moves, m)
		}
	}
	return moves
}

func surplusMove(s *PodState, keep int, peers []*PodState) ClientMove {
	m := reliefMove(s, ReasonSurplus)
	m.ClientsToMove, m.ConnectionsToKeep, m.Targets = s.Sessions, keep, targetsUpTo(keep, peers)
	return m
}

func reliefMove(s *PodState, reason string) ClientMove {
	return ClientMove{
		Pod: s.Name, Incarnation: s.Incarnation, Reason: reason, TotalClients: s.Sessions,
		Evidence: s.Verdict.DescribeSlowness(), DetectedAt: s.Verdict.Slowness.StandsOutSince,
	}
}
