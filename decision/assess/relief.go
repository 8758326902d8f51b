package assess

import (
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// reliefPolicy returns what Rollcall may do for the clients of the group's slow pods. A standby plans nothing,
// because it would remember attempts that never happened.
func (g *MemberGroup) reliefPolicy(isLeader bool) plan.ReliefPolicy {
	spec := &g.Presence.Spec.Servers.Failover
	return plan.ReliefPolicy{
		IsEnabled:      isLeader && spec.OnSlowAnswers && spec.Mode == v1alpha1.ModeAutomatic && g.serviceWithAffinity() == "",
		CanMoveSurplus: spec.OnSlowAnswers && g.HandsOver() && g.Diversion.TopologyAwareService == "",
	}
}

// moveOf describes the Failover with which Rollcall moves the clients of a pod, unless it only evens their number. A
// move is over once a user's drain takes over, so that it can't be undone just before its directive is replaced.
func (a *podAssessor) moveOf(e *verdict.PodEvidence) plan.Move {
	d := a.cfg.Evidence.Directives()[e.Name]
	fo := a.result.Failover(d.Failover)
	if fo == nil || !failover.IsChecked(fo) || d.Incarnation != e.Incarnation || slices.ContainsFunc(a.failoversByPod[e.Name], a.group.isTakingOver) {
		return plan.Move{}
	}
	m := plan.Move{Reason: string(fo.Spec.Reason), BeganAt: a.cfg.Failovers.FirstSeenAt(fo), Clients: int(fo.Spec.Clients)}
	if fo.Trims() {
		m.Keep = int(*fo.Spec.Keep)
	}
	m.Before, m.IsMeasured = failover.ClientsBefore(fo)
	return m
}

// SlowPodProblem describes the first pod that is slow or on trial, and what Rollcall does about it.
func (g *MemberGroup) SlowPodProblem() problem.Problem {
	for i := range g.PlanPodStates {
		s := &g.PlanPodStates[i]
		switch {
		case s.Move.Reason == plan.ReasonSlow:
			return problem.Newf(v1alpha1.ReasonSlowAnswers, "The pod %s is out of service on trial, because it was slow. Its Failover has the evidence.", s.Name)
		case s.Verdict.Reason == verdict.ReasonSlowAnswers:
			return g.explainRelief(problem.Newf(v1alpha1.ReasonSlowAnswers, "The pod %s is slow. %s.", s.Name, s.Verdict.Message))
		}
	}
	return problem.Problem{}
}

// explainRelief adds to the problem of a slow pod why its clients stay.
func (g *MemberGroup) explainRelief(p problem.Problem) problem.Problem {
	switch spec := &g.Presence.Spec.Servers.Failover; {
	case g.serviceWithAffinity() != "":
		p.Cause += " Its clients stay, because Service " + g.Diversion.DescribeAffinity(g.serviceWithAffinity()) + "."
		return p
	case !spec.OnSlowAnswers || spec.Mode != v1alpha1.ModeAutomatic:
		return p.WithFirstFix("To have its clients moved, set servers.failover.onSlowAnswers, with the mode Automatic.")
	case slices.ContainsFunc(g.ActiveFailovers, func(a plan.ActiveFailover) bool { return a.Reason == plan.ReasonSurplus }):
		p.Cause += " Rollcall moves the surplus."
	case g.PlanDecision.ReliefObstacle != "":
		p.Cause += " Rollcall moves no clients now: " + g.PlanDecision.ReliefObstacle + "."
	}
	if !g.HandsOver() {
		return p.WithFirstFix("To have open connections moved, set servers.failover.handover.")
	}
	return p
}
