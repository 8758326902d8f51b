package pods

import (
	"fmt"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/labels"
)

func TestShardsStayTheSameAcrossReleases(t *testing.T) {
	for node, want := range map[string]string{"node-1": "3", "ip-10-0-0-1.ec2.internal": "19", strings.Repeat("n", 253): "1"} {
		if got := NodeShardOf(node); got != want {
			t.Errorf("node %s is in shard %s, want %s", node, got, want)
		}
	}
}

func TestASevererMissesOnlyTheFailoversOfOtherShards(t *testing.T) {
	const nodes = 5000
	dead, receivers := labels.Set{NodeShardLabel: NodeShardOf("dead")}, 0
	for n := range nodes {
		node := fmt.Sprintf("ip-10-0-%d-%d.ec2.internal", n/250, n%250)
		selector := NodeShardSelector(node)
		for _, set := range []labels.Set{nil, {NodeShardLabel: NodeShardOf(node)}, {NodeShardLabel: "unknown"}} {
			if !selector.Matches(set) {
				t.Fatalf("the severer of %s misses a Failover with the labels %v", node, set)
			}
		}
		if selector.Matches(dead) {
			receivers++
		}
	}
	if limit := 2 * nodes / NodeShardCount; receivers > limit {
		t.Errorf("%d severers get the Failover of one shard, want at most %d", receivers, limit)
	}
}
