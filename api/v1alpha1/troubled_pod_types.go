package v1alpha1

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// MaxTroubledPods is the maximum length of status.troubledPods.
const MaxTroubledPods = 32

// TroubledPod is a pod that fails its clients or makes them wait, or that is out of service because it did.
type TroubledPod struct {
	// The pod, in the Presence's namespace.
	// +kubebuilder:validation:MaxLength=253
	Name string `json:"name"`
	// Dead, Hangs, RequestsFail or Slow. Later releases may add symptoms.
	// +kubebuilder:validation:MaxLength=64
	Symptom Symptom `json:"symptom"`
	// When the symptom began.
	// +optional
	Since metav1.MicroTime `json:"since,omitempty,omitzero"`
	// The evidence.
	// +kubebuilder:validation:MaxLength=1024
	// +optional
	Message string `json:"message,omitempty"`
	// True while a Failover keeps new clients away from the pod.
	// +optional
	OutOfService bool `json:"outOfService,omitempty"`
	// The troubled pod that this pod calls. Absent if the pod is the cause itself, as far as Rollcall can see.
	// +optional
	WaitsFor *Callee `json:"waitsFor,omitempty"`
	// What the pod waits for if that is no troubled pod, such as postgres.shop:5432.
	// +kubebuilder:validation:MaxLength=512
	// +optional
	Dependency string `json:"dependency,omitempty"`
	// The rule of Rollcall's policy that says whether the pod gets clients, such as OutOfService or PeersAreTooBusy. Later
	// releases may change the rules.
	// +kubebuilder:validation:MaxLength=64
	// +optional
	Rule string `json:"rule,omitempty"`
	// Why that rule keeps the pod as it is, and what would change that. Absent if there is nothing to add to the evidence.
	// +kubebuilder:validation:MaxLength=1024
	// +optional
	HeldBack string `json:"heldBack,omitempty"`
	// What has become of the pod's clients. Absent if it has none, if no severer counts them, and for a heartbeat server.
	// +optional
	Clients ClientAccount `json:"clients,omitempty,omitzero"`
}

// ClientAccount says which clients have left a TroubledPod, and what happens to the others. A client is a connection.
type ClientAccount struct {
	// How many have left during the pod's Failover.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Moved int32 `json:"moved"`
	// How many are still connected.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Remaining int32 `json:"remaining"`
	// How many of those have waited for a second or more.
	// +kubebuilder:validation:Minimum=0
	// +optional
	Waiting int32 `json:"waiting"`
	// What happens to the remaining ones: Move, Wait (for a deadline or for the controller) or Stay.
	// +kubebuilder:validation:MaxLength=64
	// +optional
	Fate ClientFate `json:"fate,omitempty"`
	// Why they wait or stay.
	// +kubebuilder:validation:MaxLength=1024
	// +optional
	Message string `json:"message,omitempty"`
	// When the wait ends. Absent if no time is known.
	// +optional
	Until *metav1.Time `json:"until,omitempty"`
}

// ClientFate says what happens to the remaining clients of a TroubledPod.
type ClientFate string

// The fates of clients.
const (
	// ClientsMove means that Rollcall is moving them.
	ClientsMove ClientFate = "Move"
	// ClientsWait means that Rollcall moves them later, unless the pod recovers.
	ClientsWait ClientFate = "Wait"
	// ClientsStay means that Rollcall doesn't plan to move them.
	ClientsStay ClientFate = "Stay"
)

// Symptom says what the clients of a TroubledPod get.
type Symptom string

// The symptoms, the worst first.
const (
	// SymptomDead means that the pod refuses connections, or can't be reached.
	SymptomDead Symptom = "Dead"
	// SymptomHangs means that the pod, or one of its processes, doesn't answer.
	SymptomHangs Symptom = "Hangs"
	// SymptomRequestsFail means that the pod answers with errors, or that its clients give up.
	SymptomRequestsFail Symptom = "RequestsFail"
	// SymptomSlow means that the pod answers late.
	SymptomSlow Symptom = "Slow"
)

// Callee is a pod that another pod calls. It has an entry in status.troubledPods of its own Presence.
type Callee struct {
	// The namespace of the callee.
	// +kubebuilder:validation:MaxLength=63
	Namespace string `json:"namespace"`
	// The Presence that watches the callee.
	// +kubebuilder:validation:MaxLength=253
	Presence string `json:"presence"`
	// A Service of the callee. Absent if it has none.
	// +kubebuilder:validation:MaxLength=63
	// +optional
	Service string `json:"service,omitempty"`
	// The name of the callee. Absent if it is in another namespace, which the readers of this status may not view.
	// +kubebuilder:validation:MaxLength=253
	// +optional
	Pod string `json:"pod,omitempty"`
}
