// Package effect describes, as data, everything that the controller does. Package core decides on effects, and
// package controllers/execute carries them out.
package effect

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// ExecutionTimeout is the time limit for carrying out an effect, including retries. If the effect is still
// needed after that, package core requests it again.
const ExecutionTimeout = 10 * time.Second

// FieldManager is the field manager name with which the controller writes to the API server.
const FieldManager = "rollcall-controller"

// Effect is one action of the controller. Package core requests it in every decision until it sees the
// result.
type Effect interface {
	// Key identifies what the effect changes. Only one effect per key runs at a time.
	Key() string
}

// Result is the outcome of an effect.
type Result struct {
	// Request is the effect that has ended.
	Request Envelope `json:"Of"`
	// Error is why the effect failed, and empty if it succeeded. IsForbiddenError is true if the controller lacks a
	// permission.
	Error            string `json:"Error,omitempty"`
	IsForbiddenError bool   `json:"Forbidden,omitempty"`
	// IsPermanentError is true if a retry wouldn't help.
	IsPermanentError bool `json:"Final,omitempty"`
	// NeverBegan is true if the effect has failed without running, so that it can't have changed anything.
	NeverBegan bool `json:"NeverBegan,omitempty"`
	// Failover is the object that the API server returned for CreateFailover or WriteFailoverStatus.
	Failover *v1alpha1.Failover `json:"Failover,omitempty"`
	// ResourceVersion is the resource version of the Presence after WritePresenceStatus.
	ResourceVersion string `json:"Version,omitempty"`
	// SessionCount is the result of CountSessions, or how many clients ExpireOrphans has marked offline.
	SessionCount int `json:"Count,omitempty"`
	// ServerInstances is the result of ListServerInstances.
	ServerInstances []record.ServerInstance `json:"Lives,omitempty"`
	// NextOrphanCheckAt is when to run ExpireOrphans again. It is zero if the lost server has no clients
	// left.
	NextOrphanCheckAt time.Time `json:"Next,omitzero"`
	// Confirmed is the result of the effects that have a yes-or-no outcome. They share one field,
	// because recordings have only one. It is true after:
	//   - CheckPermission, if the action is allowed.
	//   - ReadWorkloadSelector, if the selector requires the label AcceptingLabel.
	//   - TestAdmission, if admission works.
	//   - UpdateTaint and EvictPod, if the object was changed.
	Confirmed bool `json:"Yes,omitempty"`
	// SelectorImmutable is set by ReadWorkloadSelector if the API server rejects changes of the selector.
	SelectorImmutable bool `json:"Fixed,omitempty"`
	// Refusal is set by EvictPod and TestEviction if a disruption budget or admission forbids the eviction.
	Refusal string `json:"Refusal,omitempty"`
}

// Failed reports whether the effect failed.
func (r Result) Failed() bool { return r.Error != "" }

// CreateFailover creates the Failover object that records a decision to move clients. The controller moves no
// client before this object exists, except that the pods of several failed nodes leave their Services.
type CreateFailover struct {
	Failover *v1alpha1.Failover `json:"Failover"`
}

// WriteFailoverStatus writes the status of a Failover.
type WriteFailoverStatus struct {
	Failover *v1alpha1.Failover `json:"Failover"`
	// IsUrgentChange is true if the status has changed in more than its client counts, so the write must not
	// be delayed.
	IsUrgentChange bool `json:"News,omitempty"`
	// FailoverAlreadyEnded is true if an earlier status write has already marked the Failover as finished.
	FailoverAlreadyEnded bool `json:"Ended,omitempty"`
	// ReplacesStaleOrder is true if the API server has a batched order that must not be used any more. No batched order is
	// renewed until this write is done.
	ReplacesStaleOrder bool `json:"ReplacesStaleOrder,omitempty"`
}

// DeleteFailover deletes an old Failover.
type DeleteFailover struct {
	Failover types.NamespacedName `json:"Failover"`
	UID      types.UID            `json:"UID"`
}

// PutDirective writes a directive to etcd. A directive instructs a server to send its clients elsewhere, or
// to refuse new clients.
type PutDirective struct {
	Pod       string           `json:"Server"`
	Directive record.Directive `json:"Directive"`
	// FailureDetectedAt is when the pod's failure was first observed. It is zero unless this directive
	// starts a Failover.
	FailureDetectedAt time.Time `json:"Detected,omitzero"`
	// IsUpdate is true if the directive may only replace one of the same Failover. Another Failover may just have
	// taken over.
	IsUpdate bool `json:"IsUpdate,omitempty"`
}

