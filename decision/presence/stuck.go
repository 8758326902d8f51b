package presence

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// stuckProblem says which connections wait for a hung process, and what Rollcall does about them.
func stuckProblem(group *assess.MemberGroup) problem.Problem {
	pod, policy := group.StuckPods[0], group.Presence.Spec.Servers.Failover
	stuck := problem.New(v1alpha1.ReasonStuckConnections, pod.Describe())
	switch {
	case pod.Count == 0:
	case group.Hangs[pod.Name].IsDependencyShared:
		shared := group.SharedDependencyProblem()
		stuck.Cause += " Rollcall doesn't close them. " + shared.Cause
		stuck.Fix = shared.Fix
	case cluster.IsObservedOnly(group.Presence):
		observeOnly := problem.Usual(v1alpha1.ReasonObserveOnly)
		stuck.Cause += " " + observeOnly.Cause
		stuck.Fix = observeOnly.Fix
	case policy.Mode != v1alpha1.ModeAutomatic && group.Presence.IsDerived():
		stuck.Fix = "To have them closed, give the Service the label " + v1alpha1.ModeLabel + "=Automatic."
	case policy.Mode != v1alpha1.ModeAutomatic || !policy.Sever.Severs():
		stuck.Fix = "To have them closed, set servers.failover.mode to Automatic, and don't set its sever.mode to Off."
	case group.StuckBlockedReason != "":
		stuck.Cause += " Rollcall doesn't close them. " + group.StuckBlockedReason
	case group.Evidence[pod.Name].Kernel.CannotCloseConnections:
		stuck.Cause += " The severer can't close them. The condition KernelAsked says why."
	case !pod.CanClose:
		stuck.Cause += " It has read their requests and may still answer, so Rollcall doesn't close them."
	default:
		stuck.Cause += " Rollcall closes only these connections. The pod stays in service."
	}
	return stuck
}
