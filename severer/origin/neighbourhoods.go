package origin

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

// Neighbourhoods guesses which node has an address. Most networks give each node a range, from which its pods, its bridge
// and its tunnel get their addresses. So the node of the nearest known pod is a good guess.
type Neighbourhoods struct {
	nodeByHostIP map[netip.Addr]string
	// landmarks is sorted by address.
	landmarks []landmark
}

type landmark struct {
	address netip.Addr
	node    string
}

// NewNeighbourhoods learns from some pods of each node, such as the agents.
func NewNeighbourhoods(known []corev1.Pod) *Neighbourhoods {
	n := &Neighbourhoods{nodeByHostIP: map[netip.Addr]string{}}
	for i := range known {
		pod := &known[i]
		for _, host := range append([]corev1.HostIP{{IP: pod.Status.HostIP}}, pod.Status.HostIPs...) {
			if address, err := netip.ParseAddr(host.IP); err == nil {
				n.nodeByHostIP[address] = pod.Spec.NodeName
			}
		}
		if !pod.Spec.HostNetwork && !pods.IsFinished(pod) {
			for _, address := range pods.AddressesOf(pod) {
				n.landmarks = append(n.landmarks, landmark{address, pod.Spec.NodeName})
			}
		}
	}
	slices.SortFunc(n.landmarks, func(a, b landmark) int { return a.address.Compare(b.address) })
	return n
}

// Guess returns "" if no known pod is near an address. A nil Neighbourhoods knows none.
func (n *Neighbourhoods) Guess(address netip.Addr) (node string) {
	if n == nil {
		return ""
	}
	if node, isKnown := n.nodeByHostIP[address]; isKnown {
		return node
	}
	// No node's range is larger than this.
	longest := 20
	if address.Is6() {
		longest = 48
	}
	// The landmark with the longest common prefix is one of the two neighbours in the sorted list.
	i, _ := slices.BinarySearchFunc(n.landmarks, address, func(l landmark, a netip.Addr) int { return l.address.Compare(a) })
	for _, l := range n.landmarks[max(i-1, 0):min(i+1, len(n.landmarks))] {
		for ; longest <= address.BitLen() && netip.PrefixFrom(address, longest).Contains(l.address); longest++ {
			node = l.node
		}
	}
	return node
}
