package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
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
		switch at := busyPeersGetClientsAt(s); {
		case !s.Verdict.Slowness.IsSlow, !p.mayRelieve(s):
		case p.now.Before(at) && p.fitFor(s) != policy.Fits && !p.hasNewPeers(s):
			p.recheckAt(at)
		default:
			slow = append(slow, s)
		}
	}
	slices.SortStableFunc(slow, func(a, b *PodState) int { return cmp.Compare(b.Verdict.Slowness.Own, a.Verdict.Slowness.Own) })
	if p.policy.Relief.CanMoveSurplus {
		p.ReliefObstacle = p.planRound(p.withOtherBusyPods(slow))
	}
	if i := slices.IndexFunc(slow, func(s *PodState) bool { return !s.Verdict.Slowness.AnswersMost }); i >= 0 && len(p.Moves) == 0 {
		p.slowest = slow[i]
	}
}

func busyPeersGetClientsAt(s *PodState) time.Time {
	return s.Verdict.Slowness.StandsOutSince.Add(minSlowTimeBesideBusyPeers)
}

func (p *podPlanner) mayRelieve(s *PodState) bool {
	return !s.Verdict.HasBadRevision() && !s.IsIndispensable && !p.isFailedOrRemoved(s)
}

// withOtherBusyPods returns the pods that a round should relieve. Beside idle peers, a slow pod takes along the others that
// stand out. They may be about to count as slow too, and can't join a round that has begun.
func (p *podPlanner) withOtherBusyPods(slow []*PodState) []*PodState {
	isBesideIdlePeers := func(s *PodState) bool { return s.Verdict.Slowness.ArePeersIdle && s.Verdict.Slowness.AnswersMost }
	busy, overloaded, takesAlong := slices.Clone(slow), p.overloadedPods(), slices.ContainsFunc(slow, isBesideIdlePeers)
	for _, s := range p.pods {
		isBusy := slices.Contains(overloaded, s) || takesAlong && isBesideIdlePeers(s)
		if isBusy && p.mayRelieve(s) && !slices.Contains(slow, s) {
			busy = append(busy, s)
		}
	}
	return busy
}

// hasNewPeers reports whether a slow pod's clients can go to empty pods from a scale-up. No pod may still be starting, and
// all empty pods must be available, because a round doesn't add targets later. An empty pod that has just returned to
// service isn't new: its absence may have caused the slow pod's queue, which then goes away by itself.
func (p *podPlanner) hasNewPeers(s *PodState) bool {
	isEmpty := func(peer *PodState) bool { return peer.Sessions == 0 && takesLoad(peer) }
	isDoubtful := func(peer *PodState) bool {
		return peer.BeingReplaced && !peer.Terminating || isEmpty(peer) && (!p.isAvailable(peer) || !peer.Verdict.ReturnedAt.IsZero())
	}
	return s.Verdict.Slowness.ArePeersIdle && slices.ContainsFunc(p.pods, isEmpty) && !slices.ContainsFunc(p.pods, isDoubtful)
}

// planRound moves the surplus of slow or overloaded pods, or returns why it doesn't.
func (p *podPlanner) planRound(slow []*PodState) (obstacle string) {
	moves, h := p.roundForBusyPods(slow).moves(), &p.History
	switch {
	case len(moves) == 0 && slices.ContainsFunc(slow, func(s *PodState) bool { return s.PinnedCallers.Exist }):
		return "callers pick the pod by its address, and their connections must stay"
	case len(moves) == 0:
		return ""
	case slices.ContainsFunc(p.pods, p.mayFailNewClients):
		return "they could reach a pod that fails its requests, or has recently done so"
	}
	if why := p.policy.whyNoRoom(p.roomForPart(p.podByName(moves[0].Pod), moves[0].ConnectionsToKeep), true); why != "" {
		p.LacksRoom = true
		return why
	}
	if p.hasLastRoundFailed(slow) && !h.Backoffs.Surplus.Lasts(p.now) {
		h.Backoffs.Surplus, h.LastRound = h.Backoffs.Surplus.Next(p.now), Move{}
	}
	if h.Backoffs.Surplus.Lasts(p.now) {
		p.recheckAt(h.Backoffs.Surplus.Until)
		return describeBackoff(h.Backoffs.Surplus.Until)
	}
	p.beginRound(moves)
	return ""
}

