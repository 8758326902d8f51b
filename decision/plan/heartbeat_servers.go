package plan

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// DecideForHeartbeatServers returns what to do now about Rollcall's own servers. These can send their clients to
// chosen servers, and can refuse new ones. brake combines the brakes of servers and nodes (see verdict.Brake.Combine).
// active are all Failovers in progress.
//
// Clients leave a server if all of these are true:
//
//   - Its state is Overloaded or Dead, and the failure is proven.
//   - It isn't exempt or out of service.
//   - No more than Policy.MaxOutOfService are then out of service. Old failures
//     (verdict.Verdict.IsOldFailure) don't count.
//   - The receivers have enough free capacity, after all moves that are in progress or decided before. Otherwise an
//     overloaded server refuses new clients for a while.
//
// If so many servers have just become Suspect that the failures may have a common cause, clients stay for
// a moment (verdict.Brake.DelayFailoverUntil). While failover is stopped, they leave only an unresponsive server, and
// only if the brake exempts it.
//
// Clients only move to even the load, or to a server that is back, while no Failover is in progress. The load
// isn't evened while a server comes back, because that server gets its share soon.
func DecideForHeartbeatServers(now time.Time, p Policy, brake verdict.Brake, servers []PodState, active []ActiveFailover) Decision {
	p = p.withDefaults()
	f := newFleetState(p, servers, active)
	d := Decision{History: f.nextHistory(now, p.History, brake, active)}
	var failed []*PodState
	var recovered []string
	for _, s := range f.pods {
		switch v := &s.Verdict; {
		case p.putsBack(s) && !f.leavingService[s.Name]: // a running Failover cancels itself
			d.PodsToReadmit = append(d.PodsToReadmit, s.Name)
		case f.hasRecovered(now, s) && !isSuppressed(p.Mode, s):
			recovered = append(recovered, s.Name)
		case v.State.IsFailed() && v.FailureProven && !s.ExemptFromFailover && f.isInService(s) && mayStartFailover(p.Mode, s):
			failed = append(failed, s)
		}
	}
	slices.SortStableFunc(failed, byDetection)

	if brake.FailoverStopped {
		if len(failed)+len(recovered) > 0 {
			d.BlockedMessage = describeStop(brake)
		}
		if brake.ExemptsUnresponsive {
			d.planFailovers(now, p, brake, f, failed)
		}
		if !p.IsPaused {
			d.renewShedOrders(p.Mode, f)
		}
		return d
	}
	d.PodsToReadmit = append(d.PodsToReadmit, recovered...)
	slices.Sort(d.PodsToReadmit)
	lacksCapacity := d.planFailovers(now, p, brake, f, failed)
	d.planRestart(now, p, f, func(s *PodState, delayEnd time.Time) (time.Time, bool) {
		return delayEnd, s.OutOfService && f.hasNothingLeftToMove(s)
	})
	d.renewShedOrders(p.Mode, f)
	d.readmitSuppressed(f, f.suppressedPods(now, p.Mode), lacksCapacity)
	if p.Mode == ModeAutomatic && len(active) == 0 && len(failed) == 0 {
		d.planFailback(now, p, f)
		if len(d.Moves) == 0 && len(d.PodsToReadmit) == 0 && !f.hasUnhealthyPod() {
			d.planRebalance(now, p, f)
		}
	}
	return d
}

// planFailovers plans a move for each failed server, as far as the limits allow. lacksCapacity is true if the clients
// of a failed server can't move, and one more server in service could help.
func (d *Decision) planFailovers(now time.Time, p Policy, brake verdict.Brake, f *fleetState, failed []*PodState) (lacksCapacity bool) {
	if len(failed) > 0 && !d.isDueElseRecheck(now, brake.DelayFailoverUntil) {
		return false
	}
	r := f.receivers()
	for _, s := range failed {
		if brake.Stops(&s.Verdict) {
			continue
		}
		if why, fix := f.whyTooManyAreOut(p, s); why != "" {
			lacksCapacity = true
			d.addObstacle(s.Name+" stays in service: "+why, fix)
			continue
		}
		targets, blocked, full := r.distribute(s.Sessions)
		if blocked == "" {
			d.Moves = append(d.Moves, f.takeOut(p, s, r, targets))
			continue
		}
		lacksCapacity, d.BlockedByCapacity = true, d.BlockedByCapacity || full
		if full && p.Mode == ModeAutomatic && s.Verdict.State == verdict.Overloaded {
			d.addShedOrder(s, blocked)
		}
		d.addObstacle(s.Name+" keeps its clients: "+blocked, "")
	}
	f.shareRate(d.Moves)
	return lacksCapacity
}

// readmitSuppressed puts the first of the servers that fail too often back in service, if it is needed.
func (d *Decision) readmitSuppressed(f *fleetState, suppressed []*PodState, lacksCapacity bool) {
	if len(suppressed) > 0 && (lacksCapacity || len(d.PodsToReadmit) == 0 && !f.hasHealthyPod()) {
		d.PodsToReadmit = append(d.PodsToReadmit, suppressed[0].Name)
		slices.Sort(d.PodsToReadmit)
		suppressed = suppressed[1:]
	}
	for _, s := range suppressed {
		d.addObstacle(describeSuppression(s), "")
	}
}

func (d *Decision) addShedOrder(s *PodState, reason string) {
	d.ShedOrders = append(d.ShedOrders, ShedOrder{Server: s.Name, Incarnation: s.Incarnation, RetryAfter: RefusedClientRetryDelay, Reason: reason})
}

// renewShedOrders keeps overloaded servers refusing new clients until they have recovered or their clients
// are moved.
func (d *Decision) renewShedOrders(m FailoverMode, f *fleetState) {
	for _, s := range f.pods {
		decided := func(move ClientMove) bool { return move.Pod == s.Name }
		listed := func(shed ShedOrder) bool { return shed.Server == s.Name }
		if m == ModeAutomatic && s.RefusingNewClients && s.Verdict.State == verdict.Overloaded && !s.ExemptFromFailover && f.isInService(s) &&
			!slices.ContainsFunc(d.Moves, decided) && !slices.ContainsFunc(d.ShedOrders, listed) {
			d.addShedOrder(s, "it has not recovered, and its clients have not been moved")
		}
	}
	slices.SortFunc(d.ShedOrders, func(a, b ShedOrder) int { return strings.Compare(a.Server, b.Server) })
}
