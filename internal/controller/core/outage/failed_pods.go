package outage

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
)

// failedNodePods holds all pods that have been on a failed node since its outage began. It keeps deleted pods
// too, because their clients may still be waiting on dead connections.
type failedNodePods struct {
	// inventory is the cluster.Inventory from which the other fields were computed. They are recomputed when
	// the inventory changes.
	inventory *cluster.Inventory `snapshot:"roster"`
	// presence is the last Presence that selected the node. It is kept so that the failover settings are
	// still known after the Node is deleted.
	presence *v1alpha1.Presence       `snapshot:"presence"`
	pods     map[types.UID]*failedPod `snapshot:"pods"`
	// reusedIPs are the addresses of the failed node's pods that now belong to a pod on another node.
	reusedIPs map[string]bool `snapshot:"reused"`
}

// failedPod is one pod of a failed node.
type failedPod struct {
	pod     *corev1.Pod `snapshot:"pod"`
	deleted bool        `snapshot:"gone"`
	// presence is the last Presence of servers that selected the pod, or nil.
	presence *v1alpha1.Presence `snapshot:"presence"`
	// serviceOptedOut is true if one of the pod's Services had the opt-out label when the pod last existed.
	serviceOptedOut bool `snapshot:"optedOut"`
}

// TrackPods records the pods of failed nodes. Standby controllers call it too, so that they know about
// deleted pods if they become the leader. It scans all pods of the cluster, but only during an outage and
// after pods have changed.
func (rec *Reconciler) TrackPods(in Input) {
	r := in.Result
	maps.DeleteFunc(rec.podsByNode, func(node string, _ *failedNodePods) bool { return r.OutagesByNode[node].Cause == "" })
	stale := false
	for node := range r.OutagesByNode {
		if rec.podsByNode == nil {
			rec.podsByNode = map[string]*failedNodePods{}
		}
		if rec.podsByNode[node] == nil {
			rec.podsByNode[node] = &failedNodePods{pods: map[types.UID]*failedPod{}}
		}
		stale = stale || rec.podsByNode[node].inventory != r.Inventory
	}
	if !stale {
		return
	}
	for node, all := range rec.podsByNode {
		if _, exists := r.Inventory.Nodes[node]; exists || all.presence == nil {
			all.presence = nodePresence(in, node)
		}
		all.inventory, all.reusedIPs = r.Inventory, map[string]bool{}
		for _, entry := range all.pods {
			entry.deleted = true
		}
	}
	for pod := range in.Objects.Pods {
		if all := rec.podsByNode[pod.Spec.NodeName]; all != nil && !cluster.IsPodFinished(pod) && pod.Status.PodIP != "" {
			all.pods[pod.UID] = &failedPod{pod: pod, presence: podPresence(in, pod)}
		}
	}
	rec.findReusedIPs(in)
}

// findReusedIPs records which addresses of the failed nodes' pods now belong to pods on other nodes.
func (rec *Reconciler) findReusedIPs(in Input) {
	nodes := map[string][]string{} // by address
	for node, all := range rec.podsByNode {
		for _, entry := range all.pods {
			for _, ip := range entry.pod.Status.PodIPs {
				nodes[ip.IP] = append(nodes[ip.IP], node)
			}
		}
	}
	for pod := range in.Objects.Pods {
		for _, ip := range pod.Status.PodIPs {
			for _, node := range nodes[ip.IP] {
				if node != pod.Spec.NodeName && !cluster.IsPodFinished(pod) {
					rec.podsByNode[node].reusedIPs[ip.IP] = true
				}
			}
		}
	}
}

// podPresence returns the Presence of this installation that selects a pod, or nil.
func podPresence(in Input, pod *corev1.Pod) *v1alpha1.Presence {
	if group := in.Result.GroupOfServer(pod.Namespace + "/" + pod.Name); group != nil {
		return group.Presence
	}
	return nil
}
