package assess

import (
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// checkForSharedDependency sets IsDependencyShared and IsUndecided of a server's hang. It returns when to check again.
func (g *MemberGroup) checkForSharedDependency(now time.Time, server string, h *Hang) (recheckAt time.Time) {
	if len(g.Pods) < 2 {
		return time.Time{}
	}
	d := policy.Dependency{HasLooked: g.Evidence[server].Kernel.Hang.HasLooked}
	switch {
	case h.DependencyAddress == "":
	case h.Cause == nil:
		d.IsUnconfirmed = true
	case h.Cause.Reason == v1alpha1.CauseWaitsForPeer:
		d.Users, d.Inspected, d.Inspectable = g.countDependencyUsers(server, h)
		d.HangsAlone = g.hangsAlone(server)
	}
	if v := g.Judgement.Verdicts[server]; v.State == verdict.Overloaded {
		d.OverloadedSince = v.Since
	}
	hold, until := d.Hold(now)
	h.IsDependencyShared, h.IsUndecided = hold == policy.HoldShared, hold == policy.HoldUndecided
	return until
}

// hangsAlone reports whether no other server of the group is Overloaded.
func (g *MemberGroup) hangsAlone(server string) bool {
	for name, v := range g.Judgement.Verdicts {
		if name != server && v.State == verdict.Overloaded {
			return false
		}
	}
	return true
}

// countDependencyUsers counts the other pods that use the dependency of a hang, those that a severer has looked at, and
// those that one could look at.
func (g *MemberGroup) countDependencyUsers(server string, h *Hang) (users, looked, watched int) {
	for name, e := range g.Evidence {
		if name == server || e.Starting || e.Terminating || unobservedCause(&e.Kernel) != nil {
			continue
		}
		watched++
		if !e.Kernel.Hang.HasLooked {
			continue
		}
		looked++
		if e.Kernel.Hang.UsesPeer(h.DependencyAddress) && (!h.Dependency.IsPerNode || e.Node == g.Evidence[server].Node) {
			users++
		}
	}
	return users, looked, watched
}

// holdsClients reports whether the clients of a hung server must stay, and the server must not be restarted.
func (h Hang) holdsClients() bool { return h.IsDependencyShared || h.IsUndecided }

// sharedDependencyProblem explains why the clients of a server that waits for a shared dependency stay.
func (g *MemberGroup) sharedDependencyProblem(server string) problem.Problem {
	name := g.Hangs[server].Dependency.Name
	return problem.Newf(v1alpha1.ReasonSharedPeer, "The pod %s waits for %s, which other pods use too, so Rollcall doesn't move its clients.", server, name).
		WithFix("Check " + name + ".")
}

// SharedDependencyProblem returns the problem of the first server that waits for a shared dependency, if one does.
func (g *MemberGroup) SharedDependencyProblem() problem.Problem {
	for _, server := range slices.Sorted(maps.Keys(g.Hangs)) {
		if g.Hangs[server].IsDependencyShared {
			return g.sharedDependencyProblem(server)
		}
	}
	return problem.Problem{}
}

// readmitServersWithSharedDependency puts the servers back in service that a finished Failover has taken out before
// their dependency was known to be shared. A running Failover is cancelled instead.
func (g *MemberGroup) readmitServersWithSharedDependency() {
	if len(g.Hangs) == 0 || g.ControllerState.FailoverPaused {
		return
	}
	for _, s := range g.PlanServerStates {
		isMoving := slices.ContainsFunc(g.ActiveFailovers, func(a plan.ActiveFailover) bool { return a.Server == s.Name })
		if g.Hangs[s.Name].IsDependencyShared && s.OutOfService && !s.Drained &&
			!s.ExemptFromFailover && !isMoving && !slices.Contains(g.PlanDecision.ServersToReadmit, s.Name) {
			g.PlanDecision.ServersToReadmit = append(g.PlanDecision.ServersToReadmit, s.Name)
		}
	}
}
