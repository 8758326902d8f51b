package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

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
		if a != (routingArea{}) && slices.ContainsFunc(f.pods, func(s *PodState) bool { return s.Name != from.Name && a.contains(s) && takesLoad(s) }) {
			return a
		}
	}
	return routingArea{}
}

// roomFor describes the pods that would get the clients of a pod, or that get its surplus now.
func (f *fleetState) roomFor(from *PodState) policy.Room { return f.roomForPart(from, from.Move.Keep) }

// roomForPart assumes that a pod keeps some connections. The pods of one round leave each other out.
//
// The load of a failed pod can't be measured, so each pod is taken to bring as much work as a peer has. A surplus brings
// less if it has fewer connections than a peer.
func (f *fleetState) roomForPart(from *PodState, keep int) (room policy.Room) {
	area, peers, connections := f.receivingArea(from), 0, 0
	for _, s := range f.pods {
		stays := s.Move.Reason == "" || s.Move.Reason == ReasonSurplus && keep == 0
		switch {
		case s.Name == from.Name, !area.contains(s):
		case takesLoad(s) && !s.IsUnready && stays:
			room.Add(s.Verdict.Load)
			peers, connections = peers+1, connections+s.Sessions
		case f.isLoadOnItsWay(s):
			room.Leaving++
		}
	}
	own := 1.0
	if keep > 0 {
		own = min(1, float64(max(0, from.Sessions-keep)*peers)/float64(max(1, connections)))
	}
	room.Leaving += own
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
		fit, isUnready := p.fitFor(s), s.Move.Reason == ""
		switch {
		case fit == policy.Fits:
			continue
		case isUnready && servesWell(s): // its clients have nothing to gain from a risk
			fit = policy.DoesNotFit
		case isUnready && fit == policy.DoesNotFit:
			p.LacksRoom = true
		}
		if p.Fits == nil {
			p.Fits = map[string]policy.Fit{}
		}
		p.Fits[s.Name] = fit
	}
}

// servesWell reports whether a pod gives its clients good answers, and makes none wait.
func servesWell(s *PodState) bool {
	return s.Clients.IsComparable() && !s.Clients.Requests.HasManyFailures() && s.Clients.Waiting == 0 && !s.Verdict.Load.IsSaturated
}

// whyNoRoom explains why some peers can't take more clients, or returns "". They would fail their own clients too, and
// their liveness probes. Queues on most of them are no reason to leave clients on a pod that serves none.
func (p Policy) whyNoRoom(room policy.Room, servesClients bool) string {
	switch {
	case room.Fit(p.maxLoad()) == policy.DoesNotFit:
		return fmt.Sprintf("the load of the other servers is %.0f %% and would rise to %.0f %%, above the limit of %.0f %%",
			100*room.Now().AtLeast, 100*room.After().AtLeast, 100*p.maxLoad())
	case servesClients && room.IsUsedUp():
		return "the other pods can't keep up with their own clients"
	}
	return ""
}
