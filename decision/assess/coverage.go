package assess

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// minEvidenceSources is the number of independent sources that must report on a pod before Rollcall acts
// on its failure.
const minEvidenceSources = 2

// ObserverCoverage describes whether enough agents observe the pods of a Presence.
type ObserverCoverage struct {
	// WantedObservers is the value of servers.overload.observers in the Presence. NodeCount is the number of
	// nodes that can run an agent.
	WantedObservers, NodeCount int
	// PodsLackingEvidence are the pods that fewer than two independent sources report on. Rollcall
	// can't act if they fail.
	PodsLackingEvidence []string
	// PodsWithTooFewAgents are the pods that are probed by fewer agents than wanted, but by enough for
	// Rollcall to act.
	PodsWithTooFewAgents []string
	// AgentsOnExamplePod is the number of agents that probe the pod that the status message names as an
	// example. That pod is the first of PodsLackingEvidence, or else the first of
	// PodsWithTooFewAgents.
	AgentsOnExamplePod int
	// LimitedByClusterSize is true if some pods are probed by fewer agents than wanted only because the
	// cluster has too few nodes. Failover still works for these pods.
	LimitedByClusterSize bool
	// FallbacksReplaceAllMissing is true if each pod has the wanted number of observers once the fallback
	// observers are counted. These are heartbeat servers and the controller.
	FallbacksReplaceAllMissing bool
}

// ObserverCoverage counts the agents that observe the pods of a Presence.
func (g *MemberGroup) ObserverCoverage(r *Result) ObserverCoverage {
	if g.MemberKind != v1alpha1.SubjectServers {
		return ObserverCoverage{}
	}
	spec := g.Presence.Spec.Servers
	coverage := ObserverCoverage{WantedObservers: int(spec.Overload.Observers), NodeCount: len(r.Inventory.Nodes), FallbacksReplaceAllMissing: true}
	possible := coverage.NodeCount - 1
	// If fewer than two other nodes have an agent, the agent on the pod's own node observes the pod too.
	if !spec.Probe.Heartbeats() {
		possible = max(possible, min(coverage.NodeCount, minEvidenceSources))
	}
	agentCounts := map[string]int{}
	for _, pod := range g.Judgement.PodsLackingObservers {
		e := g.Evidence[pod]
		agents := 0
		for _, o := range e.AssignedObservers {
			if o.IsAgent() {
				agents++
			}
		}
		agentCounts[pod] = agents
		coverage.FallbacksReplaceAllMissing = coverage.FallbacksReplaceAllMissing && len(e.AssignedObservers) >= coverage.WantedObservers
		sources := len(e.AssignedObservers)
		// A heartbeat server's record in etcd is one more source of evidence. For any other pod, so is the severer
		// on its node.
		if spec.Probe.Heartbeats() || hasKernelReport(e.Kernel) {
			sources++
		}
		switch {
		case sources < minEvidenceSources:
			coverage.PodsLackingEvidence = append(coverage.PodsLackingEvidence, pod)
		case agents >= possible && (agents >= coverage.WantedObservers-1 || coverage.NodeCount <= minEvidenceSources):
			coverage.LimitedByClusterSize = true
		default:
			coverage.PodsWithTooFewAgents = append(coverage.PodsWithTooFewAgents, pod)
		}
	}
	for _, pods := range [][]string{coverage.PodsWithTooFewAgents, coverage.PodsLackingEvidence} {
		if len(pods) > 0 {
			coverage.AgentsOnExamplePod = agentCounts[pods[0]]
		}
	}
	return coverage
}

// hasKernelReport reports whether the severer is online and can read the pod's sockets.
func hasKernelReport(k verdict.KernelObservation) bool {
	return k.ObserverOnline && k.Result != "" && k.Result != string(wire.ProbeSocketsUnreadable)
}
