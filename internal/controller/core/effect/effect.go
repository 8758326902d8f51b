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

// Timeout is how long an effect may take, with all attempts. If it is still needed after that, package
// core asks for it again.
const Timeout = 10 * time.Second

// FieldManager owns everything that the controllers write to the API server.
const FieldManager = "rollcall-controller"

// Effect is one thing to do. Package core goes on asking for it until it sees the result.
type Effect interface {
	// Key says what is changed. Only one effect with a key is carried out at a time.
	Key() string
}

// Result says how an effect ended.
type Result struct {
	Of Named `json:"Of"`
	// Error is why it failed. It is empty if it succeeded. Forbidden tells that the controller
	// lacks a permission.
	Error     string `json:"Error,omitempty"`
	Forbidden bool   `json:"Forbidden,omitempty"`
	// Final tells that another attempt wouldn't help.
	Final bool `json:"Final,omitempty"`
	// Failover is the object after CreateFailover and WriteFailover.
	Failover *v1alpha1.Failover `json:"Failover,omitempty"`
	// Version is the resource version of the object after WritePresence.
	Version string `json:"Version,omitempty"`
	// Count answers CountSessions.
	Count int `json:"Count,omitempty"`
	// Lives answers ReadLives.
	Lives []record.ServerInstance `json:"Lives,omitempty"`
	// Next answers Sweep: when to sweep again. It is zero if no client is left.
	Next time.Time `json:"Next,omitzero"`
	// Yes answers AskPermission (allowed), ReadWorkload (the selector requires the label),
	// TestAdmission (it works), and Taint and Evict (the object was changed).
	Yes bool `json:"Yes,omitempty"`
	// Fixed answers ReadWorkload: the API server refuses to change this selector.
	Fixed bool `json:"Fixed,omitempty"`
}

// Failed tells whether the effect failed.
func (r Result) Failed() bool { return r.Error != "" }

// CreateFailover records a decision, before anything else is done about it.
type CreateFailover struct {
	Failover *v1alpha1.Failover `json:"Failover"`
}

// WriteFailover writes the status of a Failover.
type WriteFailover struct {
	Failover *v1alpha1.Failover `json:"Failover"`
	// News tells that more than counts have changed.
	News bool `json:"News,omitempty"`
	// Ended tells that an earlier write has ended the Failover.
	Ended bool `json:"Ended,omitempty"`
}

// DeleteFailover deletes an old Failover.
type DeleteFailover struct {
	Failover types.NamespacedName `json:"Failover"`
	UID      types.UID            `json:"UID"`
}

// Direct writes the directive of a server into etcd. The server obeys it.
type Direct struct {
	Server    string           `json:"Server"`
	Directive record.Directive `json:"Directive"`
	// Detected is when the first evidence of the fault was seen. It is zero if the directive
	// doesn't begin a Failover.
	Detected time.Time `json:"Detected,omitzero"`
}

// Withdraw deletes the directive of a server.
type Withdraw struct {
	Server   string `json:"Server"`
	Failover string `json:"Failover"` // Failover is the one in the directive
	// Because says why, for the log.
	Because string `json:"Because"`
	// Restore puts the pod back in service first, because no Presence selects it any more.
	Restore bool `json:"Restore,omitempty"`
	// Confirm tells the executor to check first that the API server has no such Failover, because
	// the cache may be out of date.
	Confirm bool `json:"Confirm,omitempty"`
}

// CountSessions counts the clients that etcd still has on one incarnation of a server.
type CountSessions struct {
	Failover    types.NamespacedName `json:"Failover"`
	Server      string               `json:"Server"`
	Incarnation string               `json:"Incarnation"`
	// Since is when a client last moved. The count is ignored if another client has moved in the
	// meantime.
	Since time.Time `json:"Since"`
}

// ReadLives asks etcd which server processes have clients on record.
type ReadLives struct{}

