package agent

import (
	"fmt"
	"testing"

	"github.com/rollcall-dev/rollcall/agent/gossip"
)

// fakeCluster has the state that a test sets.
type fakeCluster struct {
	clusterSnapshot
	changed chan struct{}
}

func (f *fakeCluster) Nodes() []Node            { return f.nodes }
func (f *fakeCluster) Agents() []Peer           { return f.agents }
func (f *fakeCluster) Targets() []Target        { return f.targets }
func (f *fakeCluster) Changed() <-chan struct{} { return f.changed }

// computeAssignment returns the first assignment of an agent.
func computeAssignment(localNode, namespace string, c Cluster, isKnownToGossip func(node string) bool) observerAssignment {
	return (&assigner{localNode: localNode, namespace: namespace, isKnownToGossip: isKnownToGossip}).compute(c)
}

func TestNodesAreAssignedAgainOnlyIfTheirInputsChange(t *testing.T) {
	c, isRemembered := &fakeCluster{}, true
	c.nodes, c.agents = []Node{{Name: "n0"}, {Name: "n1"}}, []Peer{{Node: "n0"}}
	r := assigner{localNode: "n0", namespace: "rc", isKnownToGossip: func(string) bool { return isRemembered }}
	for _, tt := range []struct {
		name       string
		change     func()
		wantReused bool
		wantPings  int
	}{
		{"a new server", func() { c.targets = []Target{{Presence: "shop/web"}} }, true, 1},
		{"gossip forgets an agent", func() { isRemembered = false }, false, 0},
		{"a new agent", func() { c.agents = []Peer{{Node: "n0"}, {Node: "n1"}} }, false, 1},
		{"a deleted node", func() { c.nodes = c.nodes[:1] }, false, 0},
	} {
		before := r.compute(c).nodeAssignment
		tt.change()
		if after := r.compute(c).nodeAssignment; (after == before) != tt.wantReused || len(after.nodesToPing) != tt.wantPings {
			t.Errorf("%s: reused: %v, pings %v, want %v and %d", tt.name, after == before, after.nodesToPing, tt.wantReused, tt.wantPings)
		}
	}
}

