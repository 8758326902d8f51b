package core_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

func TestOnlyThePodsOfManyFailedNodesHaveFailoversWithAShard(t *testing.T) {
	for _, tt := range []struct {
		name     string
		nodes    int
		hasShard bool
	}{
		{"9 nodes fail", 27, false},
		{"10 nodes fail", 30, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			size := fleetSize{nodes: tt.nodes, unwatchedPods: 24, apps: []int{10, 10}}
			z := newZoneScript(newFleet(size, nil), size, 0)
			z.settle()
			for z.played < 28*time.Second {
				z.playUntil(z.played + time.Second/4)
				z.decide()
			}
			ofPods, ofNodes := 0, 0
			for _, fo := range z.API.Failovers {
				want := ""
				if fo.OfNode() {
					ofNodes++
				} else if fo.Namespace != fleetNamespace {
					if ofPods++; tt.hasShard {
						want = pods.NodeShardOf(z.pods[fo.Spec.Server].Spec.NodeName)
					}
				}
				if got := fo.Labels[pods.NodeShardLabel]; got != want {
					t.Errorf("the Failover of %s has the shard %q, want %q", fo.Spec.Server, got, want)
				}
			}
			if ofPods == 0 || ofNodes == 0 {
				t.Errorf("got %d Failovers of pods and %d of nodes, want some of each", ofPods, ofNodes)
			}
		})
	}
}
