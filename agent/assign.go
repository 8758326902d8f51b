package agent

import (
	"context"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/agent/gossip"
	"github.com/rollcall-dev/rollcall/agent/peers"
	"github.com/rollcall-dev/rollcall/internal/agent/report"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/probe/prober"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// observersPerNode is the number of agents that ping each node.
const observersPerNode = 3

// observerAssignment lists the servers and nodes that one agent observes, and the peers and servers that it
// talks to.
type observerAssignment struct {
	serversToProbe      []Target
	nodesToPing         []peers.Target
	reportEndpoints     []report.ServerEndpoint
	gossipPeers         []gossip.Peer
	scrapeTurnsByServer map[string]metricsScrapeTurn
}

// computeAssignment returns the servers and nodes that the agent on localNode observes. Nodes whose agent
// disappeared recently are included, so that an agent's restart doesn't change the assignments.
// isKnownToGossip reports whether gossip still remembers a node's agent. The controller computes the same
// assignments from the agents' sessions, and remembers a missing agent for as long as gossip does.
func computeAssignment(localNode, namespace string, c Cluster, isKnownToGossip func(node string) bool) observerAssignment {
	a := observerAssignment{scrapeTurnsByServer: map[string]metricsScrapeTurn{}}
	agents := map[string]Peer{}
	for _, p := range c.Agents() {
		if _, other := agents[p.Node]; !other || !p.Ending {
			agents[p.Node] = p
		}
		a.gossipPeers = append(a.gossipPeers, gossip.Peer{Node: p.Node, Address: p.GossipAddress})
	}
	var agentNodes []Node
	var candidates []verdict.ObserverCandidate
	for _, n := range c.Nodes() {
		if _, listed := agents[n.Name]; listed || isKnownToGossip(n.Name) {
			agentNodes = append(agentNodes, n)
			candidates = append(candidates, verdict.ObserverCandidate{Observer: verdict.Observer{Name: n.Name, Zone: n.Zone}})
		}
	}
	pool := verdict.NewObserverPool(candidates)
	ownIndex := func(assigned []verdict.Observer) int {
		return slices.IndexFunc(assigned, func(o verdict.Observer) bool { return o.Name == localNode })
	}
	for _, n := range agentNodes {
		if n.Name != localNode && ownIndex(pool.Assign(n.Name, n.Name, observersPerNode)) >= 0 {
			a.nodesToPing = append(a.nodesToPing, peers.Target{
				Node: n.Name, Agent: agents[n.Name].GossipAddress, Ending: agents[n.Name].Ending, Address: n.Address,
			})
		}
	}
	for _, s := range c.Servers() {
		isOwnInstallation := strings.HasPrefix(s.Presence, namespace+"/")
		if isOwnInstallation && s.Question == "" {
			a.reportEndpoints = append(a.reportEndpoints, report.ServerEndpoint{Server: s.Server, Address: s.Address, IsOnLocalNode: s.Node == localNode})
		}
		assign := pool.Assign
		if s.Question != "" {
			assign = pool.AssignWithLocalFallback
		}
		observers := assign(s.Server, s.Node, s.Observers)
		n := ownIndex(observers)
		if n < 0 {
			continue
		}
		s.Foreign = !isOwnInstallation
		a.serversToProbe = append(a.serversToProbe, s)
		if s.Metrics != "" {
			a.scrapeTurnsByServer[s.Server] = metricsScrapeTurn{n, len(observers)}
		}
	}
	return a
}

// applyAssignments starts the probes and pings that are assigned to this agent, and updates them when the
// cluster changes.
func (a *Agent) applyAssignments(ctx context.Context) error {
	defer a.probers.Close()
	namespace, _, err := wire.ParseUserName(a.cfg.Presence)
	if err != nil {
		return err
	}
	for {
		current := computeAssignment(a.cfg.Node, namespace, a.cfg.Cluster, func(node string) bool {
			_, ok := a.gossip.Member(node)
			return ok
		})
		a.reportEndpoints.Store(&current.reportEndpoints)
		a.scrapeTurnsByServer.Store(&current.scrapeTurnsByServer)
		a.gossip.SetPeers(current.gossipPeers)
		a.nodeObserver.SetTargets(current.nodesToPing)
		targets := make([]prober.Target, len(current.serversToProbe))
		for i, s := range current.serversToProbe {
			targets[i] = s.Target
		}
		a.probers.SetTargets(ctx, targets)
		select {
		case <-ctx.Done():
			return nil
		case <-a.cfg.Cluster.Changed():
		}
	}
}