// hasLastRoundFailed reports whether a recent round has left the clients' waits as they were. A round that began early and
// has reached no new pod doesn't count. These pods may still have been busy with their start.
func (p *podPlanner) hasLastRoundFailed(slow []*PodState) bool {
	last := &p.History.LastRound
	wasTooEarly := func(s *PodState) bool {
		at := busyPeersGetClientsAt(s)
		wasEarly := last.BeganAt.After(s.Verdict.Slowness.StandsOutSince) && last.BeganAt.Before(at)
		return wasEarly && !p.now.Before(at) && p.hasNewPeers(s)
	}
	return p.now.Sub(last.BeganAt) < roundMemory && !p.sumClients(p.isInService).IsQuickerThan(last.Before) &&
		!slices.ContainsFunc(slow, wasTooEarly)
}

func (p *podPlanner) beginRound(moves []ClientMove) {
	p.History.LastRound = Move{Reason: ReasonSurplus, BeganAt: p.now, Before: p.sumClients(p.isInService)}
	p.beginRelief(moves)
}

// mayFailNewClients reports whether a pod in service is known for failing its clients. A moved client can reach any pod.
// A pod that has returned is idle, so nothing shows that it has recovered from a fault that only clients notice.
func (p *podPlanner) mayFailNewClients(s *PodState) bool {
	v := &s.Verdict
	isUntested := p.hasLeftForItsClients(s) && s.Clients.Requests.Ended == s.Clients.Requests.Failed
	return p.isInService(s) && !s.IsUnready && (v.State.IsFailed() || v.LooksBrokenSinceMillis != 0 || isUntested)
}

// hasLeftForItsClients reports whether a pod has been out of service for a fault that its probes don't show.
func (p *podPlanner) hasLeftForItsClients(s *PodState) bool {
	trial, wasOnTrial := p.History.Trials[s.Incarnation]
	return s.Verdict.Outlier.Delay > 0 || s.Verdict.MayStillIgnoreClients || wasOnTrial && !trial.IsForgotten(p.now)
}

// beginRelief adds the first moves of a decision.
func (p *podPlanner) beginRelief(moves []ClientMove) {
	p.Moves = moves
	p.divideRateAmongMoves(p.policy.Rate, MaxPodsRebalancedAtOnce)
}

func describeBackoff(until time.Time) string {
	return "after the last attempt, the next one waits until " + formatClockTime(until)
}

// roundForBusyPods gives a surplus to each of the pods that has more than its share of the load.
func (p *podPlanner) roundForBusyPods(busy []*PodState) *round {
	r, mean, fewest := &round{reason: ReasonSurplus}, p.meanConnections(), math.MaxInt
	keep := connectionsToKeep(math.Ceil(mean))
	for _, s := range busy {
		one := surplus{s, keep, describeOverload(s, mean), p.now}
		if slowness := &s.Verdict.Slowness; slowness.IsSlow || slowness.ArePeersIdle {
			one = surplus{s, connectionsToKeep(float64(s.Sessions) / max(1, slowness.Load)), s.Verdict.DescribeSlowness(), slowness.StandsOutSince}
		}
		// Full pods give equally many answers, so their Load hides which has more sessions. An uneven result would need a
		// second round of reconnects.
		if s.HasMostlySessions && s.Verdict.Slowness.ArePeersIdle && s.Sessions > keep {
			one.keep = keep
		}
		if one.keep < s.Sessions && r.add(one) {
			fewest = min(fewest, s.Sessions)
		}
	}
	r.peers = slices.DeleteFunc(slices.Clone(p.pods), func(s *PodState) bool { return !p.isAvailable(s) || slices.Contains(busy, s) })
	// If the number of its connections has made a pod busy, a peer must not get nearly as many.
	if len(r.surpluses) > 0 && fewest > keep {
		r.addPeersAbove(float64(keep+fewest-1)/2, keep, func(s *PodState) string {
			return fmt.Sprintf("It has %d connections, and may get too many of %s. The mean is %.0f", s.Sessions, r.surpluses[0].pod.Name, mean)
		})
	}
	// A peer that has only just become slow may have joined the round above. If it hasn't, it still isn't a target.
	r.peers = slices.DeleteFunc(r.peers, func(s *PodState) bool { return s.Verdict.Slowness.IsSlow })
	return r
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
		if hasSurplus && takesLoad(s) && s.Verdict.Load.IsOverloaded() {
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
