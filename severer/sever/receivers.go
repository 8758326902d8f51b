package sever

import (
	"errors"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/routes"
)

var errNoReceiver = errors.New("a Service of this pod must have the receiver ready on the same port, and allow it by its traffic policy and hints. Without handoverToLastPod, one more pod must be ready")

// routesTo returns the routes of those Services that select a pod, or would if it were in service.
func routesTo(pod *corev1.Pod, services []routes.Service) (all []routes.Route) {
	for _, s := range services {
		if routes.Selects(s.Service, pod) {
			all = append(all, s.Routes(pod)...)
		}
	}
	return all
}

// receivers says where the requests of a pod may go.
type receivers struct {
	// uid is the order's receiver, and node is its node. Both are empty if any peer may get the clients.
	uid  types.UID
	node string
	// byPort has an endpoint for each port with at least one of the routes in isChosenBy.
	byPort     map[uint16]netip.AddrPort
	isChosenBy map[routeKey]bool
	// isLast is true if the receiver is the last ready pod of a Service.
	isLast bool
}

// findReceivers returns the routes that would send their clients to the order's receiver, or to any peer if it names
// none.
//
// The last ready pod of a Service gets no requests, unless the order accepts that risk. That holds for all routes,
// because a request on any of them could block the receiver.
func findReceivers(all []routes.Route, order v1alpha1.HandoverOrder) receivers {
	found := receivers{uid: order.ReceiverUID, byPort: map[uint16]netip.AddrPort{}, isChosenBy: map[routeKey]bool{}}
	found.isLast = slices.ContainsFunc(all, func(r routes.Route) bool {
		return r.Port != 0 && r.Peers[order.ReceiverUID].IsReady && len(r.ReadyPeers()) < policy.MinHandoverPeers
	})
	if found.isLast && !order.ToLastPod {
		return found
	}
	for i := range all {
		if peer, exists := all[i].Receiver(order.ReceiverUID); exists {
			found.byPort[all[i].Port], found.isChosenBy[keyOf(&all[i])] = peer.Address, true
			if order.ReceiverUID != "" {
				found.node = peer.Node
			}
		}
	}
	return found
}
