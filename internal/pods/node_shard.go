package pods

import (
	"hash/fnv"
	"strconv"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

// This file lets the API server send a Failover to a few severers instead of all. Nodes fall into shards by a
// hash of their names. A severer watches the Failovers of its own shard, and all without a shard.
//
// So the label is never needed, and never has to be removed. A controller that doesn't set it and a severer that
// doesn't select by it work with all others.

const (
	// NodeShardLabel is the label of a Failover that only the severers of one shard get.
	NodeShardLabel = "rollcall.dev/node-shard"
	// NodeShardCount is the number of shards.
	NodeShardCount = 64
)

// NodeShardOf returns the value of NodeShardLabel for a node. Controllers and severers of different releases must agree
// on it, so another hash or NodeShardCount needs another label.
func NodeShardOf(node string) string {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(node)) // a hash never fails
	return strconv.Itoa(int(hash.Sum32() % NodeShardCount))
}

// NodeShardSelector selects the Failovers for the severer of a node. A selector has no "or", so it excludes the other
// shards.
func NodeShardSelector(node string) labels.Selector {
	own, others := NodeShardOf(node), make([]string, 0, NodeShardCount)
	for n := range NodeShardCount {
		if shard := strconv.Itoa(n); shard != own {
			others = append(others, shard)
		}
	}
	requirement, _ := labels.NewRequirement(NodeShardLabel, selection.NotIn, others) // this can't fail: numbers are valid values
	return labels.NewSelector().Add(*requirement)
}
