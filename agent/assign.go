package agent

import (
	"context"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/agent/gossip"
	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// observersPerNode is the number of agents that ping each node.
const observersPerNode = 3

// observerAssignment lists the pods and nodes that one agent observes, and the peers and servers that it
// talks to.
type observerAssignment struct {
	*nodeAssignment
	podsToProbe      []Target
	reportEndpoints  []report.ServerEndpoint
	scrapeTurnsByPod map[string]metricsScrapeTurn
}

// nodeAssignment is the part of an observerAssignment that doesn't depend on pods. It is immutable.
type nodeAssignment struct {
	nodesToPing []watchedPeer
	gossipPeers []gossip.Peer
	pool        *verdict.ObserverPool

	// The fields above were computed from nodes, agents and isRemembered. isRemembered has an entry for each node that
	// is missing from agents. The entry is true if gossip still remembered an agent on that node.
	nodes        []Node
	agents       []Peer
	isRemembered map[string]bool
}

// assigner computes the assignments of one agent.
type assigner struct {
	localNode, namespace string
	// isKnownToGossip reports whether gossip still remembers a node's agent.
	isKnownToGossip func(node string) bool
	// lastNodes is reused while its inputs stay the same, because computing it takes 200 ms with 5,000 nodes.
	lastNodes *nodeAssignment
}

// compute returns the pods and nodes that the agent observes.
func (r *assigner) compute(c Cluster) observerAssignment {
	if nodes, agents := c.Nodes(), c.Agents(); !r.canReuseNodes(nodes, agents) {
		r.lastNodes = r.assignNodes(nodes, agents)
	}
	a := observerAssignment{nodeAssignment: r.lastNodes, scrapeTurnsByPod: map[string]metricsScrapeTurn{}}
	for _, s := range c.Targets() {
		isOwnInstallation := strings.HasPrefix(s.Presence, r.namespace+"/")
		if isOwnInstallation && s.ProbeSpec == "" {
			a.reportEndpoints = append(a.reportEndpoints, report.ServerEndpoint{Server: s.Pod, Address: s.Address, IsOnLocalNode: s.Node == r.localNode})
		}
		turn := r.turnFor(&s, a.pool)
		if turn.observerIndex < 0 {
			continue
		}
		s.OutsideRollcallNamespace = !isOwnInstallation
		a.podsToProbe = append(a.podsToProbe, s)
		if s.MetricsAddress != "" || s.RareInterval > 0 {
			a.scrapeTurnsByPod[s.Pod] = turn
		}
	}
	return a
}

// turnFor returns the agent's position among the observers of a pod. The index is negative if the agent doesn't
// observe the pod.
func (r *assigner) turnFor(s *Target, pool *verdict.ObserverPool) metricsScrapeTurn {
	if s.assignedTurn.observerCount > 0 {
		return s.assignedTurn
	}
	assign := pool.Assign
	if s.ProbeSpec != "" {
		assign = pool.AssignWithLocalFallback
	}
	observers := assign(s.Pod, s.Node, s.ObserverCount)
	return metricsScrapeTurn{r.ownIndex(observers), len(observers)}
}

func (r *assigner) ownIndex(observers []verdict.Observer) int {
	return slices.IndexFunc(observers, func(o verdict.Observer) bool { return o.Name == r.localNode })
}

func (r *assigner) canReuseNodes(nodes []Node, agents []Peer) bool {
	if r.lastNodes == nil || !slices.Equal(r.lastNodes.nodes, nodes) || !slices.Equal(r.lastNodes.agents, agents) {
		return false
	}
	for node, isRemembered := range r.lastNodes.isRemembered {
		if r.isKnownToGossip(node) != isRemembered {
			return false
		}
	}
	return true
}

// assignNodes returns the nodes that the agent observes. Nodes that have lost their agent recently are included,
// so that an agent's restart doesn't change the assignments. The controller computes the same assignments from
// the agents' sessions, and remembers a missing agent for as long as gossip does.
func (r *assigner) assignNodes(nodes []Node, agents []Peer) *nodeAssignment {
	a := &nodeAssignment{nodes: nodes, agents: agents, isRemembered: map[string]bool{}}
	agentByNode := map[string]Peer{}
	for _, p := range agents {
		if _, other := agentByNode[p.Node]; !other || !p.Ending {
			agentByNode[p.Node] = p
		}
		a.gossipPeers = append(a.gossipPeers, gossip.Peer{Node: p.Node, Address: p.GossipAddress})
	}
	var agentNodes []Node
	var candidates []verdict.ObserverCandidate
	for _, n := range nodes {
		if _, listed := agentByNode[n.Name]; !listed {
			a.isRemembered[n.Name] = r.isKnownToGossip(n.Name)
			if !a.isRemembered[n.Name] {
				continue
			}
		}
		agentNodes = append(agentNodes, n)
		candidates = append(candidates, verdict.ObserverCandidate{Name: n.Name, Zone: n.Zone})
	}
	a.pool = verdict.NewObserverPool(candidates)
	for _, n := range agentNodes {
		if n.Name != r.localNode && r.ownIndex(a.pool.Assign(n.Name, n.Name, observersPerNode)) >= 0 {
			p := agentByNode[n.Name]
			a.nodesToPing = append(a.nodesToPing, watchedPeer{Node: n.Name, Agent: p.GossipAddress, Ending: p.Ending, Address: n.Address})
		}
	}
	return a
}

// applyAssignments starts the probes and pings that are assigned to this agent, and updates them when the
// cluster changes. A starved agent probes no pod, and so withdraws its observations.
func (a *Agent) applyAssignments(ctx context.Context) error {
	defer a.probers.Close()
	namespace, _, err := wire.ParseUserName(a.cfg.Presence)
	if err != nil {
		return err
	}
	r := assigner{localNode: a.cfg.Node, namespace: namespace, isKnownToGossip: func(node string) bool {
		_, ok := a.gossip.Member(node)
		return ok
	}}
	for {
		lastNodes := r.lastNodes
		current := r.compute(a.cfg.Cluster)
		a.reportEndpoints.Store(&current.reportEndpoints)
		a.scrapeTurnsByPod.Store(&current.scrapeTurnsByPod)
		if current.nodeAssignment != lastNodes {
			a.gossip.SetPeers(current.gossipPeers)
			a.nodeObserver.SetTargets(current.nodesToPing)
		}
		if a.isStarved.Load() {
			current.podsToProbe = nil
		}
		targets := make([]prober.Target, len(current.podsToProbe))
		for i, s := range current.podsToProbe {
			targets[i] = s.Target
		}
		a.probers.SetTargets(ctx, targets)
		select {
		case <-ctx.Done():
			return nil
		case <-a.cfg.Cluster.Changed():
		case <-a.starvationChanged:
		}
	}
}
