package judge

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// minEvidenceSources is how many sources of evidence Rollcall needs before it acts.
const minEvidenceSources = 2

// ObserverCoverage describes whether enough agents observe the servers of a Presence.
type ObserverCoverage struct {
	// WantedObservers is servers.overload.observers. NodeCount is how many nodes can have an agent.
	WantedObservers, NodeCount int
	// ServersLackingEvidence have fewer than two sources of evidence, so Rollcall can't act on them.
	ServersLackingEvidence []string
	// ServersWithTooFewAgents have enough evidence, but more agents should observe them.
	ServersWithTooFewAgents []string
	// AgentsOnExampleServer is how many agents observe the first of ServersLackingEvidence, or else the first of
	// ServersWithTooFewAgents.
	AgentsOnExampleServer int
	// LimitedByClusterSize is true if some servers have fewer agents than wanted only because the cluster has no
	// more nodes. Rollcall can act on them.
	LimitedByClusterSize bool
	// FallbacksReplaceAllMissing is true if heartbeat servers and the controller observe in place of missing agents.
	FallbacksReplaceAllMissing bool
}

// ObserverCoverage counts the agents that observe the servers of a Presence.
func (g *MemberGroup) ObserverCoverage(r *Result) ObserverCoverage {
	if g.MemberKind != v1alpha1.SubjectServers {
		return ObserverCoverage{}
	}
	spec := g.Presence.Spec.Servers
	coverage := ObserverCoverage{WantedObservers: int(spec.Overload.Observers), NodeCount: len(r.Inventory.Nodes), FallbacksReplaceAllMissing: true}
	possible := coverage.NodeCount - 1
	if !spec.Probe.Heartbeats() { // with fewer than two other agents, the agent on the server's own node observes it, too
		possible = max(possible, min(coverage.NodeCount, minEvidenceSources))
	}
	agentCounts := map[string]int{}
	for _, server := range g.Judgement.ServersLackingObservers {
		e := g.Evidence[server]
		agents := 0
		for _, o := range e.AssignedObservers {
			if o.IsAgent() {
				agents++
			}
		}
		agentCounts[server] = agents
		coverage.FallbacksReplaceAllMissing = coverage.FallbacksReplaceAllMissing && len(e.AssignedObservers) >= coverage.WantedObservers
		sources := len(e.AssignedObservers)
		if spec.Probe.Heartbeats() || hasKernelReport(e.Kernel) { // the server's record in etcd, or its severer, is one more source
			sources++
		}
		switch {
		case sources < minEvidenceSources:
			coverage.ServersLackingEvidence = append(coverage.ServersLackingEvidence, server)
		case agents >= possible && (agents >= coverage.WantedObservers-1 || coverage.NodeCount <= minEvidenceSources):
			coverage.LimitedByClusterSize = true
		default:
			coverage.ServersWithTooFewAgents = append(coverage.ServersWithTooFewAgents, server)
		}
	}
	for _, servers := range [][]string{coverage.ServersWithTooFewAgents, coverage.ServersLackingEvidence} {
		if len(servers) > 0 {
			coverage.AgentsOnExampleServer = agentCounts[servers[0]]
		}
	}
	return coverage
}

// hasKernelReport reports whether the severer is online and can read the server's sockets.
func hasKernelReport(k verdict.KernelObservation) bool {
	return k.ObserverOnline && k.Result != "" && k.Result != string(wire.ProbeSocketsUnreadable)
}
