package guard

import (
	"iter"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

// caller is the source of a connection.
type caller struct {
	address netip.Addr
	// pods have the address in their status.
	pods map[types.UID]claim
}

// claim describes a pod that has the caller's address in its status.
type claim struct {
	namespace     string
	workload      types.UID // empty if the pod has no controller
	isTerminating bool
}

// identify returns the caller at an address. It ignores pods that have ended, because they have returned their
// addresses. It also ignores pods with hostNetwork, because they share theirs with the whole node.
func identify(address netip.Addr, all iter.Seq[*corev1.Pod]) caller {
	c := caller{address: normalize(address), pods: map[types.UID]claim{}}
	for pod := range all {
		if !pod.Spec.HostNetwork && !pods.IsFinished(pod) && slices.Contains(pods.AddressesOf(pod), c.address) {
			claim := claim{namespace: pod.Namespace, isTerminating: pod.DeletionTimestamp != nil}
			if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
				claim.workload = owner.UID
			}
			c.pods[pod.UID] = claim
		}
	}
	return c
}

// IsPod reports whether the status of a pod has the caller's address.
func (c caller) IsPod() bool { return len(c.pods) > 0 }

// normalize returns an address in the form that the status of a pod has.
func normalize(address netip.Addr) netip.Addr { return address.Unmap().WithZone("") }

// namespaces returns the sorted namespaces of the caller's pods. It leaves out terminating pods: on a dead node,
// they stay in the API long after another pod has got their address.
func (c caller) namespaces() (all []string) {
	for _, pod := range c.pods {
		if !pod.isTerminating {
			all = append(all, pod.namespace)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// IsLocalhost reports whether a caller is inside this pod, like kubectl port-forward. The other loopback addresses
// don't count, because Istio's sidecar forwards everybody's requests from 127.0.0.6.
func IsLocalhost(address netip.Addr) bool {
	address = normalize(address)
	return address == netip.AddrFrom4([4]byte{127, 0, 0, 1}) || address == netip.IPv6Loopback()
}

// equal reports whether two callers have the same address, and the address hasn't passed to another pod.
func (c caller) equal(other caller) bool {
	return c.address == other.address && maps.Equal(c.pods, other.pods)
}

// isReplicaOf reports whether two callers are pods of the same workload, such as the DaemonSet of Konnectivity's
// agents. It also compares their namespaces, because anybody can name any owner for a pod.
func (c caller) isReplicaOf(other caller) bool {
	a, b := slices.Collect(maps.Values(c.pods)), slices.Collect(maps.Values(other.pods))
	return len(a) == 1 && slices.Equal(a, b) && a[0].workload != "" && !a[0].isTerminating
}
