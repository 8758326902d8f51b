package outage

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
)

// residents are the pods that a node had during its outage. Clients wait for a deleted pod as for any other.
type residents struct {
	// roster is the one for which the other fields are up to date.
	roster *cluster.Inventory `snapshot:"roster"`
	// presence is the last Presence that selected the node. None selects a deleted Node.
	presence *v1alpha1.Presence      `snapshot:"presence"`
	pods     map[types.UID]*resident `snapshot:"pods"`
	// reused are the addresses of these pods that a pod on another node has now.
	reused map[string]bool `snapshot:"reused"`
}

// resident is one pod of a failed node.
type resident struct {
	pod  *corev1.Pod `snapshot:"pod"`
	gone bool        `snapshot:"gone"`
	// presence is the last Presence of servers that selected the pod, or nil.
	presence *v1alpha1.Presence `snapshot:"presence"`
	// optedOut tells that one of its Services had the label that opts out, when the pod last existed.
	optedOut bool `snapshot:"optedOut"`
}

// Observe notes the pods of failed nodes. A standby calls it too, so that it knows deleted pods when it takes over.
// It goes through all pods of the cluster, but only during an outage and after pods have changed.
func (k *Reconciler) Observe(s State) {
	r := s.Result
	maps.DeleteFunc(k.residents, func(node string, _ *residents) bool { return r.Outages[node].Cause == "" })
	stale := false
	for node := range r.Outages {
		if k.residents == nil {
			k.residents = map[string]*residents{}
		}
		if k.residents[node] == nil {
			k.residents[node] = &residents{pods: map[types.UID]*resident{}}
		}
		stale = stale || k.residents[node].roster != r.Inventory
	}
	if !stale {
		return
	}
	for node, all := range k.residents {
		if _, exists := r.Inventory.Nodes[node]; exists || all.presence == nil {
			all.presence = presenceOf(s, node)
		}
		all.roster, all.reused = r.Inventory, map[string]bool{}
		for _, one := range all.pods {
			one.gone = true
		}
	}
	for pod := range s.Objects.Pods {
		if all := k.residents[pod.Spec.NodeName]; all != nil && !cluster.IsPodFinished(pod) && pod.Status.PodIP != "" {
			all.pods[pod.UID] = &resident{pod: pod, presence: serversPresence(s, pod)}
		}
	}
	k.findReused(s)
}

// findReused notes the addresses of residents that pods on other nodes have.
func (k *Reconciler) findReused(s State) {
	nodes := map[string][]string{} // by address
	for node, all := range k.residents {
		for _, one := range all.pods {
			for _, ip := range one.pod.Status.PodIPs {
				nodes[ip.IP] = append(nodes[ip.IP], node)
			}
		}
	}
	for pod := range s.Objects.Pods {
		for _, ip := range pod.Status.PodIPs {
			for _, node := range nodes[ip.IP] {
				if node != pod.Spec.NodeName && !cluster.IsPodFinished(pod) {
					k.residents[node].reused[ip.IP] = true
				}
			}
		}
	}
}

// serversPresence returns the Presence of this installation that selects a pod, or nil.
func serversPresence(s State, pod *corev1.Pod) *v1alpha1.Presence {
	if pop := s.Result.GroupOfServer(pod.Namespace + "/" + pod.Name); pop != nil {
		return pop.Presence
	}
	return nil
}
