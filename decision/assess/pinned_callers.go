package assess

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// IsInterchangeable reports whether any pod can serve any caller. The clients of heartbeat servers go where
// Rollcall sends them.
func (g *MemberGroup) IsInterchangeable() bool {
	spec := g.Presence.Spec.Servers
	return spec.Interchangeable || spec.Probe.Heartbeats()
}

// maxRoutedServices is the limit of status.routedServices and of SeverOrder.RoutedServices in the CRDs.
const maxRoutedServices = 128

// RoutedServices returns status.routedServices.
func (g *MemberGroup) RoutedServices() []string {
	return g.Diversion.RoutedServices[:min(len(g.Diversion.RoutedServices), maxRoutedServices)]
}

// findPinnedPods sets PinnedPods. A pod stays in that set until it has recovered, because a restarted severer forgets
// the callers, and a hung pod may show it no new ones. It also stays while its severer is silent, as on a failed node.
func (a *podAssessor) findPinnedPods(all []verdict.PodEvidence) {
	group := a.group
	if group.IsInterchangeable() {
		return
	}
	var before map[types.UID]bool
	if last := a.lastResult.Groups[group.Key()]; last != nil {
		before = last.PinnedPods
	}
	for i := range all {
		p := &group.Pods[i]
		wasPinned := before[p.UID] &&
			(!all[i].Kernel.ObserverOnline || group.Judgement.Verdicts[p.Name].State != verdict.Alive || a.cfg.Evidence.Directives()[p.Name].Drain)
		isPinned := all[i].Kernel.HasPinnedCallers || all[i].Kernel.HasDirectHTTP2Callers && !group.Diversion.HasHeadlessService
		if !isPinned && !wasPinned {
			continue
		}
		if group.PinnedPods == nil {
			group.PinnedPods = map[types.UID]bool{}
		}
		group.PinnedPods[p.UID] = true
	}
}

// describePinnedCallers ignores the callers of a pod that has left its Services, because they have lost it already.
func (g *MemberGroup) describePinnedCallers(p *cluster.Pod, isOutOfService func(cluster.Pod) bool) plan.PinnedCallers {
	if !g.PinnedPods[p.UID] || !p.Ready || p.Terminating || isOutOfService(*p) {
		return plan.PinnedCallers{}
	}
	if v := g.Judgement.Verdicts[p.Name]; hasProcessEnded(&v) {
		return plan.PinnedCallers{}
	}
	return plan.PinnedCallers{Exist: true, CanOthersMove: g.HandsOver() && g.serviceWithAffinity() == ""}
}
