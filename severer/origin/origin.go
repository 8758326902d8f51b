// Package origin finds out to which address a client has made its connection: that of a Service, or the pod's own.
//
// The pod can't see that, because the client's node has replaced the address. That node remembers it for as long as the
// connection lasts. So the severer on the pod's node asks the severer there.
//
// The package doesn't know Services, and doesn't decide which clients may move: see package routes.
package origin

import (
	"net/netip"

	"k8s.io/apimachinery/pkg/types"
)

// Flow is a TCP connection as its pod sees it. Remote is a node's address if that node has masqueraded the client.
type Flow struct {
	Local  netip.AddrPort `json:"local"`
	Remote netip.AddrPort `json:"remote"`
	// Cookie identifies the pod's socket, so that a later connection with the same ports is another Flow.
	Cookie uint64 `json:"-"`
}

// Origin is what the nodes know about a Flow. With the zero value, they know nothing.
type Origin struct {
	// Destination is the address that the client has connected to. It is Flow.Local if the client has picked the pod, and
	// zero if no node can tell.
	Destination netip.AddrPort `json:"destination,omitzero"`
	// Caller is set unless Destination has been translated. Owner is the controller of a caller that is a pod.
	Caller Caller    `json:"caller,omitempty"`
	Owner  types.UID `json:"owner,omitempty"`
	// Problem says why no node can tell. It is empty if the connection has merely ended.
	Problem string `json:"problem,omitempty"`
}

// IsTranslated reports whether the client has connected to another address than the pod's own, such as a Service's.
func (o Origin) IsTranslated(f Flow) bool { return o.Destination.IsValid() && o.Destination != f.Local }

// Caller is the kind of program at the remote end of a Flow.
type Caller string

// The kinds of callers.
const (
	// Workload is a pod that shows no sign of being an ingress or a gateway.
	Workload Caller = "workload"
	// PossibleGateway is a pod that could follow Ingresses or routes: it has the label of a gateway, or a connection to
	// the API server. So does a Prometheus.
	PossibleGateway Caller = "possibleGateway"
	// Node has the address of a node, as a pod with hostNetwork does.
	Node Caller = "node"
	// Outside has an address that no node knows, as a cloud's load balancer does. For a moment, so can a new pod.
	Outside Caller = "outside"
)