func TestAssign(t *testing.T) {
	c := &fakeCluster{}
	for i := range 9 {
		n := fmt.Sprintf("n%d", i)
		c.nodes = append(c.nodes, Node{Name: n, Zone: fmt.Sprintf("z%d", i%3), Address: "10.0.0." + fmt.Sprint(i)})
		if i < 8 { // n8 has no agent
			c.agents = append(c.agents, Peer{Node: n, GossipAddress: fmt.Sprintf("10.1.0.%d:7946", i)})
		}
	}
	for i := range 4 {
		c.targets = append(c.targets, Target{
			Pod: fmt.Sprintf("rc/s-%d", i), Address: fmt.Sprintf("10.2.0.%d:1883", i), ObserverCount: 3,
			Node: fmt.Sprintf("n%d", i), Presence: "rc/servers",
		})
	}
	c.targets = append(c.targets,
		Target{Pod: "im/chat-0", Address: "10.2.1.0:9000", ObserverCount: 2, Node: "n0", Presence: "im/chat"},
		Target{Pod: "rc/web-0", Address: "10.2.1.1:8080", ObserverCount: 1, ProbeSpec: "{}", Node: "n1", Presence: "rc/web"})

	observers, reporting := map[string][]string{}, map[string][]string{}
	zones := map[string]map[string]bool{}
	for i, n := range c.nodes {
		a := computeAssignment(n.Name, "rc", c, func(string) bool { return false })
		for _, s := range a.podsToProbe {
			if s.Node == n.Name {
				t.Errorf("the agent of %s probes %s on its own node", n.Name, s.Pod)
			}
			if s.OutsideRollcallNamespace != (s.Presence == "im/chat") {
				t.Errorf("%s: got Foreign %v, want %v", s.Pod, s.OutsideRollcallNamespace, !s.OutsideRollcallNamespace)
			}
			observers[s.Pod] = append(observers[s.Pod], n.Name)
		}
		for _, s := range a.nodesToPing {
			if s.Node == n.Name || s.Node == "n8" || s.Agent == "" || s.Address == "" {
				t.Errorf("%s reports on %+v, want other nodes with an agent and an address", n.Name, s)
			}
			reporting[s.Node] = append(reporting[s.Node], n.Name)
			if zones[s.Node] == nil {
				zones[s.Node] = map[string]bool{}
			}
			zones[s.Node][n.Zone] = true
		}
		if len(a.gossipPeers) != 8 {
			t.Errorf("%s has %d peers, want 8", n.Name, len(a.gossipPeers))
		}
		if i == 8 && len(a.podsToProbe)+len(a.nodesToPing) > 0 {
			t.Errorf("a node without an agent got the servers %v and the nodes %v to observe", a.podsToProbe, a.nodesToPing)
		}
		if len(a.reportEndpoints) != 4 {
			t.Errorf("%s can report to %d servers, want the installation's 4", n.Name, len(a.reportEndpoints))
		}
		for _, p := range a.reportEndpoints {
			if p.IsOnLocalNode != (p.Server == fmt.Sprintf("rc/s-%d", i)) {
				t.Errorf("%s: got %+v, want Own only for the server on this node", n.Name, p)
			}
		}
	}
	for _, s := range c.targets {
		if got := len(observers[s.Pod]); got != s.ObserverCount {
			t.Errorf("%s has the observers %v, want %d", s.Pod, observers[s.Pod], s.ObserverCount)
		}
	}
	for _, n := range c.nodes[:8] {
		if len(reporting[n.Name]) != observersPerNode || len(zones[n.Name]) != 3 {
			t.Errorf("%s is reported on by %v, want reporters in 3 zones", n.Name, reporting[n.Name])
		}
	}
}

func TestAssignmentsOutliveTheRestartOfAnAgent(t *testing.T) {
	c := &fakeCluster{}
	for i := range 5 {
		n := fmt.Sprintf("n%d", i)
		c.nodes = append(c.nodes, Node{Name: n})
		c.agents = append(c.agents, Peer{Node: n, GossipAddress: "10.1.0.1:7946"})
	}
	members := map[string]gossip.Member{"n4": {Node: "n4", State: gossip.Left}}
	known := func(node string) bool { _, ok := members[node]; return ok }
	all := func() (s string) {
		for _, n := range c.nodes[:4] {
			for _, x := range computeAssignment(n.Name, "rc", c, known).nodesToPing {
				s += n.Name + ">" + x.Node + " "
			}
		}
		return s
	}
	before := all()
	c.agents = c.agents[:4]
	if after := all(); after != before {
		t.Errorf("other assignments changed as well, from\n%s\nto\n%s", before, after)
	}
}

// If there is only one node, its agent probes pods on it, except heartbeat servers.
func TestAssignOnASingleNode(t *testing.T) {
	c := &fakeCluster{}
	c.nodes = []Node{{Name: "n0", Address: "10.0.0.1"}}
	c.agents = []Peer{{Node: "n0", GossipAddress: "10.1.0.1:7946"}}
	c.targets = []Target{
		{Pod: "rc/s-0", Address: "10.2.0.1:1883", ObserverCount: 3, Node: "n0", Presence: "rc/servers"},
		{Pod: "shop/web-0", Address: "10.2.0.2:80", ObserverCount: 3, ProbeSpec: "{}", Node: "n0", Presence: "shop/web"},
	}
	a := computeAssignment("n0", "rc", c, func(string) bool { return false })
	if len(a.podsToProbe) != 1 || a.podsToProbe[0].Pod != "shop/web-0" || len(a.nodesToPing) != 0 {
		t.Errorf("the only agent observes servers %+v and nodes %+v, want shop/web-0 and no node", a.podsToProbe, a.nodesToPing)
	}
}