// Sweep marks clients of a lost server as offline if they haven't reached another server in time.
type Sweep struct {
	Server      string `json:"Server"`
	Incarnation string `json:"Incarnation"`
	// Lost is when the server was lost. From is when the clients' time to reconnect begins.
	Lost time.Time `json:"Lost"`
	From time.Time `json:"From"`
	// Moving tells that a Failover is moving the clients. Moved is when the last such Failover ended.
	Moving bool          `json:"Moving"`
	Moved  time.Time     `json:"Moved,omitzero"`
	Brake  verdict.Brake `json:"Brake"`
	// Policies are the policies of the Presences for clients, by "namespace/name".
	Policies map[string]ClientPolicy `json:"Policies"`
}

// ClientPolicy says when a client of a Presence counts as offline.
type ClientPolicy struct {
	verdict.ClientPolicy `snapshot:"ClientPolicy"`
	// Retention is how long etcd keeps the record of an offline client.
	Retention time.Duration `json:"Retention"`
}

// SetLabel sets the label AcceptingLabel of a pod, which Services select.
type SetLabel struct {
	Server string    `json:"Server"`
	UID    types.UID `json:"UID"`
	Value  string    `json:"Value"`
}

// SetGate sets the condition AcceptingGate of a pod.
type SetGate struct {
	Server string                 `json:"Server"`
	UID    types.UID              `json:"UID"`
	Status corev1.ConditionStatus `json:"Status"`
}

// SetOutOfService names the pods that are out of service in the annotation of an EndpointSlice.
type SetOutOfService struct {
	Slice types.NamespacedName `json:"Slice"`
	// Pods is empty if the annotation should be removed.
	Pods []types.UID `json:"Pods,omitempty"`
	// Resync tells that a pod returns to service, so Kubernetes must write the slice again.
	Resync bool `json:"Resync,omitempty"`
}

// TestAdmission finds out with a dry run whether the annotation would take a pod out of service.
type TestAdmission struct {
	Slice types.NamespacedName `json:"Slice"`
	Pod   types.UID            `json:"Pod"`
}

// Evict evicts a pod.
type Evict struct {
	Server   string    `json:"Server"`
	UID      types.UID `json:"UID"`
	Presence Ref       `json:"Presence"`
}

// Taint changes the taint of a dead node.
type Taint struct {
	Node string `json:"Node"`
	Deed Deed   `json:"Deed"`
	// Presence is the Presence that wants the taint. It is empty if none wants it any more.
	Presence Ref             `json:"Presence"`
	Verdict  verdict.Verdict `json:"Verdict"`
}

// Deed is how Taint changes a node.
type Deed string

const (
	// Put adds the taint.
	Put Deed = "put"
	// Take removes the taint of this installation.
	Take Deed = "take"
	// Disown removes only the annotation that names this installation, because the taint isn't its own.
	Disown Deed = "disown"
)

// MarkNode sets the condition v1alpha1.NodeDead of a node.
type MarkNode struct {
	Node    string `json:"Node"`
	Dead    bool   `json:"Dead"`
	Reason  string `json:"Reason"`
	Message string `json:"Message"`
}

// WritePresence writes the status of a Presence.
type WritePresence struct {
	Presence types.NamespacedName    `json:"Presence"`
	UID      types.UID               `json:"UID"`
	Status   v1alpha1.PresenceStatus `json:"Status"`
	// Overwritten names the program that has overwritten the status. It is empty if none has.
	Overwritten string `json:"Overwritten,omitempty"`
}

// Keep writes into etcd what the next leader must know about a server. One field is set.
type Keep struct {
	Server     string                     `json:"Server"`
	Assignment *record.FallbackAssignment `json:"Assignment,omitempty"`
	Penalty    *record.FlapPenalty        `json:"Penalty,omitempty"`
}

// Forget deletes a record about a server from etcd.
type Forget struct {
	Server string `json:"Server"`
	What   Kept   `json:"What"`
}

// Kept is a kind of record that leaders keep for their successors.
type Kept string

const (
	// Assignment lists the observers that stand in for missing agents of a server.
	Assignment Kept = "assignment"
	// Penalty says how often a server has failed.
	Penalty Kept = "penalty"
	// Due says that a server should get clients back.
	Due Kept = "due"
)

// Unseat removes the controllers on a dead node from the election: the leader, and candidates that would
// become the next one.
type Unseat struct {
	Node string `json:"Node"`
	// Pods are the pods of the installation on that node. In the election, a controller has the name
	// of its pod.
	Pods []string `json:"Pods"`
}

