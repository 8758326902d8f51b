package v1alpha1

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// Failover moves clients off one server or node, and records the reason, progress and result. To drain
// a server, create one.
//
// +kubebuilder:object:root=true
// +kubebuilder:subresource:status
// +kubebuilder:resource:shortName=fo,categories=rollcall
// +kubebuilder:printcolumn:name="From",type=string,JSONPath=`.spec.server`
// +kubebuilder:printcolumn:name="Reason",type=string,JSONPath=`.spec.reason`
// +kubebuilder:printcolumn:name="To",type=integer,JSONPath=`.status.receivers`
// +kubebuilder:printcolumn:name="Moved",type=integer,JSONPath=`.status.moved`
// +kubebuilder:printcolumn:name="Pending",type=integer,JSONPath=`.status.pending`
// +kubebuilder:printcolumn:name="Lost",type=integer,JSONPath=`.status.lost`
// +kubebuilder:printcolumn:name="Severed",type=integer,priority=1,JSONPath=`.status.severed.connections`
// +kubebuilder:printcolumn:name="State",type=string,JSONPath=`.status.conditions[?(@.type=="Processing")].reason`
// +kubebuilder:printcolumn:name="Age",type=date,JSONPath=`.metadata.creationTimestamp`
// +kubebuilder:printcolumn:name="Cause",type=string,priority=1,JSONPath=`.status.cause.reason`
type Failover struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// +required
	Spec FailoverSpec `json:"spec"`
	// +optional
	Status FailoverStatus `json:"status,omitempty,omitzero"`
}

// IsAdvice reports whether the Failover only records what Rollcall would do. Check it before you act on a Failover.
//
// Only the status can tell for a Failover without spec.mode, such as one that a user has created. Unless it is a drain,
// it counts as advice until the status shows that Rollcall carries it out.
func (f *Failover) IsAdvice() bool {
	if f.Spec.Mode != "" || f.Spec.Reason == FailoverDrain {
		return f.Spec.Mode == ModeAdvise
	}
	for _, c := range f.Status.Conditions {
		if c.Type == ConditionProcessing {
			mayHaveEndedUnstarted := c.Reason == ReasonAdvised || c.Reason == ReasonCancelled || c.Reason == ReasonRecovered
			return mayHaveEndedUnstarted && f.Status.Moved == 0
		}
	}
	return true
}

// Trims reports whether the Failover only closes the surplus connections of a healthy server, which stays
// in service.
func (f *Failover) Trims() bool { return f.Spec.Keep != nil && f.Spec.Count != nil }

// ClosesStuckConnections reports whether the Failover only closes the connections that wait for a hung
// process. The server stays in service.
func (f *Failover) ClosesStuckConnections() bool { return f.Spec.Reason == FailoverStuck }

// FailoverList is a list of Failovers.
//
// +kubebuilder:object:root=true
type FailoverList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []Failover `json:"items"`
}

// FailoverReason is why clients are moved.
//
// +kubebuilder:validation:Enum=Overloaded;Dead;Returned;Rebalance;Drain;Stuck;Slow;Surplus
type FailoverReason string

// The reasons of a Failover.
const (
	// FailoverOverloaded means that the server accepts connections but doesn't answer in time.
	FailoverOverloaded FailoverReason = "Overloaded"
	// FailoverDead means that the server's process or its node is gone.
	FailoverDead FailoverReason = "Dead"
	// FailoverReturned means that another server is new or back in service, and takes over some of this
	// server's clients.
	FailoverReturned FailoverReason = "Returned"
	// FailoverRebalance means that the server has had more clients than the other servers for some time.
	FailoverRebalance FailoverReason = "Rebalance"
	// FailoverDrain means that a user has asked to move the clients off the server.
	FailoverDrain FailoverReason = "Drain"
	// FailoverStuck means that one of the server's processes hangs while others work. Only the connections
	// that wait for this process are closed, and the server stays in service.
	FailoverStuck FailoverReason = "Stuck"
	// FailoverSlow means that the pod's clients wait clearly longer than those of its peers. The pod leaves its
	// Services on trial. It hasn't failed, so its connections are only drained.
	FailoverSlow FailoverReason = "Slow"
	// FailoverSurplus means that the pod is slow or busy, and has more than its share of the load. Some of its clients are
	// drained, and the pod stays in service.
	FailoverSurplus FailoverReason = "Surplus"
)

