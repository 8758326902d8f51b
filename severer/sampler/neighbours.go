package sampler

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

// GuessNode returns the node that probably has an address, or "".
func (k *KubeCluster) GuessNode(address netip.Addr) string {
	return k.neighbourhoods.Load().Guess(address)
}

// PodAt returns the running pod of this node that has an address of its own, or nil. Don't change the pod.
func (k *KubeCluster) PodAt(address netip.Addr) *corev1.Pod {
	if byAddress := k.localPodsByAddress.Load(); byAddress != nil {
		return (*byAddress)[address]
	}
	return nil
}

func indexByAddress(localPods []corev1.Pod) *map[netip.Addr]*corev1.Pod {
	byAddress := map[netip.Addr]*corev1.Pod{}
	for i := range localPods {
		if pod := &localPods[i]; !pod.Spec.HostNetwork && !pods.IsFinished(pod) {
			for _, a := range pods.AddressesOf(pod) {
				byAddress[a] = pod
			}
		}
	}
	return &byAddress
}
