package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

const peersAreNoBetter = "the other pods can't keep up with their own clients, or serve them worse"

// maxLoad returns how busy the peers may become.
func (p Policy) maxLoad() float64 {
	return float64(cmp.Or(p.MaxLoadPercent, policy.FullLoadPercent)) / 100
}

// routingArea is a node or a zone within which a Service keeps its clients. The zero value is the whole cluster.
type routingArea struct{ node, zone string }

func (a routingArea) contains(s *PodState) bool {
	return (a.node == "" || a.node == s.RoutingNode) && (a.zone == "" || a.zone == s.RoutingZone)
}

// takesLoad reports whether a pod would do a share of the work of a pod that leaves.
func takesLoad(s *PodState) bool {
	return !s.Verdict.State.IsFailed() && !s.Verdict.FailsWithItsRevision() && !s.OutOfService && !s.BeingReplaced && !s.CannotReceive
}

// receivingArea returns where the clients of a pod go if it leaves: the smallest area around it that has
// another working pod.
func (f *fleetState) receivingArea(from *PodState) routingArea {
	for _, a := range []routingArea{{node: from.RoutingNode}, {zone: from.RoutingZone}} {
		if a != (routingArea{}) && slices.ContainsFunc(f.pods, func(s *PodState) bool { return s != from && a.contains(s) && takesLoad(s) }) {
			return a
		}
	}
	return routingArea{}
}

// roomFor describes the pods that would get the clients of a pod. The pods of one round leave each other out. The load of
// a failed pod can't be measured, so the result assumes that each pod brings as much work as a peer has.
func (f *fleetState) roomFor(from *PodState) policy.Room {
	room, area := policy.Room{Leaving: 1}, f.receivingArea(from)
	for _, s := range f.pods {
		stays := s.Move.Reason == "" || s.Move.Reason == ReasonSurplus && from.Move.Reason != ReasonSurplus
		switch {
		case s == from, !area.contains(s):
		case takesLoad(s) && !s.IsUnready && stays:
			room.Add(s.Verdict.Load)
		case f.isLoadOnItsWay(s):
			room.Leaving++
		}
	}
	return room
}

// isLoadOnItsWay reports whether the clients of a failed pod have just moved, or are about to. The load of its peers is a
// mean over up to 30 s, so it doesn't show these clients yet.
func (f *fleetState) isLoadOnItsWay(s *PodState) bool {
	v := &s.Verdict
	return v.State.IsFailed() && ((s.OutOfService || v.State == verdict.Dead) && !v.IsOldFailure || !f.hasNothingLeftToMove(s) ||
		s.HasAdvisoryFailover || f.isPlannedToLeave[s.Name])
}

// fitFor says whether the peers of a pod can take its clients.
func (p *podPlanner) fitFor(s *PodState) policy.Fit { return p.roomFor(s).Fit(p.policy.maxLoad()) }

// findFits sets Decision.Fits.
func (p *podPlanner) findFits() {
	for _, s := range p.pods {
		if s.Sessions == 0 || s.Move.Reason == "" && (!s.IsUnready || !isRunning(s)) {
			continue
		}
		if fit := p.fitFor(s); fit != policy.Fits {
			if p.Fits == nil {
				p.Fits = map[string]policy.Fit{}
			}
			p.Fits[s.Name] = fit
		}
	}
}

// whyPeersWouldOverflow explains why the peers lack room for the clients of a pod, or returns "". They would fail their own
// clients too, and their liveness probes.
//
// A pod that serves no client leaves anyway after the time that a request may run, because it is then unlikely to
// recover. A Policy.MaxLoadPercent that a user has set has no such end.
func (p *podPlanner) whyPeersWouldOverflow(s *PodState) string {
	if p.policy.MaxLoadPercent == 0 && !p.isInService(s) || p.fitFor(s) != policy.DoesNotFit {
		return ""
	}
	servesNone := s.Verdict.HasStoppedAnswering() || s.Verdict.FailsNearlyAll()
	if p.policy.MaxLoadPercent == 0 && servesNone && p.isDueElseRecheck(p.now, s.Verdict.FailedAt.Add(policy.DefaultRunningLimit)) {
		return ""
	}
	return describeOverflow(p.roomFor(s), p.policy)
}

func describeOverflow(room policy.Room, p Policy) string {
	return fmt.Sprintf("the load of the other servers is %.0f %% and would rise to %.0f %%, above the limit of %.0f %%",
		100*room.Now().AtLeast, 100*room.After().AtLeast, 100*p.maxLoad())
}

// whyPeersAreTooBusy explains why the peers can't take the clients of a pod, or returns "".
func (p *podPlanner) whyPeersAreTooBusy(s *PodState) string {
	if (!s.Verdict.State.IsFailed() || stillAnswers(&s.Verdict)) && p.wouldBeUndone(s) {
		return peersAreNoBetter
	}
	return p.whyPeersWouldOverflow(s)
}

// overloadAfterAnyFailure assumes for each working pod that it fails, and checks whether the others could take its
// work. It explains the first case in which they couldn't, or returns "".
func (f *fleetState) overloadAfterAnyFailure(p Policy) string {
	checked := map[[2]string]bool{}
	for _, s := range f.pods {
		place := [2]string{s.RoutingNode, s.RoutingZone}
		if !takesLoad(s) || checked[place] {
			continue
		}
		checked[place] = true
		if room := f.roomFor(s); room.Fit(p.maxLoad()) == policy.DoesNotFit {
			return describeOverflow(room, p)
		}
	}
	return ""
}
