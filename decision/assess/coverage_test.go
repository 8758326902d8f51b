package assess

import (
	"fmt"
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// One pod runs on each node.
func TestCoverageListsPodsWithTooFewObservers(t *testing.T) {
	for _, c := range []struct {
		name                  string
		nodes, agents, wanted int
		wantLimited           bool
		wantUnderobserved     []string
	}{
		{"two nodes", 2, 2, 3, true, nil},
		{"three nodes are enough", 3, 3, 3, true, nil},
		{"three nodes, one of them without an agent", 3, 2, 3, true, []string{"im/server-0", "im/server-1"}},
		{"four nodes", 4, 4, 3, false, nil},
		{"four nodes, one of them without an agent", 4, 3, 3, false, []string{"im/server-0", "im/server-1", "im/server-2"}},
		{"four nodes, and four observers per server set", 4, 4, 4, true, nil},
		{"four nodes, and nine observers per server set", 4, 4, 9, false, []string{"im/server-0", "im/server-1", "im/server-2", "im/server-3"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := &Result{Inventory: &cluster.Inventory{Nodes: map[string]cluster.Node{}}}
			var candidates []verdict.ObserverCandidate
			for i := range c.nodes {
				node := fmt.Sprintf("node-%d", i)
				r.Inventory.Nodes[node] = cluster.Node{}
				if i < c.agents {
					candidates = append(candidates, verdict.ObserverCandidate{Name: node})
				}
			}
			p := &MemberGroup{
				Presence:   &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Overload: v1alpha1.OverloadSpec{Observers: int32(c.wanted)}}}},
				MemberKind: v1alpha1.SubjectServers,
				Evidence:   map[string]verdict.PodEvidence{},
			}
			for i := range c.nodes {
				name, node := fmt.Sprintf("im/server-%d", i), fmt.Sprintf("node-%d", i)
				assigned := verdict.AssignObservers(name, node, candidates, c.wanted)
				p.Evidence[name] = verdict.PodEvidence{Name: name, AssignedObservers: assigned}
				if len(assigned) < c.wanted {
					p.Judgement.PodsLackingObservers = append(p.Judgement.PodsLackingObservers, name)
				}
			}
			if w := p.ObserverCoverage(r); w.LimitedByClusterSize != c.wantLimited || !slices.Equal(w.PodsWithTooFewAgents, c.wantUnderobserved) {
				t.Errorf("got %+v, want small %t and short %v", w, c.wantLimited, c.wantUnderobserved)
			}
		})
	}
}

// In a small cluster, few agents can observe a pod. The pod of this test runs on node-0.
func TestFailoverOfServiceNeedsTwoSources(t *testing.T) {
	const pod = "shop/web-0"
	severer := verdict.KernelObservation{ObserverOnline: true, Result: "ok", Connections: 3}
	for _, c := range []struct {
		name            string
		nodes           int
		agents          []string
		kernel          verdict.KernelObservation
		wantLimited     bool
		wantUndecidable bool
	}{
		{"one node", 1, []string{"node-0"}, verdict.KernelObservation{}, false, true},
		{"one node, with the severer", 1, []string{"node-0"}, severer, true, false},
		{"one node, whose severer can't see the pod", 1, []string{"node-0"}, verdict.KernelObservation{ObserverOnline: true, Result: "blind"}, false, true},
		{"two nodes", 2, []string{"node-0", "node-1"}, verdict.KernelObservation{}, true, false},
		{"two nodes, the other without an agent", 2, []string{"node-0"}, verdict.KernelObservation{}, false, true},
		{"two nodes, the server's own without an agent", 2, []string{"node-1"}, verdict.KernelObservation{}, false, true},
		{"two nodes, the other without an agent, with the severer", 2, []string{"node-0"}, severer, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := &Result{Inventory: &cluster.Inventory{Nodes: map[string]cluster.Node{}}}
			for i := range c.nodes {
				r.Inventory.Nodes[fmt.Sprintf("node-%d", i)] = cluster.Node{}
			}
			e := verdict.PodEvidence{Name: pod, Kernel: c.kernel, IsServicePod: true}
			for _, a := range c.agents {
				e.AssignedObservers = append(e.AssignedObservers, verdict.Observer{Name: a})
			}
			p := &MemberGroup{
				MemberKind: v1alpha1.SubjectServers, Presence: &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
					Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, Overload: v1alpha1.OverloadSpec{Observers: 3},
				}}},
				Evidence: map[string]verdict.PodEvidence{pod: e},
			}
			p.Judgement.PodsLackingObservers = []string{pod}
			if w := p.ObserverCoverage(r); w.LimitedByClusterSize != c.wantLimited || len(w.PodsLackingEvidence) == 1 != c.wantUndecidable || len(w.PodsWithTooFewAgents) == 1 == (c.wantLimited || c.wantUndecidable) {
				t.Errorf("got %+v, want small %t and blocked %t", w, c.wantLimited, c.wantUndecidable)
			}
		})
	}
}
