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

// loadForecast predicts how busy the working pods will be if a failed pod goes out of service. A failed
// pod's load can't be measured, so the forecast assumes that it equals the mean load of the working pods.
type loadForecast struct {
	pods, percentSum int
	// leaving counts the other failed pods whose work percentSum may not include yet. Their clients have just moved,
	// or are about to.
	leaving int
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

// forecastLoad returns the load forecast for the pods of an area. planned are the moves of this decision.
func (f *fleetState) forecastLoad(m FailoverMode, area routingArea, planned []ClientMove) loadForecast {
	var l loadForecast
	for _, s := range f.pods {
		switch v := &s.Verdict; {
		case !area.contains(s):
		case takesLoad(s):
			l.pods++
			l.percentSum += s.Load
		case !v.State.IsFailed():
		// PodState.Load is a mean over 30 s, so it doesn't show yet the work that a recent failure has added.
		case (s.OutOfService || v.State == verdict.Dead) && !v.IsOldFailure,
			!f.hasNothingLeftToMove(s) || m == ModeAdvise && s.HasAdvisoryFailover,
			slices.ContainsFunc(planned, func(move ClientMove) bool { return move.Pod == s.Name }):
			l.leaving++
		}
	}
	return l
}

// wouldOverloadPeers reports whether the peers' queues show that they lack room. They would then fail their own clients
// too, and their liveness probes. A pod that serves no client leaves anyway after the time that a request may run, because
// it is then unlikely to recover. A Policy.MaxLoadPercent that a user has set replaces this rule.
func (p *podPlanner) wouldOverloadPeers(s *PodState) bool {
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
func (p *podPlanner) whyPeersAreTooBusy(s *PodState) string {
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
		load.pods, load.percentSum = load.pods-1, load.percentSum-s.Load
	}
	return load.overloadMessage(cmp.Or(p.policy.MaxLoadPercent, DefaultMaxLoadPercent))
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
		if load := f.forecastLoad(p.Mode, f.receivingArea(s), nil); load.pods > 1 {
			// Remove one pod with the mean load, which stands for the pod that fails.
			load.pods, load.percentSum = load.pods-1, load.percentSum-load.percentSum/load.pods
			if why := load.overloadMessage(p.MaxLoadPercent); why != "" {
				return why
			}
		}
	}
	return ""
}

// overloadMessage explains why the working pods can't take the work of one more pod. It returns "" if they
// can.
func (l loadForecast) overloadMessage(maxLoad int) string {
	if l.pods == 0 {
		return ""
	}
	// The mean load grows by the factor (pods + leaving + 1) / pods. The 1 is the pod that would leave now.
	after := l.percentSum * (l.pods + l.leaving + 1) / (l.pods * l.pods)
	if after <= maxLoad {
		return ""
	}
	return fmt.Sprintf("the load of the other servers is %d %% and would rise to %d %%, above the limit of %d %%",
		l.percentSum/l.pods, after, maxLoad)
}
