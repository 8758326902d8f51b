package core_test

import (
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// lostNodes returns the nodes of the zone that has no heartbeat server.
func lostNodes(size fleetSize) (names []string) {
	for i := 2; i < size.nodes; i += 3 {
		names = append(names, fleetNode(i))
	}
	return names
}

// endHeartbeats ends the sessions of the nodes' agents and severers.
func (f *fleet) endHeartbeats(nodes []string) {
	for _, node := range nodes {
		f.connect(node, false)
		f.connect(wire.KernelObserverName(node), false)
	}
}

func (f *fleet) reportNodes(nodes []string, state wire.NodeState) {
	for _, node := range nodes {
		f.reportNode(node, state)
	}
}

// reportUnreachable lets all observers report that they can't reach the watched pods on the nodes.
func (f *fleet) reportUnreachable(nodes []string) {
	for _, name := range f.podNames() {
		if p := f.pods[name]; p.Labels["app"] != "other" && slices.Contains(nodes, p.Spec.NodeName) {
			f.reportPod(p, 3, wire.Observation{Result: wire.ProbeUnreachable})
		}
	}
}

func TestLateReportsOfZoneFailureMoveNobody(t *testing.T) {
	size := fleetSize{nodes: 30, apps: []int{10, 10}}
	lost := lostNodes(size)
	first, others := lost[:1], lost[1:]
	hang := func(f *fleet) { f.reportPod(f.pods["app1-1"], 3, wire.Observation{Result: wire.ProbeHung}) }
	for _, tt := range []struct {
		name string
		// early arrives together with the proof that the first node and its pod are dead, and late 3 s after it.
		early, late func(*fleet)
		wantMoved   []string
	}{
		{name: "a node that fails alone loses its clients at once", wantMoved: []string{"app0-1"}},
		{
			name:  "the ends of the other nodes' sessions are late",
			early: func(f *fleet) { f.reportNodes(others, wire.NodeDead) },
			late:  func(f *fleet) { f.endHeartbeats(others); f.reportUnreachable(others) },
		},
		{
			name:      "a hung pod on a working node doesn't wait",
			early:     func(f *fleet) { f.reportNodes(others, wire.NodeDead); hang(f) },
			late:      func(f *fleet) { f.endHeartbeats(others); f.reportUnreachable(others) },
			wantMoved: []string{"app1-1"},
		},
		{
			name:      "the pod loses its clients once the other nodes answer again",
			early:     func(f *fleet) { f.reportNodes(others, wire.NodeDead) },
			late:      func(f *fleet) { f.reportNodes(others, wire.NodeAlive) },
			wantMoved: []string{"app0-1"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFleet(size, nil)
			f.settle()
			f.endHeartbeats(first)
			f.reportNodes(first, wire.NodeDead)
			f.reportUnreachable(first)
			if tt.early != nil {
				tt.early(f)
			}
			f.decide()
			if tt.late != nil {
				f.now = f.now.Add(3 * time.Second)
				f.decide()
				tt.late(f)
				f.decide()
			}
			var moved []string
			for _, fo := range f.API.Failovers {
				if !fo.OfNode() {
					moved = append(moved, fo.Spec.Server)
				}
			}
			if !slices.Equal(moved, tt.wantMoved) {
				t.Errorf("moved the clients of %v, want %v", moved, tt.wantMoved)
			}
		})
	}
}
