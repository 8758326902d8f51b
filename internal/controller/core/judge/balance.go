package judge

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// spread returns how the plan may balance the connections of a Presence. It is empty for heartbeat
// servers, and without servers.rebalance.
func (p *Population) spread() plan.SurplusPolicy {
	spec := p.Presence.Spec.Servers
	if spec.Rebalance == nil || spec.Probe.Heartbeats() || spec.Rebalance.Mode == v1alpha1.ModeOff {
		return plan.SurplusPolicy{}
	}
	s := plan.SurplusPolicy{Mode: plan.Mode(spec.Rebalance.Mode), Rate: float64(spec.Rebalance.ClientsPerSecond), TemporaryBlocker: rollout(p.Pods)}
	switch {
	case len(p.Diversion.StickyServices) > 0:
		s.PermanentBlocker = plan.BalanceStatus{Reason: v1alpha1.ReasonSessionAffinity, Message: fmt.Sprintf(
			"Service %s has sessionAffinity, so clients would reconnect to the same pod. To have their connections rebalanced, remove it from the Service.",
			p.Presence.Namespace+"/"+p.Diversion.StickyServices[0])}
	case s.TemporaryBlocker.Reason == "": // a severer takes a moment to count the connections of a new pod
		s.PermanentBlocker = p.uncounted()
	}
	return s
}

// rollout says why the pods aren't settled yet. It ignores pods that are being deleted, because that can
// take hours.
func rollout(pods []cluster.Pod) plan.BalanceStatus {
	first := map[string]cluster.Pod{} // by workload
	for _, p := range pods {
		if p.Terminating {
			continue
		}
		if !p.Ready && p.GateStatus != corev1.ConditionFalse {
			return plan.BalanceStatus{Reason: v1alpha1.ReasonRolloutInProgress, Message: p.Name + " isn't ready"}
		}
		of := p.WorkloadName()
		other, seen := first[of]
		if seen && other.Revision != p.Revision {
			return plan.BalanceStatus{Reason: v1alpha1.ReasonRolloutInProgress, Message: fmt.Sprintf("%s and %s have different revisions", other.Name, p.Name)}
		}
		first[of] = p
	}
	return plan.BalanceStatus{}
}

// uncounted says which server's connections can't be counted or closed. It is empty if all can.
func (p *Population) uncounted() plan.BalanceStatus {
	for _, pod := range p.Pods {
		k := p.Evidence[pod.Name].Kernel
		why := ""
		switch {
		case pod.Terminating:
		case !k.Online || k.Result == "":
			why = "No severer reports the connections of %s, so Rollcall can't rebalance them. Run the severer on its node (Helm value agent.sever.enabled=true)."
		case k.Result == string(wire.ProbeSocketsUnreadable):
			why = "The severer can't read the connections of %s, so Rollcall can't rebalance them. The condition KernelAsked says why."
		case k.CannotClose:
			why = "The kernel of the node of %s can't close connections, so Rollcall can't rebalance them."
		}
		if why != "" {
			return plan.BalanceStatus{Reason: v1alpha1.ReasonConnectionsUnknown, Message: fmt.Sprintf(why, pod.Name)}
		}
	}
	return plan.BalanceStatus{}
}

// surplus is the progress of all Failovers that close surplus connections of the Presence.
func (p *Population) surplus(r *Result, creating []plan.ActiveFailover) failover.Surplus {
	var mine []*v1alpha1.Failover
	for _, fo := range r.Failovers {
		if fo.Namespace == p.Presence.Namespace && fo.Spec.Presence == p.Presence.Name {
			mine = append(mine, fo)
		}
	}
	connections := map[string]int{}
	for _, pod := range p.Pods {
		if e := p.Evidence[pod.Name]; !pod.Terminating {
			_, short, _ := strings.Cut(pod.Name, "/")
			connections[short] = max(0, e.Kernel.Connections)
		}
	}
	return failover.SurplusOf(r.World.Now, mine, slices.ContainsFunc(creating, func(a plan.ActiveFailover) bool {
		return a.Reason == plan.ReasonRebalance && slices.Contains(p.Members, a.Server)
	}), connections)
}