// FailoverSpec says which clients to move, and where to. It can't be changed.
//
// +kubebuilder:validation:XValidation:rule="!has(self.targets) || self.targets.all(t, t.server != self.server)",message="spec.targets must not contain spec.server, whose clients are moved away: remove it from the targets",fieldPath=".targets"
// +kubebuilder:validation:XValidation:rule="!has(self.targets) || self.targets.size() == 0 || self.targets.exists(t, t.weight > 0)",message="spec.targets needs a server with a weight above 0: add one, or leave out spec.targets so that the controller chooses",fieldPath=".targets"
// +kubebuilder:validation:XValidation:rule="!has(self.keep) || has(self.count)",message="spec.keep needs spec.count: set how many connections may be closed at most",fieldPath=".keep"
// +kubebuilder:validation:XValidation:rule="!has(self.scope) || self.scope != 'Node' || has(self.reason) && self.reason in ['Dead', 'Overloaded']",message="spec.scope Node is for nodes that have failed: to empty a node that works, run kubectl drain",fieldPath=".scope"
// +kubebuilder:validation:XValidation:rule="!has(self.reason) || self.reason != 'Stuck' || has(self.count) && !has(self.keep)",message="spec.reason Stuck needs spec.count, and no spec.keep: to move all clients of a pod, leave out spec.reason",fieldPath=".reason"
// +kubebuilder:validation:XValidation:rule="!has(self.reason) || self.reason != 'Surplus' || has(self.keep)",message="spec.reason Surplus needs spec.keep: to move all clients of a pod, leave out spec.reason",fieldPath=".reason"
// +kubebuilder:validation:XValidation:rule="!has(self.mode) || self.mode != 'Advise' || has(self.reason) && self.reason != 'Drain'",message="a drain always moves clients: leave out spec.mode",fieldPath=".mode"
// +kubebuilder:validation:XValidation:rule="self.presence == oldSelf.presence && self.server == oldSelf.server && (has(self.scope) ? has(oldSelf.scope) && self.scope == oldSelf.scope : !has(oldSelf.scope)) && (has(self.incarnation) ? has(oldSelf.incarnation) && self.incarnation == oldSelf.incarnation : !has(oldSelf.incarnation)) && (has(self.reason) ? has(oldSelf.reason) && self.reason == oldSelf.reason : !has(oldSelf.reason)) && (has(self.evidence) ? has(oldSelf.evidence) && self.evidence == oldSelf.evidence : !has(oldSelf.evidence)) && (has(self.clients) ? has(oldSelf.clients) && self.clients == oldSelf.clients : !has(oldSelf.clients)) && (has(self.count) ? has(oldSelf.count) && self.count == oldSelf.count : !has(oldSelf.count)) && (has(self.keep) ? has(oldSelf.keep) && self.keep == oldSelf.keep : !has(oldSelf.keep)) && (has(self.takenOver) ? has(oldSelf.takenOver) && self.takenOver == oldSelf.takenOver : !has(oldSelf.takenOver)) && (has(self.targets) ? has(oldSelf.targets) && self.targets == oldSelf.targets : !has(oldSelf.targets)) && (has(self.detectedAt) ? has(oldSelf.detectedAt) && self.detectedAt == oldSelf.detectedAt : !has(oldSelf.detectedAt)) && (has(self.mode) ? has(oldSelf.mode) && self.mode == oldSelf.mode : !has(oldSelf.mode))",message="the spec of a Failover is immutable: delete the Failover, which cancels it, and create another one"
type FailoverSpec struct {
	// The Presence that watches the pod or node. It is in the Failover's namespace.
	// +kubebuilder:validation:MaxLength=63
	// +kubebuilder:validation:XValidation:rule="self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')",message="spec.presence must be the name of a servers Presence in this namespace"
	// +required
	Presence string `json:"presence"`
	// Rollcall moves the clients of this pod. The pod is in the Failover's namespace. If spec.scope is Node, this
	// field names the node.
	// +kubebuilder:validation:MaxLength=253
	// +kubebuilder:validation:XValidation:rule="self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')",message="spec.server must be the name of a pod in this namespace, such as server-2"
	// +required
	Server string `json:"server"`
	// With Pod, the Failover moves one pod's clients. With Node, it moves the clients of all pods on a failed node.
	// Absent: Pod.
	// +optional
	Scope FailoverScope `json:"scope,omitempty"`
	// The ID of the server process to move clients from. Absent: the process running when the controller
	// first sees the Failover.
	// +kubebuilder:validation:MaxLength=253
	// +optional
	Incarnation string `json:"incarnation,omitempty"`
	// Why the clients move. The pod is Overloaded (which includes a hang), Dead, Slow, or Stuck (one of its processes
	// hangs). With Surplus, a busy pod gives up part of its load. With Returned, a new or recovered pod gets its share.
	// With Rebalance, the pod has long had more clients than the others. With Drain, a user has asked for the move.
	// +kubebuilder:default=Drain
	// +optional
	Reason FailoverReason `json:"reason,omitempty"`
	// With Automatic, Rollcall moves the clients. With Advise, it only records what it would do. Rollcall sets this
	// field in each Failover that it creates. Absent: the Presence's mode decides, but a Failover with the reason Drain
	// always moves clients.
	// +kubebuilder:validation:Schemaless
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:Enum=Automatic;Advise
	// +optional
	Mode FailoverMode `json:"mode,omitempty"`
	// Describes the server's state at the time of the decision.
	// +kubebuilder:validation:MaxLength=1024
	// +optional
	Evidence string `json:"evidence,omitempty"`
	// How many clients the server had when it was last healthy.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Clients int32 `json:"clients,omitempty"`
	// How many clients to move at most. Absent: all.
	// +kubebuilder:validation:Minimum=1
	// +optional
	Count *int32 `json:"count,omitempty"`
	// How many connections the pod keeps. Rollcall closes the others, and the pod stays in its Services. Not for
	// heartbeat servers.
	// +kubebuilder:validation:Minimum=1
	// +optional
	Keep *int32 `json:"keep,omitempty"`
	// How many clients had moved from spec.incarnation to other servers before this Failover. status.moved
	// excludes them.
	// +kubebuilder:validation:Minimum=0
	// +optional
	TakenOver int32 `json:"takenOver,omitempty"`
	// The servers that receive the clients. Empty: the controller chooses them.
	// +kubebuilder:validation:MaxItems=64
	// +listType=map
	// +listMapKey=server
	// +optional
	Targets []FailoverTarget `json:"targets,omitempty"`
	// When the first evidence of the fault was seen.
	// +optional
	DetectedAt *metav1.MicroTime `json:"detectedAt,omitempty"`
}

