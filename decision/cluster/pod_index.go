package cluster

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// podIndex finds all pods, watched or not, by node and by IP address.
type podIndex struct {
	byNode, byIP podsByKey
}

type podsByKey map[string][]*corev1.Pod

func (m podsByKey) add(key string, pod *corev1.Pod) {
	if key != "" {
		m[key] = append(m[key], pod)
	}
}

func (m podsByKey) remove(key string, pod *corev1.Pod) {
	m[key] = slices.DeleteFunc(m[key], func(p *corev1.Pod) bool { return p == pod })
	if len(m[key]) == 0 {
		delete(m, key)
	}
}

// replace replaces one version of a pod with the next. Either can be nil, and so can the index.
func (idx *podIndex) replace(old, updated *corev1.Pod) {
	if idx == nil {
		return
	}
	if old != nil {
		idx.byNode.remove(old.Spec.NodeName, old)
		for _, ip := range old.Status.PodIPs {
			idx.byIP.remove(ip.IP, old)
		}
	}
	if updated != nil {
		idx.byNode.add(updated.Spec.NodeName, updated)
		for _, ip := range updated.Status.PodIPs {
			idx.byIP.add(ip.IP, updated)
		}
	}
}

// indexedPods returns the index. It builds the index on first use.
func (o *ObjectCache) indexedPods() *podIndex {
	if o.podIndex == nil {
		o.podIndex = &podIndex{byNode: podsByKey{}, byIP: podsByKey{}}
		for pod := range o.Pods {
			o.podIndex.replace(nil, pod)
		}
	}
	return o.podIndex
}

// PodsOnNode returns the pods of a node, in no order. The result is valid until a pod changes.
func (o *ObjectCache) PodsOnNode(node string) []*corev1.Pod { return o.indexedPods().byNode[node] }

// PodsWithIP returns the pods that have an address in status.podIPs, in no order. They include finished pods.
// The result is valid until a pod changes.
func (o *ObjectCache) PodsWithIP(ip string) []*corev1.Pod { return o.indexedPods().byIP[ip] }
