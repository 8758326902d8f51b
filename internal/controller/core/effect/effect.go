// Package effect describes, as data, everything that the controller does. Package core
// decides on effects, and package controllers carries them out.
package effect

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// ExecutionTimeout is how long an effect may take, with all attempts. If it is still needed after that, package
// core asks for it again.
const ExecutionTimeout = 10 * time.Second

// FieldManager owns everything that the controllers write to the API server.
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
	// Failover is the object after CreateFailover and WriteFailoverStatus.
	Failover *v1alpha1.Failover `json:"Failover,omitempty"`
	// ResourceVersion is the resource version of the Presence after WritePresenceStatus.
	ResourceVersion string `json:"Version,omitempty"`
	// SessionCount is the result of CountSessions.
	SessionCount int `json:"Count,omitempty"`
	// ServerInstances is the result of ListServerInstances.
	ServerInstances []record.ServerInstance `json:"Lives,omitempty"`
	// NextOrphanCheckAt is when to repeat ExpireOrphans. It is zero if no client is left.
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
}

// Failed reports whether the effect failed.
func (r Result) Failed() bool { return r.Error != "" }

// CreateFailover creates the Failover object that records a decision. It precedes every other effect of that
// decision.
type CreateFailover struct {
	Failover *v1alpha1.Failover `json:"Failover"`
}

// WriteFailoverStatus writes the status of a Failover.
type WriteFailoverStatus struct {
	Failover *v1alpha1.Failover `json:"Failover"`
	// IsUrgentChange is true if the status has changed in more than its counts.
	IsUrgentChange bool `json:"News,omitempty"`
	// FailoverAlreadyEnded is true if an earlier write has ended the Failover.
	FailoverAlreadyEnded bool `json:"Ended,omitempty"`
}

// DeleteFailover deletes an old Failover.
type DeleteFailover struct {
	Failover types.NamespacedName `json:"Failover"`
	UID      types.UID            `json:"UID"`
}

// PutDirective writes the directive of a server into etcd, where the server reads it.
type PutDirective struct {
	Server    string           `json:"Server"`
	Directive record.Directive `json:"Directive"`
	// FailureDetectedAt is when the first evidence of the fault was seen. It is zero if the directive
	// doesn't begin a Failover.
	FailureDetectedAt time.Time `json:"Detected,omitzero"`
}

// DeleteDirective deletes the directive of a server.
type DeleteDirective struct {
	Server       string `json:"Server"`
	FailoverName string `json:"Failover"` // the Failover that the directive names
	// Reason is why the directive is deleted. It is only logged.
	Reason string `json:"Because"`
	// ReturnPodToService puts the pod back in service first, because no Presence selects it any more.
	ReturnPodToService bool `json:"Restore,omitempty"`
	// VerifyFailoverGone makes the executor check first that the API server has no such Failover, because the
	// cache may be out of date.
	VerifyFailoverGone bool `json:"Confirm,omitempty"`
}

// CountSessions counts the clients that etcd still has on one incarnation of a server.
type CountSessions struct {
	Failover    types.NamespacedName `json:"Failover"`
	Server      string               `json:"Server"`
	Incarnation string               `json:"Incarnation"`
	// LastClientMovedAt is when a client last moved. The count is ignored if another client has moved in the
	// meantime.
	LastClientMovedAt time.Time `json:"Since"`
}

// ListServerInstances reads from etcd which server instances have client sessions.
type ListServerInstances struct{}

// ExpireOrphans marks clients of a lost server as offline if they haven't reached another server in time.
type ExpireOrphans struct {
	Server      string `json:"Server"`
	Incarnation string `json:"Incarnation"`
	// ServerLostAt is when the server was lost. ReconnectGraceStart is when the clients' time to reconnect begins.
	ServerLostAt        time.Time `json:"Lost"`
	ReconnectGraceStart time.Time `json:"From"`
	// FailoverActive is true while a Failover moves the clients. FailoverEndedAt is when the last such
	// Failover ended.
	FailoverActive  bool          `json:"Moving"`
	FailoverEndedAt time.Time     `json:"Moved,omitzero"`
	FailoverBrake   verdict.Brake `json:"Brake"`
	// PoliciesByPresence are the policies of the Presences for clients, by "namespace/name".
	PoliciesByPresence map[string]ClientPolicy `json:"Policies"`
}

// ClientPolicy defines when a client of a Presence counts as offline.
type ClientPolicy struct {
	verdict.ClientPolicy `snapshot:"ClientPolicy"`
	// OfflineRetention is how long etcd keeps the record of an offline client.
	OfflineRetention time.Duration `json:"Retention"`
}

// SetAcceptingLabel sets the label AcceptingLabel of a pod, which Services select.
type SetAcceptingLabel struct {
	Server string    `json:"Server"`
	UID    types.UID `json:"UID"`
	Value  string    `json:"Value"`
}

// SetReadinessGate sets the condition AcceptingGate of a pod.
type SetReadinessGate struct {
	Server string                 `json:"Server"`
	UID    types.UID              `json:"UID"`
	Status corev1.ConditionStatus `json:"Status"`
}

// SetOutOfService names the pods that are out of service in the annotation of an EndpointSlice.
type SetOutOfService struct {
	Slice types.NamespacedName `json:"Slice"`
	// Pods are the pods that are out of service. If there are none, the annotation is removed.
	Pods []types.UID `json:"Pods,omitempty"`
	// ForceSliceResync is true if a pod returns to service, so Kubernetes must write the slice again.
	ForceSliceResync bool `json:"Resync,omitempty"`
}

