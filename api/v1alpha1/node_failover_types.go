package v1alpha1

import (
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// FailoverLabel is a label with which a Namespace or Service opts out of node failover. If its value is
// "Off", Rollcall takes no action on their pods when a node fails.
const FailoverLabel = "rollcall.dev/failover"

// OptsOut reports whether the labels opt out of node failover, by setting FailoverLabel to "Off" or "false".
// The comparison ignores case. Rollcall itself also counts other spellings, and the modes Advise and Off.
func OptsOut(labels map[string]string) bool {
	value := labels[FailoverLabel]
	return strings.EqualFold(value, string(ModeOff)) || strings.EqualFold(value, "false")
}

// FailoverScope says whether a Failover moves the clients of one pod, or of all pods of a node.
//
// +kubebuilder:validation:Enum=Pod;Node
type FailoverScope string

// The scopes of a Failover.
const (
	// ScopePod means that spec.server names a pod. This is the default.
	ScopePod FailoverScope = "Pod"
	// ScopeNode means that spec.server names a failed node.
	ScopeNode FailoverScope = "Node"
)

// OfNode reports whether the Failover moves the clients of all pods of a node.
func (f *Failover) OfNode() bool { return f.Spec.Scope == ScopeNode }

// MaxSeveredNodes is the maximum number of entries in NodeFailoverStatus.Severed.
const MaxSeveredNodes = 100

// NodeFailoverStatus shows what Rollcall has done for the clients of a failed node's pods.
type NodeFailoverStatus struct {
	// The number of the node's pods whose clients Rollcall moves.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Pods int32 `json:"pods"`
	// How many endpoints of these pods Rollcall has removed from Services.
	// +kubebuilder:validation:Minimum=0
	// +optional
	EndpointsRemoved int32 `json:"endpointsRemoved"`
	// What the severers have closed on each node. Lists the 100 nodes with the most connections.
	// +kubebuilder:validation:MaxItems=100
	// +listType=map
	// +listMapKey=node
	// +optional
	Severed []NodeSevered `json:"severed,omitempty"`
	// What the severers on the other nodes should do. Absent: nothing.
	// +optional
	Sweep *SweepOrder `json:"sweep,omitempty"`
	// When the node recovered or was deleted, or the Failover was cancelled. Until then, its pods stay out
	// of their Services.
	// +optional
	ReturnedAt *metav1.MicroTime `json:"returnedAt,omitempty"`
}

// NodeSevered is what the severer on one node has closed.
type NodeSevered struct {
	// The severer's node.
	// +kubebuilder:validation:MaxLength=253
	Node string `json:"node"`
	// How many TCP connections of clients on this node the severer has closed.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Connections int32 `json:"connections"`
	// How many other conntrack entries the severer has removed: UDP, clients outside the node, and
	// connections that their clients had given up.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Flows int32 `json:"flows"`
}

// SweepOrder asks the severers on all other nodes to close the connections to a failed node's pods. A
// severer sweeps its node once for each renewal, so no connections are closed while no controller runs.
type SweepOrder struct {
	// Increases when the order begins or covers more addresses. Severers report the last round that they
	// completed.
	// +kubebuilder:validation:Minimum=1
	Round int32 `json:"round"`
	// The pods' IP addresses. For pods with hostNetwork: address:port.
	// +kubebuilder:validation:MaxItems=4096
	// +kubebuilder:validation:items:MaxLength=64
	// +listType=atomic
	Addresses []string `json:"addresses"`
	// A part of addresses. A connection to these pods stays open if its client waits for an answer.
	// +kubebuilder:validation:MaxItems=4096
	// +kubebuilder:validation:items:MaxLength=64
	// +listType=atomic
	// +optional
	SparesWaiting []string `json:"sparesWaiting,omitempty"`
	// A part of addresses. A connection to these pods stays open if the pod has received a request, and not answered it.
	// +kubebuilder:validation:MaxItems=4096
	// +kubebuilder:validation:items:MaxLength=64
	// +listType=atomic
	// +optional
	SparesDelivered []string `json:"sparesDelivered,omitempty"`
	// A part of addresses. A connection to these pods stays open if its client has picked the pod by its address.
	// +kubebuilder:validation:MaxItems=4096
	// +kubebuilder:validation:items:MaxLength=64
	// +listType=atomic
	// +optional
	SparesDirect []string `json:"sparesDirect,omitempty"`
	// The cluster IPs of Services that still route to these pods. Connections through them
	// stay open.
	// +kubebuilder:validation:MaxItems=4096
	// +kubebuilder:validation:items:MaxLength=64
	// +listType=atomic
	// +optional
	Except []string `json:"except,omitempty"`
	// The cluster IPs of the other Services of these pods. A severer reports if it can't tell where the
	// connections to them lead.
	// +kubebuilder:validation:MaxItems=4096
	// +kubebuilder:validation:items:MaxLength=64
	// +listType=atomic
	// +optional
	Services []string `json:"services,omitempty"`
	// How long a pod must have been silent. If the pod sent anything on any connection in this time, all
	// its connections stay open.
	SilentFor metav1.Duration `json:"silentFor"`
	// True if the node's kernel still answers, so only data counts as a sign of life.
	// +optional
	Frozen bool `json:"frozen,omitempty"`
	// True if many nodes have failed. One renewal then serves all batched orders, and a severer only reports
	// on this node if it has found something.
	// +optional
	Batched bool `json:"batched,omitempty"`
	// If set, this renewal also renews all other batched orders. Severers confirm them together, with this
	// number. It increases when orders are added.
	// +kubebuilder:validation:Minimum=0
	// +optional
	RenewsBatch int64 `json:"renewsBatch,omitempty"`
	// When the controller last renewed this order.
	RenewedAt metav1.MicroTime `json:"renewedAt"`
}