// DeleteDirective deletes the directive of a pod.
type DeleteDirective struct {
	Pod          string `json:"Server"`
	FailoverName string `json:"Failover"` // the Failover that wrote the directive, as "namespace/name"
	// Reason is why the directive is deleted. It is only logged.
	Reason string `json:"Because"`
	// ReturnPodToService is true if the pod must be put back in service before the directive is deleted. It
	// is set if no Presence selects the pod any more, because nothing else would restore the pod.
	ReturnPodToService bool `json:"Restore,omitempty"`
	// VerifyFailoverGone is true if the directive may only be deleted after the API server has confirmed that
	// its Failover doesn't exist. The informer cache may be out of date.
	VerifyFailoverGone bool `json:"Confirm,omitempty"`
}

// CountSessions counts the client sessions that etcd still lists for one instance of a server.
type CountSessions struct {
	Failover    types.NamespacedName `json:"Failover"`
	Server      string               `json:"Server"`
	Incarnation string               `json:"Incarnation"`
	// LastClientMovedAt is when a client had last moved at the time of this request. The controller discards
	// the count if another client moves before the result arrives.
	LastClientMovedAt time.Time `json:"Since"`
}

// ListServerInstances reads from etcd which server instances have client sessions.
type ListServerInstances struct{}

// ExpireOrphans marks the clients of a lost server as offline if they haven't reconnected to another server
// in time.
type ExpireOrphans struct {
	Server      string `json:"Server"`
	Incarnation string `json:"Incarnation"`
	// ServerLostAt is when the server was lost. ReconnectGraceStart is the start of the grace period in which
	// its clients may reconnect to another server.
	ServerLostAt        time.Time `json:"Lost"`
	ReconnectGraceStart time.Time `json:"From"`
	// FailoverActive is true while a Failover is moving the lost server's clients. FailoverEndedAt is when
	// the server's last Failover ended.
	FailoverActive  bool          `json:"Moving"`
	FailoverEndedAt time.Time     `json:"Moved,omitzero"`
	FailoverBrake   verdict.Brake `json:"Brake"`
	// The next two fields apply to clients, but not to agents. If ClientGraceStart isn't zero, it replaces
	// ReconnectGraceStart. If ClientsIgnoreFailover is true, the grace period doesn't wait for the Failover to end.
	ClientGraceStart      time.Time `json:"ClientsFrom,omitzero"`
	ClientsIgnoreFailover bool      `json:"Gone,omitempty"`
	// PoliciesByPresence holds the ClientPolicy of each Presence of clients, by "namespace/name".
	PoliciesByPresence map[string]ClientPolicy `json:"Policies"`
}

// ClientPolicy defines when a client of a Presence counts as offline.
type ClientPolicy struct {
	verdict.ClientPolicy
	// OfflineRetention is how long etcd keeps the record of an offline client.
	OfflineRetention time.Duration `json:"Retention"`
}

// SetAcceptingLabel sets the label AcceptingLabel of a pod, which Services select.
type SetAcceptingLabel struct {
	Pod   string    `json:"Server"`
	UID   types.UID `json:"UID"`
	Value string    `json:"Value"`
}

// SetReadinessGate sets the condition AcceptingGate of a pod.
type SetReadinessGate struct {
	Pod    string                 `json:"Server"`
	UID    types.UID              `json:"UID"`
	Status corev1.ConditionStatus `json:"Status"`
}

// SetOutOfService writes the annotation of an EndpointSlice that lists the pods that must receive no new
// clients.
type SetOutOfService struct {
	Slice types.NamespacedName `json:"Slice"`
	// Pods are the pods that are out of service. If there are none, the annotation is removed.
	Pods []types.UID `json:"Pods,omitempty"`
	// ForceSliceResync is true if a pod returns to service. Kubernetes must then rewrite the slice, to mark
	// the pod's endpoint as ready again.
	ForceSliceResync bool `json:"Resync,omitempty"`
}

