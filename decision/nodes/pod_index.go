package nodes

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// failedPodIndex answers questions about the pods of all failed nodes without a scan, because a failed zone has tens of
// thousands. Its pods only grow, so the OutageReconciler drops it when an outage ends.
type failedPodIndex struct {
	// nodesByKey has the nodes that have had a pod with this name or IP address.
	nodesByKey       map[string][]*failedNodePods
	nodesByNamespace map[string]map[*failedNodePods]bool
	// withReusedIPs has exactly the nodes whose reusedIPs aren't empty.
	withReusedIPs map[*failedNodePods]bool
}

// indexedPods returns the index, and builds it on first use.
func (rec *OutageReconciler) indexedPods() *failedPodIndex {
	if rec.index == nil {
		rec.index = &failedPodIndex{
			nodesByKey: map[string][]*failedNodePods{}, nodesByNamespace: map[string]map[*failedNodePods]bool{}, withReusedIPs: map[*failedNodePods]bool{},
		}
		for _, all := range rec.podsByNode {
			rec.index.noteReusedIPs(all)
			for _, entry := range all.pods {
				rec.index.add(all, entry.pod)
			}
		}
	}
	return rec.index
}

func (idx *failedPodIndex) add(node *failedNodePods, pod *corev1.Pod) {
	if idx.nodesByNamespace[pod.Namespace] == nil {
		idx.nodesByNamespace[pod.Namespace] = map[*failedNodePods]bool{}
	}
	idx.nodesByNamespace[pod.Namespace][node] = true
	for _, key := range indexKeys(pod) {
		if nodes := idx.nodesByKey[key]; !slices.Contains(nodes, node) {
			idx.nodesByKey[key] = append(nodes, node)
		}
	}
}

func (idx *failedPodIndex) noteReusedIPs(node *failedNodePods) {
	if len(node.reusedIPs) > 0 {
		idx.withReusedIPs[node] = true
	} else {
		delete(idx.withReusedIPs, node)
	}
}

func indexKeys(pod *corev1.Pod) []string {
	keys := append(make([]string, 0, 3), pod.Name)
	for _, ip := range pod.Status.PodIPs {
		keys = append(keys, ip.IP)
	}
	return keys
}
