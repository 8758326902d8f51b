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

// reporters is the number of agents that ping each node.
const reporters = 3

// assignment is what one agent observes.
type assignment struct {
	servers []Target
	nodes   []peers.Target
	places  []report.ServerEndpoint
	peers   []gossip.Peer
	turns   map[string]turn // when this agent reads the metrics of a server
}

// assign returns what the agent on node me observes. Nodes count if they have an agent, or had one
// recently, so that the restart of an agent doesn't change assignments. known reports whether
// gossip remembers a node's agent. Instead of gossip, the controller uses the agents' sessions,
// which it remembers for the same time.
func assign(me, namespace string, c Cluster, known func(node string) bool) assignment {
	a := assignment{turns: map[string]turn{}}
	agents := map[string]Peer{}
	for _, p := range c.Agents() {
		if _, other := agents[p.Node]; !other || !p.Ending {
			agents[p.Node] = p
		}
		a.peers = append(a.peers, gossip.Peer{Node: p.Node, Address: p.GossipAddress})
	}
	var manned []Node
	var candidates []verdict.ObserverCandidate
	for _, n := range c.Nodes() {
		if _, listed := agents[n.Name]; listed || known(n.Name) {
			manned = append(manned, n)
			candidates = append(candidates, verdict.ObserverCandidate{Observer: verdict.Observer{Name: n.Name, Zone: n.Zone}})
		}
	}
	electorate := verdict.NewObserverPool(candidates)
	place := func(assigned []verdict.Observer) int {
		return slices.IndexFunc(assigned, func(o verdict.Observer) bool { return o.Name == me })
	}
	for _, n := range manned {
		if n.Name != me && place(electorate.Assign(n.Name, n.Name, reporters)) >= 0 {
			a.nodes = append(a.nodes, peers.Target{
				Node: n.Name, Agent: agents[n.Name].GossipAddress, Ending: agents[n.Name].Ending, Address: n.Address,
			})
		}
	}
	for _, s := range c.Servers() {
		ours := strings.HasPrefix(s.Presence, namespace+"/")
		if ours && s.ProbeSpec == "" {
			a.places = append(a.places, report.ServerEndpoint{Server: s.Server, Address: s.Address, IsOnLocalNode: s.Node == me})
		}
		assign := electorate.Assign
		if s.ProbeSpec != "" {
			assign = electorate.AssignService
		}
		observers := assign(s.Server, s.Node, s.ObserverCount)
		n := place(observers)
		if n < 0 {
			continue
		}
		s.InForeignNamespace = !ours
		a.servers = append(a.servers, s)
		if s.MetricsAddress != "" {
			a.turns[s.Server] = turn{n, len(observers)}
		}
	}
	return a
}

// follow carries out the assignment, and updates it when the cluster changes.
func (a *Agent) follow(ctx context.Context) error {
	defer a.probers.Close()
	namespace, _, err := wire.ParseUserName(a.cfg.Presence)
	if err != nil {
		return err
	}
	for {
		now := assign(a.cfg.Node, namespace, a.cfg.Cluster, func(node string) bool {
			_, ok := a.gossip.Member(node)
			return ok
		})
		a.places.Store(&now.places)
		a.turns.Store(&now.turns)
		a.gossip.SetPeers(now.peers)
		a.suspicion.SetTargets(now.nodes)
		targets := make([]prober.Target, len(now.servers))
		for i, s := range now.servers {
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
