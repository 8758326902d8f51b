package record

import "time"

// This file defines the checkpoint records, which the leading controller stores for the next leader.

// FallbackAssignment orders heartbeat servers and controllers to probe a server for which there are too few
// agents. It applies until it is deleted.
type FallbackAssignment struct {
	Observers []FallbackObserver `json:"standIns"`
	// Address at which to probe the server, host:port.
	Address string `json:"address"`
	// AnswerTime and Window decide when the server counts as overloaded, in milliseconds.
	AnswerTime int64 `json:"answerTime"`
	Window     int64 `json:"window"`
	// Term of the leader that wrote the assignment.
	Term int64 `json:"term"`
}

// FallbackObserver is a server or controller that observes in place of an agent.
type FallbackObserver struct {
	// Name in the observer's reports, from ServerObserver or ControllerObserver.
	Name string `json:"name"`
	Node string `json:"node,omitempty"`
	Zone string `json:"zone,omitempty"`
	// BootTime is when the observer's process started, as given in its reports.
	BootTime int64 `json:"boot"`
}

// PendingFailback means that a server is back in service, and that its share of the clients hasn't been
// moved back yet.
type PendingFailback struct {
	// Failover ("namespace/name") that took the server out of service.
	Failover string `json:"failover"`
	// RecoveredAt is when the server came back, by the leader's clock.
	RecoveredAt time.Time `json:"at"`
}

// FlapPenalty grows with each failure of a server. A server with a high penalty stays out of service
// for longer.
type FlapPenalty struct {
	// Incarnation that failed last.
	Incarnation string `json:"incarnation"`
	// Value is the penalty at the beginning of the last failure (FailedAt). It decays from then on.
	Value    float64   `json:"sum"`
	FailedAt time.Time `json:"at"`
	// SuppressedUntil is the time until which the server stays out of service. Zero: it may come back. Both
	// times are by the leader's clock.
	SuppressedUntil time.Time `json:"suppressed,omitzero"`
}
