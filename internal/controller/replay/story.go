package replay

import "time"

// Story is what a controller has seen, decided and done. All times are from the clock of the controller.
type Story struct {
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended"`
	// Missing says in a sentence which part of the recording can't be replayed. It is empty if all can.
	Missing string `json:"missing,omitempty"`
	// Unsure says in sentences what the recording can't tell about other settings.
	Unsure []string `json:"unsure,omitempty"`
	// Moments are the times at which something changed, oldest first. The first one shows everything as it was
	// at the beginning.
	Moments []Moment `json:"moments"`
	// Faults are the servers and nodes that failed, in the order in which they were found.
	Faults []Fault `json:"faults"`
}

// Moment is what changed at one time. Everything else stayed as it was.
type Moment struct {
	At        time.Time  `json:"at"`
	Presences []Presence `json:"presences,omitempty"`
	Servers   []Server   `json:"servers,omitempty"`
	Nodes     []Node     `json:"nodes,omitempty"`
	Reports   []Report   `json:"reports,omitempty"`
	Failovers []Failover `json:"failovers,omitempty"`
	Effects   []Effect   `json:"effects,omitempty"`
}

// Presence is the state of one Presence of servers or nodes.
type Presence struct {
	Name string `json:"name"` // "namespace/name"
	Mode string `json:"mode"`
	// Stopped says why failover is stopped. It is empty if it isn't.
	Stopped string `json:"stopped,omitempty"`
	// Blocked says what isn't done now, and why. It is empty if everything is done.
	Blocked string `json:"blocked,omitempty"`
}

// Server is the state of one server.
type Server struct {
	Name     string `json:"name"` // "namespace/pod"
	Presence string `json:"presence"`
	Node     string `json:"node,omitempty"`
	Zone     string `json:"zone,omitempty"`
	State    string `json:"state"`
	Reason   string `json:"reason,omitempty"`
	Message  string `json:"message,omitempty"`
	// Clients is how many clients it has. A small change alone isn't shown.
	Clients int `json:"clients"`
	// Gone is true if its pod is gone, or if no Presence selects it any more.
	Gone bool `json:"gone,omitempty"`
}

// Node is the state of one node.
type Node struct {
	Name    string `json:"name"`
	Zone    string `json:"zone,omitempty"`
	State   string `json:"state"`
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`
	Gone    bool   `json:"gone,omitempty"`
}

// Report is what one observer sees of a server.
type Report struct {
	Server   string `json:"server"`
	Observer string `json:"observer"`
	// Says is its result, such as ok, slow or hung. Detail explains it.
	Says   string `json:"says"`
	Detail string `json:"detail,omitempty"`
	// AnswerMillis is the median answer time in milliseconds. 0: unknown.
	AnswerMillis float64 `json:"answerMillis,omitempty"`
}

// Failover is the progress of a Failover.
type Failover struct {
	Name     string `json:"name"` // "namespace/name"
	Presence string `json:"presence"`
	Server   string `json:"server"`
	Reason   string `json:"reason"`
	Evidence string `json:"evidence,omitempty"`
	// State is what the column STATE of kubectl shows, and Message explains it.
	State   string `json:"state,omitempty"`
	Message string `json:"message,omitempty"`
	// Clients is how many clients should move. Left is how many have left the server, Arrived how many have
	// reached another one, and Lost how many went offline instead.
	Clients int `json:"clients"`
	Left    int `json:"left"`
	Arrived int `json:"arrived"`
	Lost    int `json:"lost,omitempty"`
	// Targets are the servers that receive the clients.
	Targets []string `json:"targets,omitempty"`
	// Finished is true if the Failover has ended, and Gone if the object was deleted.
	Finished bool `json:"finished,omitempty"`
	Gone     bool `json:"gone,omitempty"`
}

// Effect is one thing that the controller did.
type Effect struct {
	// About is the server ("namespace/pod") or the node.
	About string `json:"about"`
	// Does says what the controller did, and Why explains it.
	Does string `json:"does"`
	Why  string `json:"why,omitempty"`
	// Error says why it failed. It is empty for an effect that begins.
	Error string `json:"error,omitempty"`
}

// Fault is one failure of a server or a node.
type Fault struct {
	// About is the server ("namespace/pod") or the node.
	About string `json:"about"`
	Node  bool   `json:"node,omitempty"`
	// Began is when it began to fail, as far as the evidence shows, and Found when the controller was sure. Ended is when it had
	// recovered or was gone. It is zero if that wasn't recorded.
	Began  time.Time `json:"began"`
	Found  time.Time `json:"found"`
	Ended  time.Time `json:"ended,omitzero"`
	State  string    `json:"state"`
	Reason string    `json:"reason"`
	// Message is the evidence when it was found.
	Message string `json:"message"`
	// Clients is how many clients Failovers moved because of it, or would have moved in the mode Advise.
	Clients int `json:"clients"`
	// Moved is how many of them have reached another server.
	Moved int `json:"moved"`
	// FalseAlarm says why the alarm was false. It is empty for a real fault.
	FalseAlarm string `json:"falseAlarm,omitempty"`

	incarnation string // incarnation of the server
	left        bool   // a Failover has made clients leave it
}