// TestAdmission checks with a dry run that annotating an EndpointSlice makes the admission policy or webhook
// mark the pod's endpoint as not ready.
type TestAdmission struct {
	Slice types.NamespacedName `json:"Slice"`
	Pod   types.UID            `json:"Pod"`
}

// EvictPod evicts a pod.
type EvictPod struct {
	Pod      string    `json:"Server"`
	UID      types.UID `json:"UID"`
	Presence ObjectRef `json:"Presence"`
	// IsCounted is true if the eviction counts toward failover.restart.maxPerHour.
	IsCounted bool `json:"InService,omitempty"`
}

// TestEviction checks with a dry run whether the API server would evict a pod.
type TestEviction struct {
	Pod         string    `json:"Server"`
	UID         types.UID `json:"UID"`
	PresenceUID types.UID `json:"PresenceUID"`
}

// UpdateTaint changes the taint of a dead node.
type UpdateTaint struct {
	Node string  `json:"Node"`
	Op   TaintOp `json:"Deed"`
	// Presence is the Presence that requests the taint. It is empty if no Presence does any more.
	Presence ObjectRef   `json:"Presence"`
	Verdict  NodeVerdict `json:"Verdict"`
}

// NodeVerdict is the state of a node, and the evidence for it.
type NodeVerdict struct {
	State   verdict.State `json:"State"`
	Message string        `json:"Message"`
}

// TaintOp is the change that UpdateTaint makes to a node.
type TaintOp string

const (
	// TaintAdd adds the taint.
	TaintAdd TaintOp = "put"
	// TaintRemove removes the taint of this installation.
	TaintRemove TaintOp = "take"
	// TaintRemoveAnnotation removes a stale annotation that claims that this Rollcall installation has
	// tainted the node. It doesn't change the node's taints.
	TaintRemoveAnnotation TaintOp = "disown"
)

// SetNodeCondition sets the condition v1alpha1.NodeDead of a node.
type SetNodeCondition struct {
	Node    string `json:"Node"`
	Dead    bool   `json:"Dead"`
	Reason  string `json:"Reason"`
	Message string `json:"Message"`
}

// WritePresenceStatus writes the status of a Presence.
type WritePresenceStatus struct {
	Presence types.NamespacedName    `json:"Presence"`
	UID      types.UID               `json:"UID"`
	Status   v1alpha1.PresenceStatus `json:"Status"`
	// OverwrittenByManager is the field manager of another program that has overwritten the status. It is
	// empty if the status wasn't overwritten.
	OverwrittenByManager string `json:"Overwritten,omitempty"`
}

// PutCheckpoint writes state about a pod to etcd, so that the state survives a change of leader. Either
// FallbackAssignment or FlapPenalty is set.
type PutCheckpoint struct {
	Pod                string                          `json:"Server"`
	FallbackAssignment *record.FallbackProbeAssignment `json:"Assignment,omitempty"`
	FlapPenalty        *record.FlapPenalty             `json:"Penalty,omitempty"`
}

// DeleteCheckpoint deletes a checkpoint record about a pod from etcd.
type DeleteCheckpoint struct {
	Pod  string         `json:"Server"`
	Kind CheckpointKind `json:"What"`
}

// CheckpointKind is a kind of record that a leader stores for the next leader.
type CheckpointKind string

const (
	// CheckpointFallbackAssignment is the record that lists which observers probe a pod in place of
	// missing agents.
	CheckpointFallbackAssignment CheckpointKind = "assignment"
	// CheckpointFlapPenalty records how often a pod has failed.
	CheckpointFlapPenalty CheckpointKind = "penalty"
	// CheckpointPendingFailback is the record that marks a recovered pod as waiting for clients to be
	// moved back to it.
	CheckpointPendingFailback CheckpointKind = "due"
)

// RevokeLeadership removes all controllers on a dead node from the leader election, both the current leader
// and waiting candidates.
type RevokeLeadership struct {
	Node string `json:"Node"`
	// Pods are the names of Rollcall's pods on the dead node. A controller uses its pod name as its identity
	// in the leader election.
	Pods []string `json:"Pods"`
}

// CheckPermission asks the API server whether the controller may do something.
type CheckPermission struct {
	Verb        string `json:"Verb"`
	Resource    string `json:"Resource"`
	Subresource string `json:"Subresource"`
}

