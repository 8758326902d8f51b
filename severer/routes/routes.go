// Package routes reads from the EndpointSlices which Services route to a pod, and where its clients would go instead.
// Callers says which of these Services a connection is a client of. A Tracker decides which connections follow, after
// Kubernetes has taken the pod out of a Service.
//
// The package does no I/O, and doesn't decide which pods are in a Service.
package routes

import (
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
	"github.com/rollcall-dev/rollcall/severer/session"
)

// Service is a Service with its EndpointSlices. A deleted Service has only its name.
type Service struct {
	*corev1.Service
	Slices []discoveryv1.EndpointSlice
}

// Route is one TCP port of a Service, as one pod sees it.
type Route struct {
	Service string
	// PortName is the name of the Service's port. Port is the pod's port, or 0 if it has none for this route.
	PortName string
	Port     uint16
	// Peers are the other pods of the route, except terminating ones. An endpoint without a pod has its address as
	// the key.
	Peers map[types.UID]Peer
	// HasOnlySessions is true if the port's appProtocol names a kind of session.
	HasOnlySessions bool
	// isNodeLocal is true if the Service has a traffic policy Local.
	isNodeLocal bool
	isHeadless  bool
	frontend    frontend
}

// Peer is another pod's endpoint.
type Peer struct {
	Address               netip.AddrPort
	Node                  string
	IsReady, IsOnSameNode bool
	// nodeHint and zoneHint say whether proxies prefer the peer for the clients of this pod.
	nodeHint, zoneHint hint
}

// hint is what one kind of an endpoint's hints says.
type hint uint8

const (
	noHint hint = iota
	forOtherClients
	forSameClients
)

func hintOf[T comparable](peers, own []T) hint {
	switch {
	case len(peers) == 0:
		return noHint
	case slices.ContainsFunc(peers, func(place T) bool { return slices.Contains(own, place) }):
		return forSameClients
	}
	return forOtherClients
}

// Selects reports whether a Service selects a pod, or would do so if Rollcall hadn't changed the pod's label.
func Selects(s *corev1.Service, pod *corev1.Pod) bool {
	inService := labels.Merge(pod.Labels, labels.Set{v1alpha1.AcceptingLabel: "true"})
	return len(s.Spec.Selector) > 0 && labels.SelectorFromSet(s.Spec.Selector).Matches(inService)
}

// Find reports whether a pod has an endpoint in the Service, and whether new clients reach it.
func (s Service) Find(pod *corev1.Pod) (isListed, isRouted bool) {
	for i := range s.Slices {
		for _, e := range s.Slices[i].Endpoints {
			if belongsTo(e, pod) {
				isListed, isRouted = true, isRouted || ptr.Deref(e.Conditions.Ready, true)
			}
		}
	}
	return isListed, isRouted
}

// belongsTo compares addresses if the endpoint names no pod. The operators of some databases write such endpoints.
func belongsTo(e discoveryv1.Endpoint, pod *corev1.Pod) bool {
	if e.TargetRef != nil && e.TargetRef.UID != "" {
		return e.TargetRef.UID == pod.UID
	}
	return slices.ContainsFunc(pod.Status.PodIPs, func(ip corev1.PodIP) bool { return slices.Contains(e.Addresses, ip.IP) })
}

// Routes returns the Service's routes for a pod, whether or not the pod is in the Service.
func (s Service) Routes(pod *corev1.Pod) (all []Route) {
	zones := s.clientZones(pod)
	for _, port := range s.Spec.Ports {
		if port.Protocol != "" && port.Protocol != corev1.ProtocolTCP {
			continue
		}
		r := Route{
			Service: s.Name, PortName: port.Name, Peers: map[types.UID]Peer{}, frontend: frontendOf(s.Service, port),
			isNodeLocal: pods.HasLocalTrafficPolicy(s.Service), isHeadless: s.Spec.ClusterIP == corev1.ClusterIPNone,
			HasOnlySessions: session.OfAppProtocol(ptr.Deref(port.AppProtocol, "")) != session.None,
		}
		r.Port, _ = pods.TCPTargetPort(port, pod)
		for i := range s.Slices {
			r.addEndpoints(&s.Slices[i], pod, zones)
		}
		all = append(all, r)
	}
	return all
}

