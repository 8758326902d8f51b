package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// nextHistory returns the history for the next decision. LoadEvenSince and LoadUnevenSince stay zero, because
// planRebalance and planRebalanceByClosing set them.
func (f *fleetState) nextHistory(now time.Time, m DecisionHistory, brake verdict.Brake, active []ActiveFailover) DecisionHistory {
	next := DecisionHistory{
		LastRebalanceAt: m.LastRebalanceAt, RebalanceAttempts: m.RebalanceAttempts, LastImbalance: m.LastImbalance, LastFailbackAt: m.LastFailbackAt,
		UnevenAfterFailure: m.UnevenAfterFailure || brake.FailoverStopped, ReturnedToServiceAt: map[string]time.Time{},
	}
	failbackStartedAt := map[string]time.Time{} // start of the latest failback to each pod
	for _, a := range active {
		if a.Reason != ReasonServerReturned {
			continue
		}
		next.LastFailbackAt = now
		for _, t := range a.Targets {
			failbackStartedAt[t.Pod] = timing.Latest(failbackStartedAt[t.Pod], a.StartedAt)
		}
	}
	for _, s := range f.pods {
		at, known := m.ReturnedToServiceAt[s.Name]
		switch {
		case f.isFailedOrRemoved(s):
			next.ReturnedToServiceAt[s.Name], next.UnevenAfterFailure = time.Time{}, true
		case known && !f.isAvailable(s): // the pod may not be back in service yet
			next.ReturnedToServiceAt[s.Name] = time.Time{}
		case known && at.IsZero():
			next.ReturnedToServiceAt[s.Name] = now
		case known && at.After(failbackStartedAt[s.Name]):
			next.ReturnedToServiceAt[s.Name] = at
		}
	}
	movesClients := func(a ActiveFailover) bool { return a.Reason == ReasonRebalance || a.PendingClients > 0 }
	if f.closesExcessConnections && slices.ContainsFunc(active, movesClients) {
		next.LastRebalanceAt = now
	}
	// An attempt with several rounds ends if clients move for another reason, or after a long interruption.
	if now.Sub(m.LastRebalanceAt) < MinRebalanceInterval && !slices.ContainsFunc(active, func(a ActiveFailover) bool { return a.Reason != ReasonRebalance }) {
		next.Rounds = m.Rounds
	}
	return next
}

// isFailedOrRemoved reports whether a pod is known to be out of service or to have failed. An Unknown
// pod doesn't count: all pods are Unknown when the controller starts, and a pod that loses its
// connection to etcd keeps its clients.
func (f *fleetState) isFailedOrRemoved(s *PodState) bool {
	return s.ExemptFromFailover || !f.isInService(s) || s.Verdict.State.IsFailed()
}

// planFailback plans moves that give each pod that has returned to service its share of the clients. The
// clients are taken from the pods whose load is at least MinPercentAboveMean percent above the mean.
func (d *Decision) planFailback(now time.Time, p Policy, f *fleetState) {
	available, mean := f.availablePods()
	cooldownEnd := d.History.LastFailbackAt.Add(MinFailbackInterval) // when the clients of the last failback may move again
	var returned []*PodState
	for _, s := range available {
		returnedAt, recent := d.History.ReturnedToServiceAt[s.Name]
		if !s.FailbackPending && !recent || isFlapping(s) || f.isSlow(s) {
			continue
		}
		settledAt := timing.Latest(s.Verdict.Since, returnedAt).Add(FailbackDelay)
		if d.isDueElseRecheck(now, timing.Latest(settledAt, cooldownEnd)) {
			returned = append(returned, s)
		}
	}
	d.Moves = movesTowardMean(available, returned, mean)
	if len(d.Moves) == 0 {
		for _, s := range returned {
			delete(d.History.ReturnedToServiceAt, s.Name) // the pod has its share of clients
		}
	}
	for i := range d.Moves {
		m := &d.Moves[i]
		m.Reason = ReasonServerReturned
		m.Evidence = fmt.Sprintf("%s is back in service, and gets its share: this server holds %d, the mean is %d",
			strings.Join(podNames(m.Targets), ", "), m.TotalClients, int(math.Round(mean)))
		// Divide the rate among all moves, because they send clients to the same pods.
		begin, _ := rateRange(p, ReasonServerReturned)
		m.Rate = roundRateDown(begin / float64(len(d.Moves)))
	}
}

