package assess

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// rebalancePolicy returns the policy for rebalancing connections among the pods of a Presence. It is empty
// for heartbeat servers, and if servers.rebalance isn't set.
func (g *MemberGroup) rebalancePolicy() plan.ConnectionRebalancePolicy {
	spec := g.Presence.Spec.Servers
	if spec.Rebalance == nil || spec.Probe.Heartbeats() || spec.Rebalance.Mode == v1alpha1.ModeOff {
		return plan.ConnectionRebalancePolicy{}
	}
	s := plan.ConnectionRebalancePolicy{
		Mode:             plan.FailoverMode(spec.Rebalance.Mode),
		Rate:             float64(spec.Rebalance.ClientsPerSecond),
		TemporaryBlocker: rebalanceBlockedByRollout(g.Pods),
	}
	switch {
	case len(g.Diversion.SessionAffinityServices) > 0:
		s.PermanentBlocker = plan.BalanceStatus{Reason: v1alpha1.ReasonSessionAffinity, Message: fmt.Sprintf(
			"Service %s, so clients would reconnect to the same pod.",
			g.Presence.Namespace+"/"+g.Diversion.DescribeAffinity(g.Diversion.SessionAffinityServices[0]))}
	case g.Diversion.TopologyAwareService != "":
		s.PermanentBlocker = plan.BalanceStatus{Reason: v1alpha1.ReasonSessionAffinity, Message: fmt.Sprintf(
			"Service %s keeps clients in their zone or on their node, so they would reconnect to the same pods.",
			g.Presence.Namespace+"/"+g.Diversion.TopologyAwareService)}
	case s.TemporaryBlocker.Reason == "":
		// Check the severers only outside a rollout, because a severer needs a moment to count the connections of a
		// new pod.
		s.PermanentBlocker = g.rebalanceBlockedBySeverer()
	}
	return s
}

// rebalanceBlockedByRollout returns a status that blocks rebalancing if a rollout is in progress, and
// otherwise an empty status. It ignores terminating pods, because termination can take hours.
func rebalanceBlockedByRollout(pods []cluster.Pod) plan.BalanceStatus {
	podByWorkload := map[string]cluster.Pod{}
	for _, p := range pods {
		if p.Terminating {
			continue
		}
		if !p.Ready && p.ReadinessGateStatus != corev1.ConditionFalse {
			return plan.BalanceStatus{Reason: v1alpha1.ReasonRolloutInProgress, Message: p.Name + " isn't ready"}
		}
		workload := p.WorkloadName()
		other, seen := podByWorkload[workload]
		if seen && other.TemplateRevision != p.TemplateRevision {
			return plan.BalanceStatus{Reason: v1alpha1.ReasonRolloutInProgress, Message: fmt.Sprintf("%s and %s have different revisions", other.Name, p.Name)}
		}
		podByWorkload[workload] = p
	}
	return plan.BalanceStatus{}
}

// rebalanceBlockedBySeverer returns a status that blocks rebalancing if the connections of some pod can't be
// counted or closed, and otherwise an empty status.
func (g *MemberGroup) rebalanceBlockedBySeverer() plan.BalanceStatus {
	for _, pod := range g.Pods {
		k := g.Evidence[pod.Name].Kernel
		why := ""
		switch {
		case pod.Terminating:
		case !k.ObserverOnline || k.Result == "":
			why = "No severer reports the connections of %s, so Rollcall can't rebalance them."
		case k.Result == string(wire.ProbeSocketsUnreadable):
			why = "The severer can't read the connections of %s, so Rollcall can't rebalance them."
		case k.CannotCloseConnections:
			why = "The kernel of the node of %s can't close connections, so Rollcall can't rebalance them."
		}
		if why != "" {
			return plan.BalanceStatus{Reason: v1alpha1.ReasonConnectionsUnknown, Message: fmt.Sprintf(why, pod.Name)}
		}
	}
	return plan.BalanceStatus{}
}

// rebalanceProgress returns the combined progress of all Failovers that rebalance the connections of the Presence.
// It also counts the moves in pendingMoves. The controller has planned these, but hasn't created their Failovers yet.
func (g *MemberGroup) rebalanceProgress(r *Result, pendingMoves []plan.ActiveFailover) failover.RebalanceProgress {
	var failovers []*v1alpha1.Failover
	for _, fo := range r.Failovers {
		if fo.Namespace == g.Presence.Namespace && fo.Spec.Presence == g.Presence.Name {
			failovers = append(failovers, fo)
		}
	}
	connections := map[string]int{}
	for _, pod := range g.Pods {
		if e := g.Evidence[pod.Name]; !pod.Terminating {
			_, short, _ := strings.Cut(pod.Name, "/")
			connections[short] = max(0, e.Kernel.Connections)
		}
	}
	return failover.RebalanceProgressOf(r.Controller.Now, failovers, slices.ContainsFunc(pendingMoves, func(a plan.ActiveFailover) bool {
		return (a.Reason == plan.ReasonRebalance || a.Reason == plan.ReasonSurplus) && slices.Contains(g.Members, a.Pod)
	}), connections)
}
