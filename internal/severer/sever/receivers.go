package sever

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/policy"
)

var (
	errNoReceiver    = errors.New("the receiver and one more pod must be ready in each Service of this pod")
	errOldController = errors.New("the controller names no receiver, because it is older than the severer")
)

// findReceivers returns the endpoints that may get the requests to each port of a pod. These are the endpoints of the
// pod with the UID receiver, or those of any peer if that UID is empty.
//
// The severer can't see which Service a client has used. So a peer must be ready in all Services that route to the
// port. If the receiver is the last ready pod of any of the pod's Services, the result is empty for all ports.
func (k *kubeCluster) findReceivers(ctx context.Context, pod *corev1.Pod, services []corev1.Service, receiver types.UID) (map[uint16][]netip.AddrPort, error) {
	byPort := map[uint16]map[types.UID]netip.AddrPort{}
	inService := labels.Merge(pod.Labels, labels.Set{v1alpha1.AcceptingLabel: "true"})
	for _, s := range services {
		if len(s.Spec.Selector) == 0 || !labels.SelectorFromSet(s.Spec.Selector).Matches(inService) {
			continue
		}
		all, err := k.listEndpoints(ctx, pod.Namespace, s.Name)
		if err != nil {
			return nil, err
		}
		for _, servicePort := range s.Spec.Ports {
			port, isTCP := pods.TCPTargetPort(servicePort, pod)
			if !isTCP {
				continue
			}
			ready := readyPeers(all, servicePort.Name, pod)
			// Give up on all ports, because a request on any port could block the receiver, and leave this Service
			// without a working pod.
			if _, isReady := ready[receiver]; isReady && len(ready) < policy.MinHandoverPeers {
				return map[uint16][]netip.AddrPort{}, nil
			}
			before, isShared := byPort[port]
			maps.DeleteFunc(ready, func(uid types.UID, address netip.AddrPort) bool {
				return receiver != "" && uid != receiver || isShared && before[uid].Port() != address.Port()
			})
			byPort[port] = ready
		}
	}
	receivers := map[uint16][]netip.AddrPort{}
	for port, ready := range byPort {
		if len(ready) > 0 {
			receivers[port] = slices.SortedFunc(maps.Values(ready), netip.AddrPort.Compare)
		}
	}
	return receivers, nil
}

// readyPeers returns an address for each other pod that serves a port of a Service, by the pod's UID. It checks the
// conditions Serving and Terminating too, because publishNotReadyAddresses makes every endpoint Ready.
func readyPeers(all []discoveryv1.EndpointSlice, portName string, pod *corev1.Pod) map[types.UID]netip.AddrPort {
	peers := map[types.UID]netip.AddrPort{}
	for _, s := range all {
		i := slices.IndexFunc(s.Ports, func(p discoveryv1.EndpointPort) bool { return p.Port != nil && ptr.Deref(p.Name, "") == portName })
		for _, e := range s.Endpoints {
			c := e.Conditions
			isReady := ptr.Deref(c.Ready, true) && ptr.Deref(c.Serving, true) && !ptr.Deref(c.Terminating, false)
			if i < 0 || !isReady || len(e.Addresses) == 0 || e.TargetRef == nil || e.TargetRef.UID == pod.UID {
				continue
			}
			address, err := netip.ParseAddr(e.Addresses[0])
			if isPrimaryFamily := address.Is6() == strings.Contains(pod.Status.PodIP, ":"); err == nil && (isPrimaryFamily || !peers[e.TargetRef.UID].IsValid()) {
				peers[e.TargetRef.UID] = netip.AddrPortFrom(address, uint16(*s.Ports[i].Port))
			}
		}
	}
	return peers
}