// planRebalance plans moves that even the load, if it has been uneven for RebalanceDelay.
func (d *Decision) planRebalance(now time.Time, p Policy, f *fleetState) {
	available, mean := f.availablePods()
	most, least := 0, math.MaxInt
	var to []*PodState
	for _, s := range available {
		most, least = max(most, s.Sessions), min(least, s.Sessions)
		if !f.isSlow(s) && !isFlapping(s) {
			to = append(to, s)
		}
	}
	limit := MaxLoadRatio
	if d.History.UnevenAfterFailure {
		limit = MaxLoadRatioAfterFailure
	}
	if float64(most) <= limit*mean || float64(most)-mean < MinClientsAboveMean {
		d.History.LoadEvenSince = cmp.Or(p.History.LoadEvenSince, now)
		if !now.Before(d.History.LoadEvenSince.Add(RebalanceDelay)) {
			d.History.UnevenAfterFailure = false
		}
		return
	}
	if readyAt := d.History.trackImbalance(now, p.History.LoadUnevenSince, MinRebalanceInterval); !d.isDueElseRecheck(now, readyAt) {
		return
	}
	d.Moves = movesTowardMean(available, to, mean)
	rate := min(RebalanceRate, p.Rate)
	d.divideRateAmongMoves(rate, int(roundRateDown(rate)))
	if len(d.Moves) > 0 {
		d.History.LoadUnevenSince, d.History.LastRebalanceAt, d.History.UnevenAfterFailure = time.Time{}, now, false
	}
	for i := range d.Moves {
		m := &d.Moves[i]
		m.Reason = ReasonRebalance
		m.Evidence = fmt.Sprintf("The load has been uneven for %v, from %d to %d clients: this server holds %d, the mean is %d",
			RebalanceDelay, least, most, m.TotalClients, int(math.Round(mean)))
	}
}

// trackImbalance records that the load is uneven. since is zero if that has just begun. It returns when clients
// may move to even it: after RebalanceDelay, and at least minInterval after the last rebalancing.
func (h *DecisionHistory) trackImbalance(now, since time.Time, minInterval time.Duration) (readyAt time.Time) {
	h.LoadUnevenSince = cmp.Or(since, now)
	return timing.Latest(h.LoadUnevenSince.Add(RebalanceDelay), h.LastRebalanceAt.Add(minInterval))
}

// isDueElseRecheck reports whether a time has come. If it hasn't, it asks for another decision at that time.
func (d *Decision) isDueElseRecheck(now, at time.Time) bool {
	if now.Before(at) {
		d.recheckAt(at)
		return false
	}
	return true
}

// divideRateAmongMoves divides a rate among the moves. Each move gets at least one client per second. If there are more
// than maxMoves moves, the smallest are removed from this decision, and have to wait.
func (d *Decision) divideRateAmongMoves(rate float64, maxMoves int) {
	if len(d.Moves) > maxMoves {
		slices.SortStableFunc(d.Moves, func(a, b ClientMove) int { return b.ClientsToMove - a.ClientsToMove })
		d.Moves = d.Moves[:maxMoves]
	}
	for i := range d.Moves {
		d.Moves[i].Rate = roundRateDown(rate / float64(len(d.Moves)))
	}
}

// availablePods returns the healthy pods in service, and their mean load.
func (f *fleetState) availablePods() (available []*PodState, mean float64) {
	total := 0
	for _, s := range f.pods {
		if f.isAvailable(s) {
			available = append(available, s)
			total += s.Sessions
		}
	}
	return available, float64(total) / float64(max(1, len(available)))
}

// hasUnhealthyPod reports whether any pod in service isn't Alive. Rebalancing waits in that case,
// because the load may change again soon.
func (f *fleetState) hasUnhealthyPod() bool {
	return slices.ContainsFunc(f.pods, func(s *PodState) bool {
		return s.Verdict.State != verdict.Alive && !s.ExemptFromFailover && !s.OutOfService
	})
}

// movesTowardMean plans moves from the available pods with more than the mean number of clients to at most
// MaxTargetsPerMove candidates with fewer. No move takes a pod past the mean. The caller must set Reason,
// Evidence and Rate.
func movesTowardMean(available, candidates []*PodState, mean float64) (moves []ClientMove) {
	var targets []MoveTarget
	lacking := 0
	for _, s := range candidates {
		if room := (receiver{s, s.Sessions}).freeCapacityUpTo(mean); room > 0 && len(targets) < MaxTargetsPerMove {
			targets = append(targets, MoveTarget{Pod: s.Name, Address: s.Address, Weight: room})
			lacking += room
		}
	}
	var from []*PodState
	excess := 0.0
	for _, s := range available {
		if over := float64(s.Sessions) - mean; over >= 1 && over*100 >= MinPercentAboveMean*mean {
			from = append(from, s)
			excess += over
		}
	}
	if lacking == 0 || len(from) == 0 {
		return nil
	}
	part := min(1, float64(lacking)/excess)
	for _, s := range from {
		if count := int((float64(s.Sessions) - mean) * part); count > 0 {
			moves = append(moves, ClientMove{
				Pod: s.Name, Incarnation: s.Incarnation, TotalClients: s.Sessions, ClientsToMove: count,
				Targets: slices.Clone(targets), FirstWaveSize: firstWaveSize(count),
			})
		}
	}
	return moves
}

func podNames(l []MoveTarget) []string {
	var n []string
	for _, t := range l {
		n = append(n, t.Pod)
	}
	return n
}