// ReadWorkloadSelector reads whether the selector of a workload requires the label AcceptingLabel.
type ReadWorkloadSelector struct {
	cluster.Workload
}

// StateChanged logs that the state of a pod has changed.
type StateChanged struct {
	Presence string `json:"Presence"`
	Pod      string `json:"Server"`
	OldState string `json:"From"`
	NewState string `json:"To"`
	Reason   string `json:"Reason"`
	Evidence string `json:"Evidence"`
	// Event is the Kubernetes Event to send about the state change. It is nil if the change is only logged.
	Event *Event `json:"Event,omitempty"`
}

// Event is a Kubernetes Event. The fields are those of an Event of the API group events.k8s.io.
type Event struct {
	Regarding ObjectRef `json:"Regarding"`
	Related   ObjectRef `json:"Related"`
	Type      string    `json:"Type"`
	Reason    string    `json:"Reason"`
	Action    string    `json:"Action"`
	Note      string    `json:"Note"`
}

// ObjectRef names an object in an Event.
type ObjectRef struct {
	Kind      string    `json:"Kind"`
	Namespace string    `json:"Namespace"`
	Name      string    `json:"Name"`
	UID       types.UID `json:"UID"`
}

// RefOf returns a reference to an object of the given kind.
func RefOf(kind string, o metav1.Object) ObjectRef {
	return ObjectRef{kind, o.GetNamespace(), o.GetName(), o.GetUID()}
}

// Key implements Effect.
func (e CreateFailover) Key() string {
	return "createFailover " + e.Failover.Namespace + "/" + e.Failover.Spec.Server
}

// Key implements Effect.
func (e WriteFailoverStatus) Key() string {
	return "failoverStatus " + e.Failover.Namespace + "/" + e.Failover.Name
}

// Key implements Effect.
func (e DeleteFailover) Key() string { return "pruneFailovers " + e.Failover.String() }

// Key implements Effect. PutDirective and DeleteDirective have the same key, because they change the same
// etcd record.
func (e PutDirective) Key() string { return "directive " + e.Pod }

// Key implements Effect.
func (e DeleteDirective) Key() string { return "directive " + e.Pod }

// Key implements Effect.
func (e CountSessions) Key() string { return "countSessions " + e.Failover.String() }

// Key implements Effect.
func (e ListServerInstances) Key() string { return "lives" }

// Key implements Effect.
func (e ExpireOrphans) Key() string { return "sweep " + e.Server + " " + e.Incarnation }

// Key implements Effect.
func (e SetAcceptingLabel) Key() string { return "label " + e.Pod }

// Key implements Effect.
func (e SetReadinessGate) Key() string { return "gate " + e.Pod }

// Key implements Effect.
func (e SetOutOfService) Key() string { return "endpoints " + e.Slice.String() }

// Key implements Effect.
func (e TestAdmission) Key() string { return "admission" }

// Key implements Effect.
func (e EvictPod) Key() string { return "evict " + e.Pod }

// Key implements Effect.
func (e TestEviction) Key() string { return "testEviction " + e.Pod }

// Key implements Effect.
func (e UpdateTaint) Key() string { return "taint " + e.Node }

// Key implements Effect.
func (e SetNodeCondition) Key() string { return "markNode " + e.Node }

// Key implements Effect.
func (e WritePresenceStatus) Key() string { return "presenceStatus " + e.Presence.String() }

// Key implements Effect.
func (e PutCheckpoint) Key() string {
	if e.FallbackAssignment != nil {
		return "keep assignment " + e.Pod
	}
	return "keep penalty " + e.Pod
}

// Key implements Effect.
func (e DeleteCheckpoint) Key() string { return "keep " + string(e.Kind) + " " + e.Pod }

// Key implements Effect.
func (e RevokeLeadership) Key() string { return "unseat " + e.Node }

// Key implements Effect.
func (e CheckPermission) Key() string {
	return "permission " + e.Verb + " " + e.Resource + "/" + e.Subresource
}

// Key implements Effect.
func (e ReadWorkloadSelector) Key() string { return "workload " + string(e.UID) }

// Key implements Effect.
func (e StateChanged) Key() string { return "state " + e.Pod + " " + e.NewState }

// Key implements Effect.
func (e Event) Key() string {
	return "event " + e.Reason + " " + e.Regarding.Namespace + "/" + e.Regarding.Name + " " + e.Note
}
