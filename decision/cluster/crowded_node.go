package cluster

import (
	"iter"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

// MinNodesForFailover is the size of the smallest cluster in which Rollcall can handle the failure of a node. The
// agents on two other nodes must agree that a node has failed.
const MinNodesForFailover = 3

// CrowdedNode is a node that runs so many of Rollcall's own pods that its failure would stop Rollcall. The zero
// value means that there is none.
type CrowdedNode struct {
	Node string
	// Component is the value of pods.ComponentLabel on these pods. The component has TotalPods pods, and PodCount
	// of them run on the node.
	Component string
	PodCount  int
	TotalPods int
}

// spreadComponents are the components whose replicas must be on different nodes. In the small profile, etcd and the
// controller have no pods of their own: they run in the pods of the heartbeat servers.
var spreadComponents = []string{pods.ServerComponent, pods.EtcdComponent, pods.ControllerComponent}

// spreadComponentOf returns the component of a pod in the installation's namespace, if it is one of
// spreadComponents. Otherwise it returns "". p can be nil.
func spreadComponentOf(p *corev1.Pod) string {
	if p == nil || p.Labels[pods.NameLabel] != pods.RollcallName || !slices.Contains(spreadComponents, p.Labels[pods.ComponentLabel]) {
		return ""
	}
	return p.Labels[pods.ComponentLabel]
}

// FindCrowdedNode looks for a node with most of etcd's members, most heartbeat servers, or all controllers. It
// ignores a component with one replica, which can't be spread.
func FindCrowdedNode(ownPods iter.Seq[*corev1.Pod]) CrowdedNode {
	counts, totals := map[string]map[string]int{}, map[string]int{} // by component, and then by node
	for p := range ownPods {
		component := spreadComponentOf(p)
		if component == "" || p.DeletionTimestamp != nil || pods.IsFinished(p) {
			continue
		}
		totals[component]++
		if p.Spec.NodeName != "" {
			counts[component] = setEntry(counts[component], p.Spec.NodeName, counts[component][p.Spec.NodeName]+1)
		}
	}
	for _, component := range spreadComponents {
		total := totals[component]
		fatalLoss := total/2 + 1
		if component == pods.ControllerComponent {
			fatalLoss = total
		}
		for _, node := range slices.Sorted(maps.Keys(counts[component])) {
			if count := counts[component][node]; total > 1 && count >= fatalLoss {
				return CrowdedNode{Node: node, Component: component, PodCount: count, TotalPods: total}
			}
		}
	}
	return CrowdedNode{}
}
