package assess

import (
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// checkForSharedDependency decides whether the clients of a hung pod must stay, because the pod waits for a
// dependency that its peers use too. It sets h.IsDependencyShared and h.IsUndecided. recheckAt is when the decision
// may change without new input, or zero.
func (g *MemberGroup) checkForSharedDependency(now time.Time, pod string, h *Hang) (recheckAt time.Time) {
	if len(g.Pods) < 2 {
		return time.Time{}
	}
	d := policy.Dependency{HasLooked: g.Evidence[pod].Kernel.Hang.HasLooked}
	switch {
	case h.DependencyAddress == "":
	case h.Cause == nil:
		d.IsUnconfirmed = true
	case h.Cause.Reason == v1alpha1.CauseWaitsForPeer:
		d.Users, d.Inspected, d.Inspectable = g.countDependencyUsers(pod, h)
		d.HangsAlone = g.hangsAlone(pod)
	}
	if v := g.Judgement.Verdicts[pod]; v.State == verdict.Overloaded {
		d.OverloadedSince = v.Since
	}
	hold, until := d.Hold(now)
	h.IsDependencyShared, h.IsUndecided = hold == policy.HoldShared, hold == policy.HoldUndecided
	return until
}

func (g *MemberGroup) hangsAlone(pod string) bool {
	for name, v := range g.Judgement.Verdicts {
		if name != pod && v.State == verdict.Overloaded {
			return false
		}
	}
	return true
}

// countDependencyUsers counts the other running pods that use the dependency for which a hung pod waits.
//
// Only a pod's connections show that it is a user. The severers can list the connections of the inspectable pods, and
// have already listed those of the inspected pods.
func (g *MemberGroup) countDependencyUsers(pod string, h *Hang) (users, inspected, inspectable int) {
	for name, e := range g.Evidence {
		if name == pod || e.Starting || e.Terminating || unknownCauseIfUninspectable(&e.Kernel) != nil {
			continue
		}
		inspectable++
		if !e.Kernel.Hang.HasLooked {
			continue
		}
		inspected++
		if e.Kernel.Hang.UsesPeer(h.DependencyAddress) && (!h.Dependency.IsPerNode || e.Node == g.Evidence[pod].Node) {
			users++
		}
	}
	return users, inspected, inspectable
}

// sharedDependencyProblem explains why the clients of a pod that waits for a shared dependency stay.
func (g *MemberGroup) sharedDependencyProblem(pod string) problem.Problem {
	name := g.Hangs[pod].Dependency.Name
	return problem.Newf(v1alpha1.ReasonSharedPeer, "The pod %s waits for %s, which other pods use too, so Rollcall doesn't move its clients.", pod, name).
		WithFix("Check " + name + ".")
}

// SharedDependencyProblem returns the problem of the first pod that waits for a shared dependency, if one does.
func (g *MemberGroup) SharedDependencyProblem() problem.Problem {
	if pod := g.firstWithSharedDependency(); pod != "" {
		return g.sharedDependencyProblem(pod)
	}
	return problem.Problem{}
}

func (g *MemberGroup) firstWithSharedDependency() (first string) {
	for pod, h := range g.Hangs {
		if h.IsDependencyShared && (first == "" || pod < first) {
			first = pod
		}
	}
	return first
}
