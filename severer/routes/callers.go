package routes

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/severer/origin"
)

// Speech is what the severer has seen a caller send.
type Speech uint8

// The kinds of speech.
const (
	// Opaque is TLS, another protocol than HTTP, or nothing yet.
	Opaque Speech = iota
	// OwnRequests are HTTP/1.x requests without a proxy's headers, and ForwardedRequests are those with them.
	OwnRequests
	ForwardedRequests
	// Monitoring is a probe, a health check or a scrape.
	Monitoring
	HTTP2
)

// Conn is a client's connection to the pod.
type Conn struct {
	// Flow.Local has the port that the client has reached, also if the pod redirects that to a sidecar.
	origin.Flow
	Origin origin.Origin
	// Speech is only needed unless the Origin is translated.
	Speech Speech
}

// Callers has the rule that says whose client a connection is. A client may move if its Service would send it to another
// pod. A caller of no Service is pinned: it has picked its pod, which may have its sessions or its shard of the data.
type Callers struct {
	// AreInterchangeable is servers.interchangeable.
	AreInterchangeable bool
	// RoutedServices are the Services that an ingress or a gateway balances.
	RoutedServices []string
	// HasIdentity is pods.HasIdentity.
	HasIdentity bool
}

// Uses reports whether a connection is a client of a route. One that went straight to the pod can be a client of several.
// It then moves only if all of them allow that.
func (r Callers) Uses(c Conn, route *Route) bool {
	switch {
	case route.Port != c.Local.Port():
		return false
	case c.Origin.IsTranslated(c.Flow):
		return route.frontend.includes(c.Origin.Destination)
	case r.AreInterchangeable:
		return true
	// A pod with an identity has peers and operators, which watch the API server too. So only requests can prove a gateway.
	case IsGateway(c) && slices.Contains(r.RoutedServices, route.Service) && (!r.HasIdentity || c.Speech == ForwardedRequests):
		return true
	}
	// A gRPC client resolves a headless Service itself, and spreads its calls over the addresses.
	return c.Speech == HTTP2 && c.Origin.Caller != "" && route.isHeadless && !r.HasIdentity
}

// RoutesOf returns the routes that a connection uses. A pinned caller has none.
func (r Callers) RoutesOf(c Conn, all []Route) (used []*Route) {
	for i := range all {
		if r.Uses(c, &all[i]) {
			used = append(used, &all[i])
		}
	}
	return used
}

// IsGateway reports whether a caller is an ingress or a gateway. It takes two signs where both can be seen: a Prometheus
// watches the API server too, and a proxy in front of shards also forwards requests.
func IsGateway(c Conn) bool {
	switch c.Origin.Caller {
	case origin.PossibleGateway:
		return c.Speech != OwnRequests && c.Speech != Monitoring
	case origin.Node, origin.Outside:
		return c.Speech == ForwardedRequests
	}
	return false
}

// frontend has the addresses at which clients reach one port of a Service.
type frontend struct {
	addresses []netip.Addr
	// nodePort is 0 if the port has none.
	port, nodePort uint16
}

func frontendOf(s *corev1.Service, port corev1.ServicePort) frontend {
	f := frontend{port: uint16(port.Port), nodePort: uint16(port.NodePort)}
	texts := slices.Concat([]string{s.Spec.ClusterIP}, s.Spec.ClusterIPs, s.Spec.ExternalIPs)
	for _, ingress := range s.Status.LoadBalancer.Ingress {
		texts = append(texts, ingress.IP)
	}
	for _, text := range texts {
		if address, err := netip.ParseAddr(text); err == nil { // a headless Service has "None"
			f.addresses = append(f.addresses, address)
		}
	}
	return f
}

// includes accepts any address with the node port, because each node has several.
func (f frontend) includes(destination netip.AddrPort) bool {
	return destination.Port() == f.nodePort || destination.Port() == f.port && slices.Contains(f.addresses, destination.Addr())
}
