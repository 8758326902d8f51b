package replay

import "time"

// Timeline is what a controller has seen, decided and done. All times are from the clock of the controller.
type Timeline struct {
	StartedAt time.Time `json:"began"`
	EndedAt   time.Time `json:"ended"`
	// TruncationNote is a sentence that names the part of the recording that can't be replayed. It is empty
	// if the whole recording can be replayed.
	TruncationNote string `json:"missing,omitempty"`
	// Caveats are warnings about what the recording can't show.
	Caveats []string `json:"unsure,omitempty"`
	// Entries has one element for each time at which something changed, oldest first. The first entry holds
	// the complete initial state.
	Entries []TimelineEntry `json:"moments"`
	// Faults are the pods and nodes that failed, in the order in which they were found.
	Faults []Fault `json:"faults"`
	// TodaysRules lists what the rules of this program say where the recording says something else, or nothing.
	// Only the timeline of what happened has it.
	TodaysRules []Opinion `json:"todaysRules,omitempty"`
}

// TimelineEntry lists the changes at one point in time. Unchanged objects are omitted.
type TimelineEntry struct {
	At        time.Time          `json:"at"`
	Presences []PresenceState    `json:"presences,omitempty"`
	Servers   []PodState         `json:"servers,omitempty"`
	Nodes     []NodeState        `json:"nodes,omitempty"`
	Reports   []ObserverReport   `json:"reports,omitempty"`
	Failovers []FailoverProgress `json:"failovers,omitempty"`
	Actions   []ControllerAction `json:"effects,omitempty"`
}

// PresenceState is the state of one Presence of servers or nodes.
type PresenceState struct {
	Name         string `json:"name"` // "namespace/name"
	FailoverMode string `json:"mode"`
	// FailoverStoppedMessage explains why failover is stopped. It is empty while failover isn't stopped.
	FailoverStoppedMessage string `json:"stopped,omitempty"`
	// BlockedMessage explains which action is blocked now, and why. It is empty if nothing is blocked.
	BlockedMessage string `json:"blocked,omitempty"`
}

// PodState is the state of one pod.
type PodState struct {
	Name     string `json:"name"` // "namespace/pod"
	Presence string `json:"presence"`
	Node     string `json:"node,omitempty"`
	Zone     string `json:"zone,omitempty"`
	State    string `json:"state"`
	Reason   string `json:"reason,omitempty"`
	Message  string `json:"message,omitempty"`
	// Clients is how many clients the pod has. A small change of this number alone adds no entry to the
	// timeline.
	Clients int `json:"clients"`
	// Deleted is true if the pod is gone, or if no Presence selects the pod any more.
	Deleted bool `json:"gone,omitempty"`
}

// NodeState is the state of one node.
type NodeState struct {
	Name    string `json:"name"`
	Zone    string `json:"zone,omitempty"`
	State   string `json:"state"`
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`
	Deleted bool   `json:"gone,omitempty"`
}

// ObserverReport is what one observer sees of a pod.
type ObserverReport struct {
	Server   string `json:"server"`
	Observer string `json:"observer"`
	// Result is a wire.ProbeResult, such as ok, slow or hung. Detail explains it.
	Result string `json:"says"`
	Detail string `json:"detail,omitempty"`
	// AnswerTimeMillis is the median answer time in milliseconds. 0: unknown.
	AnswerTimeMillis float64 `json:"answerMillis,omitempty"`
}

// FailoverProgress is the progress of a Failover.
type FailoverProgress struct {
	Name     string `json:"name"` // "namespace/name"
	Presence string `json:"presence"`
	Server   string `json:"server"`
	Reason   string `json:"reason"`
	Evidence string `json:"evidence,omitempty"`
	// State is the Failover's state as kubectl shows it in the column STATE. Message explains the state.
	State   string `json:"state,omitempty"`
	Message string `json:"message,omitempty"`
	// ClientsToMove is how many clients should move. DepartedClients is how many have left the pod, ArrivedClients how many
	// have reached another one, and LostClients how many went offline instead.
	ClientsToMove   int `json:"clients"`
	DepartedClients int `json:"left"`
	ArrivedClients  int `json:"arrived"`
	LostClients     int `json:"lost,omitempty"`
	// Targets are the pods that receive the clients.
	Targets []string `json:"targets,omitempty"`
	// Finished is true if the Failover has ended, and Deleted if the object was deleted.
	Finished bool `json:"finished,omitempty"`
	Deleted  bool `json:"gone,omitempty"`
}

// ControllerAction is one thing that the controller did.
type ControllerAction struct {
	// Subject is the pod ("namespace/pod") or the node.
	Subject string `json:"about"`
	// Description is what the controller did, and Reason explains it.
	Description string `json:"does"`
	Reason      string `json:"why,omitempty"`
	// Error is set if the action failed. It is empty in the entry that records the start of the action.
	Error string `json:"error,omitempty"`

	// identity replaces Description in comparisons, if that has details that vary from run to run.
	identity string
}

// Fault is one failure of a pod or a node.
type Fault struct {
	// Subject is the pod ("namespace/pod") or the node.
	Subject string `json:"about"`
	IsNode  bool   `json:"node,omitempty"`
	// BeganAt is the estimated start of the failure, and DetectedAt is when the controller declared the
	// failure. EndedAt is when the pod or node recovered or was deleted, or zero if the recording doesn't
	// show that.
	BeganAt    time.Time `json:"began"`
	DetectedAt time.Time `json:"found"`
	EndedAt    time.Time `json:"ended,omitzero"`
	State      string    `json:"state"`
	Reason     string    `json:"reason"`
	// Message is the evidence at DetectedAt.
	Message string `json:"message"`
	// AffectedClients is how many clients Failovers moved because of this fault, or would have moved in the mode
	// Advise.
	AffectedClients int `json:"clients"`
	// MovedClients is how many of Clients have reached another pod.
	MovedClients int `json:"moved"`
	// FalseAlarmReason explains why the fault was a false alarm. It is empty for a real fault.
	FalseAlarmReason string `json:"falseAlarm,omitempty"`
	// ByTodaysRules is true if the recording lacks the state of the pod or node, so that today's rules had
	// to supply it.
	ByTodaysRules bool `json:"byTodaysRules,omitempty"`

	incarnation      string
	clientsWereMoved bool // a Failover has moved clients off the pod
}

// DetectionLatency returns how long it took to detect the failure.
func (f *Fault) DetectionLatency() time.Duration { return f.DetectedAt.Sub(f.BeganAt) }