// FailoverTarget is a server that receives clients.
type FailoverTarget struct {
	// A pod that receives clients, in the same namespace.
	// +kubebuilder:validation:MaxLength=253
	// +kubebuilder:validation:XValidation:rule="self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')",message="targets.server must be the name of a pod in this namespace, such as server-1"
	Server string `json:"server"`
	// The pod's share of the clients, relative to the other weights. 0: no clients.
	// +kubebuilder:validation:Minimum=0
	// +kubebuilder:validation:Maximum=1000000
	Weight int32 `json:"weight"`
}

// FailoverStatus shows the progress and result of the move.
type FailoverStatus struct {
	// The generation of the spec that this status belongs to.
	// +optional
	ObservedGeneration int64 `json:"observedGeneration,omitempty"`
	// How many pods receive the moved clients.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Receivers int32 `json:"receivers"`
	// How many clients have left the pod. For a heartbeat server, only the clients that have reached another one count.
	// For a node, this is the number of connections that Rollcall has closed.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Moved int32 `json:"moved"`
	// The moved clients, counted by why they left.
	// +optional
	MovedBy MovedBy `json:"movedBy,omitempty,omitzero"`
	// How many clients are still expected to move.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Pending int32 `json:"pending"`
	// How many MQTT clients of a heartbeat server went Offline instead of moving. Always 0 for other pods, and if
	// spec.count is set.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Lost int32 `json:"lost"`
	// When the first evidence of the fault was seen.
	// +optional
	DetectedAt *metav1.MicroTime `json:"detectedAt,omitempty"`
	// When the controller first acted on this Failover.
	// +optional
	DecidedAt *metav1.MicroTime `json:"decidedAt,omitempty"`
	// When the first client was known to have moved.
	// +optional
	FirstMovedAt *metav1.MicroTime `json:"firstMovedAt,omitempty"`
	// When the condition Processing became False.
	// +optional
	CompletedAt *metav1.MicroTime `json:"completedAt,omitempty"`
	// The order for the severer, which closes connections on the server's node. Absent: nothing.
	// +optional
	Sever *SeverOrder `json:"sever,omitempty"`
	// What the severer has done. Only the severer writes it.
	// +optional
	Severed *Severed `json:"severed,omitempty"`
	// Which pod gets the unread requests, or why none does. Only with failover.handover.
	// +optional
	Handover HandoverStatus `json:"handover,omitempty,omitzero"`
	// Only if spec.scope is Node: the endpoints and connections of the node's pods.
	// +optional
	Node *NodeFailoverStatus `json:"node,omitempty"`
	// Why the pod hangs. Only if spec.reason is Overloaded or Stuck.
	// +optional
	Cause *HangCause `json:"cause,omitempty"`
	// What the clients of all pods of the Presence got before and after the move. Absent for nodes, heartbeat servers
	// and Advise, for the pods of a failed node, and without a severer.
	// +optional
	Impact *FailoverImpact `json:"impact,omitempty"`
	// The conditions Processing, Succeeded and Severing.
	// +listType=map
	// +listMapKey=type
	// +optional
	Conditions []metav1.Condition `json:"conditions,omitempty"`
}

