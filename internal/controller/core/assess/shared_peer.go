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

// checkForSharedPeer sets IsPeerShared and IsUndecided of a server's hang. It returns when to check again.
func (g *MemberGroup) checkForSharedPeer(now time.Time, server string, h *Hang) (recheckAt time.Time) {
	if len(g.Pods) < 2 {
		return time.Time{}
	}
	d := policy.Dependency{HasLooked: g.Evidence[server].Kernel.Hang.HasLooked}
	switch {
	case h.PeerAddress == "":
	case h.Cause == nil:
		d.IsUnconfirmed = true
	case h.Cause.Reason == v1alpha1.CauseWaitsForPeer:
		d.Users, d.Inspected, d.Inspectable = g.countPeerUsers(server, h)
		d.HangsAlone = g.hangsAlone(server)
	}
	if v := g.Judgement.Verdicts[server]; v.State == verdict.Overloaded {
		d.OverloadedSince = v.Since
	}
	hold, until := d.Hold(now)
	h.IsPeerShared, h.IsUndecided = hold == policy.HoldShared, hold == policy.HoldUndecided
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

// countPeerUsers counts the other pods that use the peer of a hang, those that a severer has looked at, and
// those that one could look at.
func (g *MemberGroup) countPeerUsers(server string, h *Hang) (users, looked, watched int) {
	for name, e := range g.Evidence {
		if name == server || e.Starting || e.Terminating || unobservedCause(&e.Kernel) != nil {
			continue
		}
		if watched++; !e.Kernel.Hang.HasLooked {
			continue
		}
		if looked++; e.Kernel.Hang.UsesPeer(h.PeerAddress) && (!h.Peer.IsPerNode || e.Node == g.Evidence[server].Node) {
			users++
		}
	}
	return users, looked, watched
}

// holdsClients reports whether the clients of a hung server must stay, and the server must not be restarted.
func (h Hang) holdsClients() bool { return h.IsPeerShared || h.IsUndecided }

// sharedPeerProblem explains why the clients of a server that waits for a shared peer stay.
func (g *MemberGroup) sharedPeerProblem(server string) problem.Problem {
	name := g.Hangs[server].Peer.Name
	return problem.Newf(v1alpha1.ReasonSharedPeer, "The pod %s waits for %s, which other pods use too, so Rollcall doesn't move its clients.", server, name).
		WithFix("Check " + name + ".")
}

// SharedPeerProblem returns the problem of the first server that waits for a shared peer, if one does.
func (g *MemberGroup) SharedPeerProblem() problem.Problem {
	for _, server := range slices.Sorted(maps.Keys(g.Hangs)) {
		if g.Hangs[server].IsPeerShared {
			return g.sharedPeerProblem(server)
		}
	}
	return problem.Problem{}
}

// readmitServersWithSharedPeer puts the servers back in service that a finished Failover has taken out before
// their peer was known to be shared. A running Failover is cancelled instead.
func (g *MemberGroup) readmitServersWithSharedPeer() {
	if len(g.Hangs) == 0 || g.ControllerState.FailoverPaused {
		return
	}
	for _, s := range g.PlanServerStates {
		isMoving := slices.ContainsFunc(g.ActiveFailovers, func(a plan.ActiveFailover) bool { return a.Server == s.Name })
		if g.Hangs[s.Name].IsPeerShared && s.OutOfService && !s.Drained && !s.ExemptFromFailover && !isMoving && !slices.Contains(g.PlanDecision.ServersToReadmit, s.Name) {
			g.PlanDecision.ServersToReadmit = append(g.PlanDecision.ServersToReadmit, s.Name)
		}
	}
}
