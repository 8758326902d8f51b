package record

import "time"

// The leader stores these records for the next leader.

// Assignment makes servers and controllers observe a server that too few agents can observe. It
// applies until it is deleted.
type Assignment struct {
	StandIns []StandIn `json:"standIns"`
	// Address at which to probe the server, host:port.
	Address string `json:"address"`
	// AnswerTime and Window decide when the server counts as overloaded, in milliseconds.
	AnswerTime int64 `json:"answerTime"`
	Window     int64 `json:"window"`
	// Term of the leader that wrote it.
	Term int64 `json:"term"`
}

// StandIn is a server or controller that observes in place of an agent.
type StandIn struct {
	// Name in its reports, from ServerObserver or ControllerObserver.
	Name string `json:"name"`
	Node string `json:"node,omitempty"`
	Zone string `json:"zone,omitempty"`
	// Boot in its reports.
	Boot int64 `json:"boot"`
}

// Due means that a server is back in service, and that its share of the clients hasn't been
// moved back yet.
type Due struct {
	// Failover ("namespace/name") that took the server out of service.
	Failover string `json:"failover"`
	// At is when the server came back, by the leader's clock.
	At time.Time `json:"at"`
}

// Penalty grows with each failure of a server. A server with a high penalty stays out of service
// for longer.
type Penalty struct {
	// Incarnation that failed last.
	Incarnation string `json:"incarnation"`
	// Sum is the penalty at the beginning of the last failure (At). It decays from then on.
	Sum float64   `json:"sum"`
	At  time.Time `json:"at"`
	// Suppressed is the time until which the server stays out of service. Zero: it may come back.
	// Both times are by the leader's clock.
	Suppressed time.Time `json:"suppressed,omitzero"`
}
