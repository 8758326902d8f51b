package record

import "time"

// This file defines the checkpoint records, which the leading controller stores for the next leader.

// FallbackProbeAssignment orders heartbeat servers and controllers to probe a server for which there are too few
// agents. It applies until it is deleted.
type FallbackProbeAssignment struct {
	Observers []FallbackObserver `json:"standIns"`
	// Address is the host:port at which to probe the server.
	Address string `json:"address"`
	// The server counts as overloaded if its answers take longer than MaxAnswerTimeMillis throughout a period
	// of OverloadWindowMillis.
	MaxAnswerTimeMillis  int64 `json:"answerTime"`
	OverloadWindowMillis int64 `json:"window"`
	// LeaderTerm is the leader election term of the controller that wrote the assignment.
	LeaderTerm int64 `json:"term"`
}

// FallbackObserver is a server or controller that observes in place of an agent.
type FallbackObserver struct {
	// Name is the name under which the observer reports (see ServerObserverName and ControllerObserverName).
	Name string `json:"name"`
	Node string `json:"node,omitempty"`
	Zone string `json:"zone,omitempty"`
	// BootTime is when the observer's process started, as given in its reports.
	BootTime int64 `json:"boot"`
}

// PendingFailback means that a server is back in service, and that its share of the clients hasn't been
// moved back yet.
type PendingFailback struct {
	// Failover is the "namespace/name" of the Failover that took the server out of service.
	Failover string `json:"failover"`
	// RecoveredAt is when the server came back, by the leader's clock.
	RecoveredAt time.Time `json:"at"`
}

// FlapPenalty grows with each failure of a pod. A pod with a high penalty stays out of service
// for longer.
type FlapPenalty struct {
	// Incarnation identifies the run of the pod's process that failed most recently.
	Incarnation string `json:"incarnation"`
	// Value is the penalty at the beginning of the last failure (FailedAt). It decays from then on.
	Value    float64   `json:"sum"`
	FailedAt time.Time `json:"at"`
	// SuppressedUntil is the time until which the pod stays out of service, or zero if it may return now.
	// Like FailedAt, it is measured by the leader's clock.
	SuppressedUntil time.Time `json:"suppressed,omitzero"`
}
