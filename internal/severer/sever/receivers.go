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
	"k8s.io/utils/ptr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

var errNoReceiver = errors.New("no other pod is ready in all Services of this pod")

// findReceivers returns the endpoints that may get a pod's requests, by the pod's port. The severer can't see which
// Service a client has used. So a receiver must be ready in all Services that route to that port.
func (k *kubeCluster) findReceivers(ctx context.Context, pod *corev1.Pod, services []corev1.Service) (map[uint16][]netip.AddrPort, error) {
	byPort := map[uint16]map[string]netip.AddrPort{}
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
			if before, isShared := byPort[port]; isShared {
				maps.DeleteFunc(ready, func(name string, a netip.AddrPort) bool { return before[name].Port() != a.Port() })
			}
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

// readyPeers returns an address for each other pod that serves a port of a Service, by the pod's name. It checks all
// conditions, because publishNotReadyAddresses makes every endpoint ready.
func readyPeers(all []discoveryv1.EndpointSlice, portName string, pod *corev1.Pod) map[string]netip.AddrPort {
	peers := map[string]netip.AddrPort{}
	for _, s := range all {
		i := slices.IndexFunc(s.Ports, func(p discoveryv1.EndpointPort) bool { return p.Port != nil && ptr.Deref(p.Name, "") == portName })
		for _, e := range s.Endpoints {
			c := e.Conditions
			isReady := ptr.Deref(c.Ready, true) && ptr.Deref(c.Serving, true) && !ptr.Deref(c.Terminating, false)
			if i < 0 || !isReady || len(e.Addresses) == 0 || e.TargetRef == nil || e.TargetRef.UID == pod.UID {
				continue
			}
			address, err := netip.ParseAddr(e.Addresses[0])
			if isPrimaryFamily := address.Is6() == strings.Contains(pod.Status.PodIP, ":"); err == nil && (isPrimaryFamily || !peers[e.TargetRef.Name].IsValid()) {
				peers[e.TargetRef.Name] = netip.AddrPortFrom(address, uint16(*s.Ports[i].Port))
			}
		}
	}
	return peers
}
