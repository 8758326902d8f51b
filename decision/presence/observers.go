package presence

import (
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// setObserversCondition sets the condition FewObservers.
func (s statusEditor) setObserversCondition(group *assess.MemberGroup, coverage assess.ObserverCoverage) {
	if group.MemberKind != v1alpha1.SubjectServers {
		return
	}
	p := observersProblem(group, coverage)
	if p.Exists() {
		s.report(v1alpha1.ConditionFewObservers, metav1.ConditionTrue, p)
	} else {
		s.set(v1alpha1.ConditionFewObservers, metav1.ConditionFalse, v1alpha1.ReasonEnough, enoughObserversMessage(group, coverage))
	}
}

func observersProblem(group *assess.MemberGroup, c assess.ObserverCoverage) problem.Problem {
	lacking, few, pods := c.PodsLackingEvidence, c.PodsWithTooFewAgents, len(group.Members)
	switch {
	case isKernelOnly(group.Presence):
	case len(lacking) > 0 && c.AgentsOnExamplePod == 0:
		return problem.Newf(v1alpha1.ReasonOneSource, "No agent observes %d of %d servers, for example %s, so Rollcall can't tell whether they hang.",
			len(lacking), pods, lacking[0]).WithFix(problem.UsualFix(v1alpha1.ReasonFewNodes))
	case len(lacking) > 0:
		return problem.Newf(v1alpha1.ReasonOneSource, "Only one agent observes %d of %d servers, for example %s. "+
			"Rollcall needs a second source of evidence before it moves clients.", len(lacking), pods, lacking[0])
	case len(few) > 0 && c.WantedObservers > c.NodeCount && c.AgentsOnExamplePod >= c.NodeCount-1:
		fix := fmt.Sprintf("Set servers.overload.observers to %d, or add nodes.", c.NodeCount)
		return problem.Newf(v1alpha1.ReasonFewNodes, "%d of %d wanted agents can observe %s: the cluster has %d nodes. That is enough for failover.",
			c.AgentsOnExamplePod, c.WantedObservers, few[0], c.NodeCount).WithFix(fix)
	case len(few) > 0:
		return problem.Newf(v1alpha1.ReasonFewNodes, "%d of %d wanted agents can observe %s, though the cluster has %d nodes. This affects %d of %d servers.",
			c.AgentsOnExamplePod, c.WantedObservers, few[0], c.NodeCount, len(few), pods)
	}
	return problem.Problem{}
}

func enoughObserversMessage(group *assess.MemberGroup, c assess.ObserverCoverage) string {
	areHeartbeatServers := group.Presence.Spec.Servers.Probe.Heartbeats()
	switch {
	case isKernelOnly(group.Presence):
		return "The servers get no probes, so they need no agents."
	case !c.LimitedByClusterSize:
		return fmt.Sprintf("%d agents observe each server.", c.WantedObservers)
	case c.NodeCount == 1 && areHeartbeatServers:
		return "The cluster has one node, so the heartbeat servers and the controller observe each server. " +
			"With its record in etcd, that is enough for failover."
	case c.NodeCount == 1:
		return "The cluster has one node, so its agent and its severer observe each server. That is enough for failover."
	case c.NodeCount == 2 && !areHeartbeatServers:
		return "The agents on both nodes observe each server. That is enough for failover."
	case c.FallbacksReplaceAllMissing:
		return fmt.Sprintf("Agents on all other nodes observe each server, and heartbeat servers or the controller fill the places up to %d. "+
			"With more than %[1]d nodes, agents could fill them all.", c.WantedObservers)
	}
	return fmt.Sprintf("Agents on all other nodes observe each server. That is enough for failover. "+
		"With more than %d nodes, each server would have %[1]d observers, and failover would also work while an agent is down.", c.WantedObservers)
}
