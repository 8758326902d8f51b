package v1alpha1

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// NodesSpec selects nodes and sets what Rollcall does about dead ones.
type NodesSpec struct {
	// Selects the nodes to watch, by label. An empty selector selects all nodes.
	// +kubebuilder:validation:XValidation:rule="!has(self.matchExpressions) || self.matchExpressions.all(e, e.operator == 'In' || e.operator == 'NotIn' ? has(e.values) && e.values.size() > 0 : (e.operator == 'Exists' || e.operator == 'DoesNotExist') && (!has(e.values) || e.values.size() == 0))",message="nodes.selector.matchExpressions: the operator must be In or NotIn with values, or Exists or DoesNotExist without"
	// +kubebuilder:default={}
	// +optional
	Selector metav1.LabelSelector `json:"selector,omitempty,omitzero"`
	// What to do about dead nodes.
	// +kubebuilder:default={}
	// +optional
	OnDead OnDeadPolicy `json:"onDead,omitempty,omitzero"`
	// What Rollcall does for the clients of a node's pods if the node dies, freezes, or is cut off from the other
	// nodes.
	// +optional
	Failover NodeFailoverPolicy `json:"failover,omitempty,omitzero"`
}

// NodeFailoverPolicy sets what Rollcall does for the clients of a failed node's pods.
type NodeFailoverPolicy struct {
	// With Automatic, Rollcall removes a failed node's pods from their Services, and closes their clients' connections.
	// With Advise, it only records what it would do. With Off, it does neither. If a pod's own Presence has the
	// mode Automatic, Rollcall always moves its clients. Absent: Advise, or Off if nodes.onDead.mode is Off.
	// +optional
	Mode FailoverMode `json:"mode,omitempty"`
	// How long a node must be silent before Rollcall closes all connections to its pods, even those with a running
	// request. If a pod's Presence sets a longer servers.failover.sever.after, that time applies. Absent: 12s, with two
	// exceptions. If a pod's Presence has the mode Automatic, idle connections close after 4s, or after 8s on a frozen
	// node. If the node is only cut off or frozen, requests may run until the deadlines in servers.failover.sever.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) <= duration('5m')",message="nodes.failover.severAfter must be a duration from 0s to 5m, such as 4s"
	// +optional
	SeverAfter *metav1.Duration `json:"severAfter,omitempty"`
}

// FailoverMode returns failover.mode, or its default.
func (s *NodesSpec) FailoverMode() FailoverMode {
	switch {
	case s.Failover.Mode != "":
		return s.Failover.Mode
	case s.OnDead.Mode == OnDeadOff:
		return ModeOff
	}
	return ModeAdvise
}

// OnDeadMode says what Rollcall does about a dead node.
//
// +kubebuilder:validation:Enum=Taint;Advise;Off;false
// +kubebuilder:validation:Type=""
// +kubebuilder:pruning:PreserveUnknownFields
type OnDeadMode string

// These are the values of spec.nodes.onDead.mode.
const (
	// OnDeadAdvise reports dead nodes in the status. The default.
	OnDeadAdvise OnDeadMode = "Advise"
	// OnDeadTaint reports dead nodes and adds UnreachableTaint to them with the effect NoExecute, so that
	// Kubernetes recreates their pods on other nodes. Rollcall removes the taint when the node recovers, and
	// adds no taints while failover is stopped. This mode needs controller.taintNodes=true in the chart,
	// which lets the controller patch nodes.
	OnDeadTaint OnDeadMode = "Taint"
	// OnDeadOff makes Rollcall count dead nodes, and do nothing else about them.
	OnDeadOff OnDeadMode = "Off"
)

// OnDeadPolicy sets what Rollcall does about a dead node, and when.
type OnDeadPolicy struct {
	// With Taint, Rollcall taints dead nodes, so that Kubernetes recreates their pods elsewhere. With Advise, it lists
	// them in the status. With Off, it only counts them.
	// +kubebuilder:default=Advise
	// +optional
	Mode OnDeadMode `json:"mode,omitempty"`
	// How long a node must stay Dead before Rollcall taints it, if nodes.onDead.mode is Taint. The default is longer
	// than a network switch needs to reboot.
	// +kubebuilder:default="5m"
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) >= duration('0s') && duration(self) <= duration('24h')",message="nodes.onDead.after must be a duration from 0s to 24h, such as 5m"
	// +optional
	After *metav1.Duration `json:"after,omitempty"`
}

// DefaultTaintAfter is the default of OnDeadPolicy.After.
const DefaultTaintAfter = 5 * time.Minute

// TaintAfter returns how long a node must be Dead without a break before Rollcall taints it. A
// Presence stored by an older version has no After, and gets the default.
func (p OnDeadPolicy) TaintAfter() time.Duration {
	if p.After == nil {
		return DefaultTaintAfter
	}
	return p.After.Duration
}