// FailoverImpact says what a Failover has done for the clients of a Presence.
type FailoverImpact struct {
	// When the move began. A Failover can wait before that.
	StartedAt metav1.Time `json:"startedAt"`
	// At that time.
	Before ClientExperience `json:"before"`
	// About 20 s later. Absent until then. If the move is undone: at that moment, and only for the other pods.
	// +optional
	After *ClientExperience `json:"after,omitempty"`
	// True if the move was a test, and the trouble has followed the clients to their next pod. The pod wasn't the cause then.
	// +optional
	TroubleFollowed bool `json:"troubleFollowed,omitempty"`
}

// ClientExperience says what the clients of some pods get.
type ClientExperience struct {
	// How many requests have ended in the last 10 s.
	// +kubebuilder:validation:Minimum=0
	Requests int32 `json:"requests"`
	// How many of them got no good answer. They were abandoned or dropped, or got a 4xx or a 5xx.
	// +kubebuilder:validation:Minimum=0
	Failed int32 `json:"failed"`
	// How long a typical client has waited for its answer.
	Wait metav1.Duration `json:"wait"`
	// How many clients have waited for a second or more, and still wait.
	// +kubebuilder:validation:Minimum=0
	Waiting int32 `json:"waiting"`
}

// HandoverStatus is the state of the handovers of a Presence. All its running Failovers share one receiver.
type HandoverStatus struct {
	// The pod that gets the requests.
	// +kubebuilder:validation:MaxLength=253
	// +optional
	Receiver string `json:"receiver,omitempty"`
	// The receiver's UID.
	// +optional
	ReceiverUID types.UID `json:"receiverUID,omitempty"`
	// How often the receiver's containers had restarted when it was chosen.
	// +kubebuilder:validation:Minimum=0
	// +optional
	ReceiverRestarts int32 `json:"receiverRestarts,omitempty"`
	// True if the receiver has stalled or ended. That ends all handovers of the Presence until its pods recover.
	// +optional
	ReceiverFailed bool `json:"receiverFailed,omitempty"`
	// Why no request is handed over. Absent: the controller allows it.
	// +kubebuilder:validation:MaxLength=1024
	// +optional
	Message string `json:"message,omitempty"`
}