// clientZones returns the zones from which hints bring clients to a pod. If the pod has lost its hints, that is the zone
// of its node.
func (s Service) clientZones(pod *corev1.Pod) (zones []discoveryv1.ForZone) {
	for i := range s.Slices {
		for _, e := range s.Slices[i].Endpoints {
			if belongsTo(e, pod) && e.Hints != nil && len(e.Hints.ForZones) > 0 {
				return e.Hints.ForZones
			} else if e.Zone != nil && ptr.Deref(e.NodeName, "") == pod.Spec.NodeName {
				zones = []discoveryv1.ForZone{{Name: *e.Zone}}
			}
		}
	}
	return zones
}

// addEndpoints checks the conditions Serving and Terminating too, because publishNotReadyAddresses makes every endpoint
// Ready.
func (r *Route) addEndpoints(slice *discoveryv1.EndpointSlice, pod *corev1.Pod, zones []discoveryv1.ForZone) {
	i := slices.IndexFunc(slice.Ports, func(p discoveryv1.EndpointPort) bool { return p.Port != nil && ptr.Deref(p.Name, "") == r.PortName })
	if i < 0 {
		return
	}
	port := uint16(*slice.Ports[i].Port)
	for _, e := range slice.Endpoints {
		if belongsTo(e, pod) {
			r.Port = port // without a selector, Kubernetes ignores the Service's targetPort
			continue
		}
		if len(e.Addresses) == 0 || ptr.Deref(e.Conditions.Terminating, false) {
			continue
		}
		id := types.UID(e.Addresses[0])
		if e.TargetRef != nil && e.TargetRef.UID != "" {
			id = e.TargetRef.UID
		}
		address, err := netip.ParseAddr(e.Addresses[0])
		isPrimaryFamily := address.Is6() == strings.Contains(pod.Status.PodIP, ":")
		if _, isKnown := r.Peers[id]; err == nil && (isPrimaryFamily || !isKnown) {
			hints := ptr.Deref(e.Hints, discoveryv1.EndpointHints{})
			r.Peers[id] = Peer{
				Address:      netip.AddrPortFrom(address, port),
				Node:         ptr.Deref(e.NodeName, ""),
				IsReady:      ptr.Deref(e.Conditions.Ready, true) && ptr.Deref(e.Conditions.Serving, true),
				IsOnSameNode: ptr.Deref(e.NodeName, "") == pod.Spec.NodeName,
				nodeHint:     hintOf(hints.ForNodes, []discoveryv1.ForNode{{Name: pod.Spec.NodeName}}),
				zoneHint:     hintOf(hints.ForZones, zones),
			}
		}
	}
}

// ReadyPeers returns the addresses of the peers that get new clients.
func (r *Route) ReadyPeers() map[types.UID]netip.AddrPort {
	ready := map[types.UID]netip.AddrPort{}
	for id, p := range r.Peers {
		if p.IsReady {
			ready[id] = p.Address
		}
	}
	return ready
}

// chosenPeers returns the ready peers to which kube-proxy would send the clients of this pod. It follows a kind of hints
// only if all ready endpoints have one, and one of them is for the client.
func (r *Route) chosenPeers() map[types.UID]netip.AddrPort {
	ready := r.ReadyPeers()
	if r.isNodeLocal {
		maps.DeleteFunc(ready, func(id types.UID, _ netip.AddrPort) bool { return !r.Peers[id].IsOnSameNode })
		return ready
	}
	for _, kind := range []func(Peer) hint{func(p Peer) hint { return p.nodeHint }, func(p Peer) hint { return p.zoneHint }} {
		isPresent := map[hint]bool{}
		for id := range ready {
			isPresent[kind(r.Peers[id])] = true
		}
		if isPresent[forSameClients] && !isPresent[noHint] {
			maps.DeleteFunc(ready, func(id types.UID, _ netip.AddrPort) bool { return kind(r.Peers[id]) != forSameClients })
			break
		}
	}
	return ready
}

// Receiver returns a peer that may get the requests of this route's clients. If only is set, no other pod may.
//
// The peer must serve the route on the same port. A NetworkPolicy could otherwise refuse the client there.
func (r *Route) Receiver(only types.UID) (_ Peer, exists bool) {
	var lowest Peer
	for id, address := range r.chosenPeers() {
		if (only == "" || id == only) && address.Port() == r.Port && (!exists || address.Compare(lowest.Address) < 0) {
			lowest, exists = r.Peers[id], true
		}
	}
	return lowest, exists
}
