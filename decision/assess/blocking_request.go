package assess

import (
	"cmp"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// leavingTime is how long before its deadline a blocked pod leaves its Services. The proxies must have followed before
// the first reset, or its client could reconnect to the pod.
const leavingTime = 2 * time.Second

// describeBlockingRequest also describes such a pod while it reads again, so that it needn't leave just before its
// recovery is proven.
func (a *podAssessor) describeBlockingRequest(p *cluster.Pod, e *verdict.PodEvidence, isOutOfService func(cluster.Pod) bool) plan.BlockingRequest {
	before, k := a.lastResult.Groups[a.group.Key()], &e.Kernel
	b := plan.BlockingRequest{HoldsSuspect: k.ObserverOnline && k.Waits.HoldsSuspect}
	hasWoken := before != nil && before.PlanDecision.Rulings[p.Name].HasNotLeft && k.ObserverOnline && !readsNothing(*k)
	if !b.HoldsSuspect && !hasWoken || !a.group.HandsOver() || a.group.serviceWithAffinity() != "" || !p.Ready || p.Terminating || isOutOfService(*p) {
		return b
	}
	v := a.group.Judgement.Verdicts[p.Name]
	if v.State != verdict.Overloaded {
		b.HasRecovered = hasWoken && v.State == verdict.Alive
		return b
	}
	stalledSince := cmp.Or(v.StalledSince, v.FailedAt) // the kernel can show the stall before most agents do
	b.LeavesAt = stalledSince.Add(a.group.SeverAfter() - leavingTime)
	if !hasWoken {
		b.LacksReceiver, b.IsSevererIdle = a.lastHandovers().Obstacle != "", !handsOverInService(a.result.Failover(a.cfg.Evidence.Directives()[p.Name].Failover))
	}
	return b
}

// IsOutOfService reports whether a Failover keeps a pod out of its Services.
func (g *MemberGroup) IsOutOfService(s *plan.PodState) bool {
	return s.OutOfService && !g.PlanDecision.Rulings[s.Name].HasNotLeft
}

// handsOverInService reports whether the severer follows an order with HandoverOrder.InService. fo can be nil.
func handsOverInService(fo *v1alpha1.Failover) bool {
	return fo != nil && failover.SeveringReason(fo) == v1alpha1.ReasonWaiting && (fo.Status.Severed == nil || fo.Status.Severed.HandoverProblem == "")
}
