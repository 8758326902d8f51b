package sever

import (
	"errors"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/severer/routes"
)

var (
	errNoReceiver    = errors.New("each Service of this pod must have the receiver ready and allow it by its traffic policy and hints. Without handoverToLastPod, one more pod must be ready")
	errOldController = errors.New("the controller names no receiver, because it is older than the severer")
)

// routesTo returns the routes of those Services that select a pod, or would if it were in service.
func routesTo(pod *corev1.Pod, services []routes.Service) (all []routes.Route) {
	for _, s := range services {
		if routes.Selects(s.Service, pod) {
			all = append(all, s.Routes(pod)...)
		}
	}
	return all
}

// findReceivers returns the endpoints that may get the requests to each port of a pod. These are the endpoints of the
// order's receiver, or those of any peer if it names none.
//
// isLast is true if the receiver is the last ready pod of a Service. There are then no endpoints, unless the order
// accepts that risk. That holds for all ports, because a request on any port could block the receiver.
func findReceivers(all []routes.Route, order v1alpha1.HandoverOrder) (_ map[uint16]netip.AddrPort, isLast bool) {
	isLast = slices.ContainsFunc(all, func(r routes.Route) bool {
		return r.Port != 0 && r.Peers[order.ReceiverUID].IsReady && len(r.ReadyPeers()) < policy.MinHandoverPeers
	})
	if isLast && !order.ToLastPod {
		all = nil
	}
	return routes.Receivers(all, order.ReceiverUID), isLast
}