// HandoverOrder asks the severer to hand unread HTTP requests to one other pod.
type HandoverOrder struct {
	// The UID of the only pod that may get them.
	ReceiverUID types.UID `json:"receiverUID"`
	// Requests to hand over per second.
	// +kubebuilder:validation:Minimum=0
	RequestsPerSecond int32 `json:"requestsPerSecond"`
	// True if the receiver may be the last ready pod of a Service.
	// +optional
	ToLastPod bool `json:"toLastPod,omitempty"`
	// True while the pod stays in its Services, because a request may have blocked it, or a caller has picked it by its
	// address. The severer then closes no connection, and only hands the other requests over.
	// +optional
	InService bool `json:"inService,omitempty"`
}

// DrainOrder asks the severer to send the HTTP clients of a pod elsewhere, without failing a request.
type DrainOrder struct {
	// Connections to drain per second.
	// +kubebuilder:validation:Minimum=0
	ConnectionsPerSecond int32 `json:"connectionsPerSecond"`
	// True if the pod answers. It then gets the last request of each HTTP/1.x connection itself. Absent: if it
	// answers no client, the receiver of sever.handover gets these requests.
	// +optional
	ToAnyPod bool `json:"toAnyPod,omitempty"`
}

// SessionOrder asks the severer to close the sessions of a pod, such as its WebSockets.
type SessionOrder struct {
	// Sessions to close per second.
	// +kubebuilder:validation:Minimum=0
	PerSecond int32 `json:"perSecond"`
	// How long the severer must see that most sessions are served late. Absent: they close at once.
	// +optional
	After *metav1.Duration `json:"after,omitempty"`
	// True if the pod has answered nothing for that long. The sessions then close unless its sockets show progress.
	// +optional
	HasStalled bool `json:"hasStalled,omitempty"`
	// If set, the severer closes only this many sessions. They show whether the other pods answer sooner.
	// +kubebuilder:validation:Minimum=0
	// +optional
	SampleSize int32 `json:"sampleSize,omitempty"`
}

// MovedBy counts the moved clients by what made them leave.
type MovedBy struct {
	// Clients that the server told to leave.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Directive int32 `json:"directive"`
	// Clients that left on their own, because answers were late or the connection broke.
	// +kubebuilder:validation:Minimum=0
	// +optional
	OwnTimeout int32 `json:"ownTimeout"`
	// Clients whose connections the severer closed.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Severed int32 `json:"severed"`
}

