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
	// UndecidableServers have fewer than two sources of evidence, so Rollcall can't act on them.
	UndecidableServers []string
	// UnderobservedServers have enough evidence, but more agents should observe them.
	UnderobservedServers []string
	// ExampleAgentCount is how many agents observe the first of UndecidableServers, or else the first of
	// UnderobservedServers.
	ExampleAgentCount int
	// LimitedByClusterSize is true if some servers have fewer agents than wanted only because the cluster has no
	// more nodes. Rollcall can act on them.
	LimitedByClusterSize bool
	// FilledByFallback is true if heartbeat servers and the controller observe in place of missing agents.
	FilledByFallback bool
}

// ObserverCoverage counts the agents that observe the servers of a Presence.
func (g *MemberGroup) ObserverCoverage(r *Result) ObserverCoverage {
	if g.Subject != v1alpha1.SubjectServers {
		return ObserverCoverage{}
	}
	spec := g.Presence.Spec.Servers
	coverage := ObserverCoverage{WantedObservers: int(spec.Overload.Observers), NodeCount: len(r.Inventory.Nodes), FilledByFallback: true}
	possible := coverage.NodeCount - 1
	if !spec.Probe.Heartbeats() { // with fewer than two other agents, the agent on the server's own node observes it, too
		possible = max(possible, min(coverage.NodeCount, minEvidenceSources))
	}
	agentCounts := map[string]int{}
	for _, server := range g.Judgement.UnderObserved {
		e := g.Evidence[server]
		agents := 0
		for _, o := range e.AssignedObservers {
			if o.IsAgent() {
				agents++
			}
		}
		agentCounts[server] = agents
		coverage.FilledByFallback = coverage.FilledByFallback && len(e.AssignedObservers) >= coverage.WantedObservers
		sources := len(e.AssignedObservers)
		if spec.Probe.Heartbeats() || hasKernelReport(e.Kernel) { // the server's record in etcd, or its severer, is one more source
			sources++
		}
		switch {
		case sources < minEvidenceSources:
			coverage.UndecidableServers = append(coverage.UndecidableServers, server)
		case agents >= possible && (agents >= coverage.WantedObservers-1 || coverage.NodeCount <= minEvidenceSources):
			coverage.LimitedByClusterSize = true
		default:
			coverage.UnderobservedServers = append(coverage.UnderobservedServers, server)
		}
	}
	for _, servers := range [][]string{coverage.UnderobservedServers, coverage.UndecidableServers} {
		if len(servers) > 0 {
			coverage.ExampleAgentCount = agentCounts[servers[0]]
		}
	}
	return coverage
}

// hasKernelReport reports whether the severer is online and can read the server's sockets.
func hasKernelReport(k verdict.KernelObservation) bool {
	return k.Online && k.Result != "" && k.Result != string(wire.ProbeSocketsUnreadable)
}
