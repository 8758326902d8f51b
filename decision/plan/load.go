package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// DefaultMaxLoadPercent is the default of Policy.MaxLoadPercent, in percent.
const DefaultMaxLoadPercent = 90

const (
	peersAreNoBetter   = "the other pods can't keep up with their own clients, or serve them worse"
	peersWouldOverflow = "requests often queue on the other pods already, so more clients would overload them"
)

// loadForecast predicts how busy the working servers will be if a failed server goes out of service. A failed
// server's load can't be measured, so the forecast assumes that it equals the mean load of the working servers.
type loadForecast struct {
	servers, percentSum int
	// leaving counts the other failed servers whose work percentSum may not include yet. Their clients have just moved,
	// or are about to.
	leaving int
}

// routingArea is a node or a zone within which a Service keeps its clients. The zero value is the whole cluster.
type routingArea struct{ node, zone string }

func (a routingArea) contains(s *ServerState) bool {
	return (a.node == "" || a.node == s.RoutingNode) && (a.zone == "" || a.zone == s.RoutingZone)
}

// takesLoad reports whether a server would do a share of the work of a server that leaves.
func takesLoad(s *ServerState) bool {
	return !s.Verdict.State.IsFailed() && !s.Verdict.FailsWithItsRevision() && !s.OutOfService && !s.BeingReplaced && !s.CannotReceive
}

// receivingArea returns where the clients of a server go if it leaves: the smallest area around it that has
// another working server.
func (f *fleetState) receivingArea(from *ServerState) routingArea {
	for _, a := range []routingArea{{node: from.RoutingNode}, {zone: from.RoutingZone}} {
		if a != (routingArea{}) && slices.ContainsFunc(f.servers, func(s *ServerState) bool { return s != from && a.contains(s) && takesLoad(s) }) {
			return a
		}
	}
	return routingArea{}
}

// forecastLoad returns the load forecast for the servers of an area. planned are the moves of this decision.
func (f *fleetState) forecastLoad(m FailoverMode, area routingArea, planned []ClientMove) loadForecast {
	var l loadForecast
	for _, s := range f.servers {
		switch v := &s.Verdict; {
		case !area.contains(s):
		case takesLoad(s):
			l.servers++
			l.percentSum += s.Load
		case !v.State.IsFailed():
		// ServerState.Load is a mean over 30 s, so it doesn't show yet the work that a recent failure has added.
		case (s.OutOfService || v.State == verdict.Dead) && !v.IsOldFailure,
			!f.hasNothingLeftToMove(s) || m == ModeAdvise && s.HasAdvisoryFailover,
			slices.ContainsFunc(planned, func(move ClientMove) bool { return move.Server == s.Name }):
			l.leaving++
		}
	}
	return l
}

// wouldOverloadPeers reports whether the peers' queues show that they lack room. They would then fail their own clients
// too, and their liveness probes. A pod that serves no client leaves anyway after the time that a request may run, because
// it is then unlikely to recover. A Policy.MaxLoadPercent that a user has set replaces this rule.
func (p *podPlanner) wouldOverloadPeers(s *ServerState) bool {
	if p.policy.MaxLoadPercent != 0 || !p.isInService(s) || !p.roomFor(s).WouldOverflow() {
		return false
	}
	if !s.Verdict.HasStoppedAnswering() && !s.Verdict.FailsNearlyAll() {
		return true
	}
	leavesAt := s.Verdict.FailedAt.Add(policy.DefaultRunningLimit)
	if !p.now.Before(leavesAt) {
		return false
	}
	p.recheckAt(leavesAt)
	return true
}

// whyPeersAreTooBusy explains why the peers can't take the clients of a pod, or returns "". For a pod without capacity,
// their use of CPU time counts only if a user has set Policy.MaxLoadPercent.
func (p *podPlanner) whyPeersAreTooBusy(s *ServerState) string {
	if (!s.Verdict.State.IsFailed() || stillAnswers(&s.Verdict)) && p.wouldBeUndone(s) {
		return peersAreNoBetter
	}
	if p.wouldOverloadPeers(s) {
		return peersWouldOverflow
	}
	if s.Verdict.AddsNoCapacity() && p.policy.MaxLoadPercent == 0 {
		return ""
	}
	load := p.forecastLoad(p.policy.Mode, p.receivingArea(s), p.Moves)
	if takesLoad(s) {
		load.servers, load.percentSum = load.servers-1, load.percentSum-s.Load
	}
	return load.overloadMessage(cmp.Or(p.policy.MaxLoadPercent, DefaultMaxLoadPercent))
}

// overloadAfterAnyFailure assumes for each working server that it fails, and checks whether the others could take its
// work. It explains the first case in which they couldn't, or returns "".
func (f *fleetState) overloadAfterAnyFailure(p Policy) string {
	checked := map[[2]string]bool{}
	for _, s := range f.servers {
		place := [2]string{s.RoutingNode, s.RoutingZone}
		if !takesLoad(s) || checked[place] {
			continue
		}
		checked[place] = true
		if load := f.forecastLoad(p.Mode, f.receivingArea(s), nil); load.servers > 1 {
			// Remove one server with the mean load, which stands for the server that fails.
			load.servers, load.percentSum = load.servers-1, load.percentSum-load.percentSum/load.servers
			if why := load.overloadMessage(p.MaxLoadPercent); why != "" {
				return why
			}
		}
	}
	return ""
}

// overloadMessage explains why the working servers can't take the work of one more server. It returns "" if they
// can.
func (l loadForecast) overloadMessage(maxLoad int) string {
	if l.servers == 0 {
		return ""
	}
	// The mean load grows by the factor (servers + leaving + 1) / servers. The 1 is the server that would leave now.
	after := l.percentSum * (l.servers + l.leaving + 1) / (l.servers * l.servers)
	if after <= maxLoad {
		return ""
	}
	return fmt.Sprintf("the load of the other servers is %d %% and would rise to %d %%, above the limit of %d %%",
		l.percentSum/l.servers, after, maxLoad)
}