// SeverOrder asks the severer on one node to close the client connections of one pod. It expires
// within seconds if the controller doesn't renew it, so no connections are closed while no
// controller runs.
type SeverOrder struct {
	// The namespace of the severer's Rollcall installation.
	// +kubebuilder:validation:MaxLength=63
	Installation string `json:"installation"`
	// The node that the pod runs on.
	// +kubebuilder:validation:MaxLength=253
	Node string `json:"node"`
	// The pod's UID.
	PodUID types.UID `json:"podUID"`
	// The port that clients connect to.
	// +kubebuilder:validation:XIntOrString
	Port intstr.IntOrString `json:"port"`
	// The other ports that Services route to.
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=128
	// +optional
	OtherPorts []int32 `json:"otherPorts,omitempty"`
	// How the pod is taken out of service, as in the Presence. Absent: Label.
	// +optional
	Divert DivertMode `json:"divert,omitempty"`
	// Connections to close per second after sever.firstWave. 0: the severer watches the connections, and
	// closes only those that sever.gentlePerSecond allows.
	// +kubebuilder:validation:Minimum=0
	ClientsPerSecond int32 `json:"clientsPerSecond"`
	// How many connections may be closed in the first batch.
	// +kubebuilder:validation:Minimum=0
	// +optional
	FirstWave int32 `json:"firstWave,omitempty"`
	// How long the server's sockets must show no progress before the severer closes a batch. Absent: the
	// severer doesn't check.
	// +optional
	After *metav1.Duration `json:"after,omitempty"`
	// The same for a request that the server has read. Absent: 60s for a GET or a HEAD. The others stay open.
	// +optional
	RunningRequestsAfter *metav1.Duration `json:"runningRequestsAfter,omitempty"`
	// Connections to close per second although the server makes progress. Only those of a hung process
	// qualify. Absent: they stay open.
	// +kubebuilder:validation:Minimum=0
	// +optional
	GentlePerSecond int32 `json:"gentlePerSecond,omitempty"`
	// How long connections must wait for a hung process before the severer closes them, although other
	// processes of the pod work. Absent: they stay open.
	// +optional
	StuckAfter *metav1.Duration `json:"stuckAfter,omitempty"`
	// Which pod gets the unread HTTP requests, and how fast. Absent: none does.
	// +optional
	Handover HandoverOrder `json:"handover,omitempty,omitzero"`
	// How fast the severer drains HTTP connections. Absent: it drains none.
	// +optional
	Drain DrainOrder `json:"drain,omitempty,omitzero"`
	// When and how fast the severer closes sessions (failover.moveSessions). Absent: they count as other connections.
	// +optional
	Sessions SessionOrder `json:"sessions,omitempty,omitzero"`
	// True if any pod can serve any caller: see servers.interchangeable of the Presence.
	// +optional
	Interchangeable bool `json:"interchangeable,omitempty"`
	// The Services that an ingress or a gateway balances: see status.routedServices of the Presence.
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=128
	// +optional
	RoutedServices []string `json:"routedServices,omitempty"`
	// When the controller last renewed this order. It is valid for 5 s.
	RenewedAt metav1.MicroTime `json:"renewedAt"`
}

// SeverOrderGood is how long a SeverOrder stays valid, counted from when the severer saw its last renewal.
const SeverOrderGood = 5 * time.Second

// Severed is what the severer has done about one Failover.
type Severed struct {
	// The severer's node.
	// +kubebuilder:validation:MaxLength=253
	Node string `json:"node"`
	// The port on which connections were closed.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Port int32 `json:"port,omitempty"`
	// How many connections the severer has closed.
	// +kubebuilder:validation:Minimum=0
	Connections int32 `json:"connections"`
	// How many of them had a request that went to another pod (failover.handover).
	// +kubebuilder:validation:Minimum=0
	// +optional
	HandedOver int32 `json:"handedOver,omitempty"`
	// How many requests that went to another pod got no complete answer. Their clients got a reset, or had left.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Unanswered int32 `json:"unanswered,omitempty"`
	// How many of the closed connections were drained instead: their clients were told to send the next requests elsewhere.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Drained int32 `json:"drained,omitempty"`
	// How many of them were closed as sessions (failover.moveSessions).
	// +kubebuilder:validation:Minimum=0
	// +optional
	Sessions int32 `json:"sessions,omitempty"`
	// How many were reset with unread data, because a handover wasn't proven safe.
	// +kubebuilder:validation:Minimum=0
	// +optional
	NotHandedOver int32 `json:"notHandedOver,omitempty"`
	// The last error that kept the severer from handing requests over.
	// +kubebuilder:validation:MaxLength=256
	// +optional
	HandoverProblem string `json:"handoverProblem,omitempty"`
	// How many client connections were left at the severer's last check.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Remaining int32 `json:"remaining"`
	// When the severer closed the first connection.
	// +optional
	FirstAt *metav1.MicroTime `json:"firstAt,omitempty"`
	// When the severer closed the latest connection.
	// +optional
	LastAt *metav1.MicroTime `json:"lastAt,omitempty"`
}
