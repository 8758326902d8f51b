package nodes

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
)

// failedNodePods holds all pods that have been on a failed node since its outage began. It keeps deleted pods
// too, because their clients may still be waiting on dead connections.
type failedNodePods struct {
	// inventory is the cluster.Inventory from which the other fields were computed. They are recomputed when the
	// inventory changes. NoteChange sets it to nil to force that, because the inventory doesn't reflect changes of
	// pods that no Presence selects.
	inventory *cluster.Inventory
	// presence is the last Presence that selected the node. It is kept so that the failover settings are
	// still known after the Node is deleted.
	presence *v1alpha1.Presence
	pods     map[types.UID]*failedPod
	// reusedIPs are the addresses of the failed node's pods that now belong to a pod on another node.
	reusedIPs map[string]bool
}

// failedPod is one pod of a failed node.
type failedPod struct {
	pod     *corev1.Pod
	deleted bool
	// presence is the last Presence of servers that selected the pod, or nil.
	presence *v1alpha1.Presence
	// serviceMode and serviceOptedOut are what the pod and its Services say: see choice. A deleted pod keeps its
	// opt-outs, because its Services may be gone too.
	serviceMode     v1alpha1.FailoverMode
	serviceOptedOut bool
}

// TrackPods records the pods of failed nodes. Standby controllers call it too, so that they know about
// deleted pods if they become the leader.
func (rec *OutageReconciler) TrackPods(in OutageInput) {
	r := in.Result
	for node := range rec.podsByNode {
		if r.OutagesByNode[node].Cause == "" {
			delete(rec.podsByNode, node)
			rec.index = nil
		}
	}
	services := labelledServices{}
	for node := range r.OutagesByNode {
		if rec.podsByNode == nil {
			rec.podsByNode = map[string]*failedNodePods{}
		}
		if rec.podsByNode[node] == nil {
			rec.podsByNode[node] = &failedNodePods{pods: map[types.UID]*failedPod{}}
		}
		all := rec.podsByNode[node]
		if !r.Inventory.DiffersOnlyInStatuses(all.inventory) {
			all.refresh(in, node, rec.indexedPods(), services)
		}
		all.inventory = r.Inventory // otherwise each node could keep another old inventory in memory
	}
}

// refresh reads the pods of the node and their opt-outs. It finds which of their addresses now belong to pods on other nodes.
func (all *failedNodePods) refresh(in OutageInput, node string, index *failedPodIndex, services labelledServices) {
	if _, exists := in.Result.Inventory.Nodes[node]; exists || all.presence == nil {
		all.presence = nodePresence(in, node)
	}
	all.reusedIPs = map[string]bool{}
	for _, entry := range all.pods {
		entry.deleted = true
	}
	for _, pod := range in.Objects.PodsOnNode(node) {
		if !cluster.IsPodFinished(pod) && pod.Status.PodIP != "" {
			if known := all.pods[pod.UID]; known == nil || known.pod != pod {
				index.add(all, pod)
			}
			all.pods[pod.UID] = &failedPod{pod: pod, presence: podPresence(in, pod)}
		}
	}
	isElsewhere := func(p *corev1.Pod) bool { return p.Spec.NodeName != node && !cluster.IsPodFinished(p) }
	for _, entry := range all.pods {
		entry.addChoice(services.choiceFor(in, entry.pod))
		for _, ip := range entry.pod.Status.PodIPs {
			if slices.ContainsFunc(in.Objects.PodsWithIP(ip.IP), isElsewhere) {
				all.reusedIPs[ip.IP] = true
			}
		}
	}
	index.noteReusedIPs(all)
}

// NoteChange reports whether a changed or deleted object may concern a failed node. If the object is a pod or a
// Service, it also marks the pod lists of those nodes as outdated.
func (rec *OutageReconciler) NoteChange(object metav1.Object) (concernsOutage bool) {
	switch o := object.(type) {
	case *corev1.Pod:
		return rec.notePod(o)
	case *corev1.Namespace:
		return rec.HasPodsIn(o.Name)
	case *corev1.Service:
		for all := range rec.indexedPods().nodesByNamespace[o.Namespace] {
			all.inventory = nil
		}
	}
	return rec.HasPodsIn(object.GetNamespace())
}

func (rec *OutageReconciler) notePod(pod *corev1.Pod) (concernsOutage bool) {
	if all := rec.podsByNode[pod.Spec.NodeName]; all != nil {
		all.inventory, concernsOutage = nil, true
	}
	for all := range rec.indexedPods().withReusedIPs { // any pod may just have given an address up
		all.inventory, concernsOutage = nil, true
	}
	for _, key := range indexKeys(pod) {
		for _, all := range rec.indexedPods().nodesByKey[key] {
			if all.sharesNameOrAddress(pod) {
				all.inventory, concernsOutage = nil, true
			}
		}
	}
	return concernsOutage
}

// sharesNameOrAddress reports whether a pod has the name or an address of one of the failed node's pods.
func (all *failedNodePods) sharesNameOrAddress(pod *corev1.Pod) bool {
	for _, entry := range all.pods {
		if entry.pod.Name == pod.Name && entry.pod.Namespace == pod.Namespace ||
			slices.ContainsFunc(pod.Status.PodIPs, func(ip corev1.PodIP) bool { return slices.Contains(entry.pod.Status.PodIPs, ip) }) {
			return true
		}
	}
	return false
}

// HasPodsIn reports whether a failed node has had a pod in a namespace.
func (rec *OutageReconciler) HasPodsIn(namespace string) bool {
	return len(rec.indexedPods().nodesByNamespace[namespace]) > 0
}

// podPresence returns the Presence of this installation that selects a pod, or nil.
func podPresence(in OutageInput, pod *corev1.Pod) *v1alpha1.Presence {
	if group := in.Result.GroupOfPod(pod.Namespace + "/" + pod.Name); group != nil {
		return group.Presence
	}
	return nil
}
