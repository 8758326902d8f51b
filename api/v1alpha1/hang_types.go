package v1alpha1

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// Hang is a time in which a server, or one of its processes, didn't answer its clients in time, or failed their
// requests.
type Hang struct {
	// The pod, in the Presence's namespace.
	// +kubebuilder:validation:MaxLength=253
	Server string `json:"server"`
	// When the first evidence of the hang was seen.
	StartedAt metav1.MicroTime `json:"startedAt"`
	// When the pod answered again, or ended. Absent: it still hangs.
	// +optional
	EndedAt *metav1.MicroTime `json:"endedAt,omitempty"`
	// The most client connections that waited for the pod at one time. Absent: no severer counted them.
	// +kubebuilder:validation:Minimum=0
	// +optional
	WaitingClients *int32 `json:"waitingClients,omitempty"`
	// What Rollcall did: Moved, TakenOut (the pod left its Services, but no open connection moved), Undone, Advised (in
	// mode Automatic, the pod would have left), or the reason why it did nothing, such as TooManyLost.
	// +kubebuilder:validation:MaxLength=64
	// +optional
	Outcome string `json:"outcome,omitempty"`
	// Why the pod hung.
	// +optional
	Cause *HangCause `json:"cause,omitempty"`
}

// HangCause says why a pod hangs, as far as the severer on its node can see.
type HangCause struct {
	// Why the pod hangs: BurnsCPU, Throttled, MemoryLimit, Idle, WaitsForPeer or Unknown. Later releases may add
	// values.
	// +kubebuilder:validation:MaxLength=64
	Reason CauseReason `json:"reason"`
	// One sentence, such as: The pod waits for postgres.shop:5432.
	// +kubebuilder:validation:MaxLength=512
	Message string `json:"message"`
	// With WaitsForPeer: what the pod waits for, such as postgres.shop:5432. Absent if callee is set.
	// +kubebuilder:validation:MaxLength=512
	// +optional
	Dependency string `json:"dependency,omitempty"`
	// With WaitsForPeer: the troubled pod that this pod calls, if Rollcall watches it.
	// +optional
	Callee Callee `json:"callee,omitempty,omitzero"`
}

// MaxCauseMessage is the maximum length of the message of a HangCause, in Unicode characters.
const MaxCauseMessage = 512

// CauseReason is the kind of a HangCause.
type CauseReason string

// The causes of a hang.
const (
	// CauseBurnsCPU means that the pod computes all the time, as in an endless loop.
	CauseBurnsCPU CauseReason = "BurnsCPU"
	// CauseThrottled means that the pod's CPU limit keeps it from running.
	CauseThrottled CauseReason = "Throttled"
	// CauseMemoryLimit means that the pod is at its memory limit, and waits for memory.
	CauseMemoryLimit CauseReason = "MemoryLimit"
	// CauseIdle means that the pod does nothing at all, as in a deadlock, or when it is stopped.
	CauseIdle CauseReason = "Idle"
	// CauseWaitsForPeer means that the pod waits for another server, such as a database.
	CauseWaitsForPeer CauseReason = "WaitsForPeer"
	// CauseUnknown means that the evidence is missing, or fits none of the other causes.
	CauseUnknown CauseReason = "Unknown"
)