// TestAdmission finds out with a dry run whether the annotation would take a pod out of service.
type TestAdmission struct {
	Slice types.NamespacedName `json:"Slice"`
	Pod   types.UID            `json:"Pod"`
}

// EvictPod evicts a pod.
type EvictPod struct {
	Server   string    `json:"Server"`
	UID      types.UID `json:"UID"`
	Presence ObjectRef `json:"Presence"`
}

// UpdateTaint changes the taint of a dead node.
type UpdateTaint struct {
	Node string  `json:"Node"`
	Op   TaintOp `json:"Deed"`
	// Presence is the Presence that requests the taint. It is empty if no Presence does any more.
	Presence ObjectRef       `json:"Presence"`
	Verdict  verdict.Verdict `json:"Verdict"`
}

// TaintOp is the change that UpdateTaint makes to a node.
type TaintOp string

const (
	// TaintAdd adds the taint.
	TaintAdd TaintOp = "put"
	// TaintRemove removes the taint of this installation.
	TaintRemove TaintOp = "take"
	// TaintRemoveAnnotation removes only the annotation that names this installation, because the
	// installation didn't add the taint.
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
	// OverwrittenByManager names the program that has overwritten the status. It is empty if none has.
	OverwrittenByManager string `json:"Overwritten,omitempty"`
}

// PutCheckpoint writes into etcd what the next leader must know about a server. Either FallbackAssignment or FlapPenalty
// is set.
type PutCheckpoint struct {
	Server             string                          `json:"Server"`
	FallbackAssignment *record.FallbackProbeAssignment `json:"Assignment,omitempty"`
	FlapPenalty        *record.FlapPenalty             `json:"Penalty,omitempty"`
}

// DeleteCheckpoint deletes a checkpoint record about a server from etcd.
type DeleteCheckpoint struct {
	Server string         `json:"Server"`
	Kind   CheckpointKind `json:"What"`
}

// CheckpointKind is a kind of record that a leader stores for the next leader.
type CheckpointKind string

const (
	// CheckpointFallbackAssignment lists the fallback observers of a server.
	CheckpointFallbackAssignment CheckpointKind = "assignment"
	// CheckpointFlapPenalty records how often a server has failed.
	CheckpointFlapPenalty CheckpointKind = "penalty"
	// CheckpointPendingFailback records that a server should get clients back.
	CheckpointPendingFailback CheckpointKind = "due"
)

// RevokeLeadership removes the controllers on a dead node from the leader election: the leader, and
// candidates that would become the next leader.
type RevokeLeadership struct {
	Node string `json:"Node"`
	// Pods are the pods of the installation on that node. In the election, a controller has the name
	// of its pod.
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
	cluster.Workload `snapshot:"Workload"`
}

// StateChanged logs that the state of a server has changed.
type StateChanged struct {
	Presence string `json:"Presence"`
	Server   string `json:"Server"`
	OldState string `json:"From"`
	NewState string `json:"To"`
	Reason   string `json:"Reason"`
	Evidence string `json:"Evidence"`
	// Event announces the change. It is nil if users needn't know about the change.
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

// Key implements Effect. PutDirective and DeleteDirective change the same record.
func (e PutDirective) Key() string { return "directive " + e.Server }

// Key implements Effect.
func (e DeleteDirective) Key() string { return "directive " + e.Server }

// Key implements Effect.
func (e CountSessions) Key() string { return "countSessions " + e.Failover.String() }

// Key implements Effect.
func (e ListServerInstances) Key() string { return "lives" }

// Key implements Effect.
func (e ExpireOrphans) Key() string { return "sweep " + e.Server + " " + e.Incarnation }

// Key implements Effect.
func (e SetAcceptingLabel) Key() string { return "label " + e.Server }

// Key implements Effect.
func (e SetReadinessGate) Key() string { return "gate " + e.Server }

// Key implements Effect.
func (e SetOutOfService) Key() string { return "endpoints " + e.Slice.String() }

// Key implements Effect.
func (e TestAdmission) Key() string { return "admission" }

// Key implements Effect.
func (e EvictPod) Key() string { return "evict " + e.Server }

// Key implements Effect.
func (e UpdateTaint) Key() string { return "taint " + e.Node }

// Key implements Effect.
func (e SetNodeCondition) Key() string { return "markNode " + e.Node }

// Key implements Effect.
func (e WritePresenceStatus) Key() string { return "presenceStatus " + e.Presence.String() }

// Key implements Effect.
func (e PutCheckpoint) Key() string {
	if e.FallbackAssignment != nil {
		return "keep assignment " + e.Server
	}
	return "keep penalty " + e.Server
}

// Key implements Effect.
func (e DeleteCheckpoint) Key() string { return "keep " + string(e.Kind) + " " + e.Server }

// Key implements Effect.
func (e RevokeLeadership) Key() string { return "unseat " + e.Node }

// Key implements Effect.
func (e CheckPermission) Key() string {
	return "permission " + e.Verb + " " + e.Resource + "/" + e.Subresource
}

// Key implements Effect.
func (e ReadWorkloadSelector) Key() string { return "workload " + string(e.UID) }

// Key implements Effect.
func (e StateChanged) Key() string { return "state " + e.Server + " " + e.NewState }

// Key implements Effect.
func (e Event) Key() string {
	return "event " + e.Reason + " " + e.Regarding.Namespace + "/" + e.Regarding.Name + " " + e.Note
}