// AskPermission asks the API server whether the controller may do something.
type AskPermission struct {
	Verb        string `json:"Verb"`
	Resource    string `json:"Resource"`
	Subresource string `json:"Subresource"`
}

// ReadWorkload reads whether the selector of a workload requires the label AcceptingLabel.
type ReadWorkload struct {
	cluster.Workload `snapshot:"Workload"`
}

// StateChanged says in the log that a server has another state now.
type StateChanged struct {
	Presence string `json:"Presence"`
	Server   string `json:"Server"`
	From     string `json:"From"`
	To       string `json:"To"`
	Reason   string `json:"Reason"`
	Evidence string `json:"Evidence"`
	// Event announces the change. It is nil if users needn't know about the change.
	Event *Event `json:"Event,omitempty"`
}

// Event is a Kubernetes Event. The fields are those of an Event of the API group events.k8s.io.
type Event struct {
	Regarding Ref    `json:"Regarding"`
	Related   Ref    `json:"Related"`
	Type      string `json:"Type"`
	Reason    string `json:"Reason"`
	Action    string `json:"Action"`
	Note      string `json:"Note"`
}

// Ref names an object in an Event.
type Ref struct {
	Kind      string    `json:"Kind"`
	Namespace string    `json:"Namespace"`
	Name      string    `json:"Name"`
	UID       types.UID `json:"UID"`
}

// RefOf names an object of a kind.
func RefOf(kind string, o metav1.Object) Ref {
	return Ref{kind, o.GetNamespace(), o.GetName(), o.GetUID()}
}

// Key implements Effect.
func (e CreateFailover) Key() string {
	return "createFailover " + e.Failover.Namespace + "/" + e.Failover.Spec.Server
}

// Key implements Effect.
func (e WriteFailover) Key() string {
	return "failoverStatus " + e.Failover.Namespace + "/" + e.Failover.Name
}

// Key implements Effect.
func (e DeleteFailover) Key() string { return "pruneFailovers " + e.Failover.String() }

// Key implements Effect. Direct and Withdraw change the same record.
func (e Direct) Key() string { return "directive " + e.Server }

// Key implements Effect.
func (e Withdraw) Key() string { return "directive " + e.Server }

// Key implements Effect.
func (e CountSessions) Key() string { return "countSessions " + e.Failover.String() }

// Key implements Effect.
func (e ReadLives) Key() string { return "lives" }

// Key implements Effect.
func (e Sweep) Key() string { return "sweep " + e.Server + " " + e.Incarnation }

// Key implements Effect.
func (e SetLabel) Key() string { return "label " + e.Server }

// Key implements Effect.
func (e SetGate) Key() string { return "gate " + e.Server }

// Key implements Effect.
func (e SetOutOfService) Key() string { return "endpoints " + e.Slice.String() }

// Key implements Effect.
func (e TestAdmission) Key() string { return "admission" }

// Key implements Effect.
func (e Evict) Key() string { return "evict " + e.Server }

// Key implements Effect.
func (e Taint) Key() string { return "taint " + e.Node }

// Key implements Effect.
func (e MarkNode) Key() string { return "markNode " + e.Node }

// Key implements Effect.
func (e WritePresence) Key() string { return "presenceStatus " + e.Presence.String() }

// Key implements Effect.
func (e Keep) Key() string {
	if e.Assignment != nil {
		return "keep assignment " + e.Server
	}
	return "keep penalty " + e.Server
}

// Key implements Effect.
func (e Forget) Key() string { return "keep " + string(e.What) + " " + e.Server }

// Key implements Effect.
func (e Unseat) Key() string { return "unseat " + e.Node }

// Key implements Effect.
func (e AskPermission) Key() string {
	return "permission " + e.Verb + " " + e.Resource + "/" + e.Subresource
}

// Key implements Effect.
func (e ReadWorkload) Key() string { return "workload " + string(e.UID) }

// Key implements Effect.
func (e StateChanged) Key() string { return "state " + e.Server + " " + e.To }

// Key implements Effect.
func (e Event) Key() string {
	return "event " + e.Reason + " " + e.Regarding.Namespace + "/" + e.Regarding.Name + " " + e.Note
}
