package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// LeaseState is the state of a server's lease in etcd.
type LeaseState string

// The values of LeaseState.
const (
	LeaseUnknown LeaseState = "" // the lease was never seen, or etcd is down
	LeaseLive    LeaseState = "live"
	LeaseGone    LeaseState = "gone"
)

// Observer is an agent that probes a pod or reports on a node. If too few agents can probe a heartbeat server, other
// servers and the controller are observers, too.
type Observer struct {
	// Name is the name of the agent's node, of the server, or of the controller.
	Name string
	Zone string
	// Node is the node that the observer runs on. Empty for agents, because their Name is that node.
	Node string
}

// nodeName returns the name of the node that the observer runs on.
func (o Observer) nodeName() string {
	if o.Node == "" {
		return o.Name
	}
	return o.Node
}

// IsAgent returns true for an agent, and false for a server or the controller.
func (o Observer) IsAgent() bool { return o.nodeName() == o.Name }

// ObserverCandidate is an Observer that can be assigned to a pod or a node.
type ObserverCandidate struct {
	Observer
}

// Observation is the latest report of one observer on one pod.
type Observation struct {
	Observer Observer
	// Result is a wire.ProbeResult, such as "ok" or "hung".
	Result string
	// FirstSeenAt is when the controller first saw this Result.
	FirstSeenAt time.Time
	// ObserverStartedAt is when the controller first heard of the observer's process. The observer's reports
	// count from ObserverWarmup after that. Zero: before the controller started.
	ObserverStartedAt time.Time
	// Incarnation is the pod's incarnation that last answered the observer. Empty: none has.
	Incarnation string
	// PodHasAnswered is true if the pod has answered this observer in time before. It is only set if
	// PodEvidence.IsServicePod is true.
	PodHasAnswered bool
	// The observation is ignored unless ObserverOnline and ObserverHealthy are both true. An observer is
	// healthy if its own process and network work.
	ObserverHealthy bool
	ObserverOnline  bool
	// AnswerTime is the median answer time. QueueDelay is how long the server's work queue delays
	// requests, according to the server. Zero: not known.
	AnswerTime time.Duration
	QueueDelay time.Duration
	Detail     string
	// Progress shows whether the pod completes requests, according to its metrics. Result already takes
	// Progress into account.
	Progress wire.WorkProgress
}

// PodEvidence is everything that the controller knows about one pod.
type PodEvidence struct {
	Name        string // "namespace/pod"
	Incarnation string
	// RegisteredAt is when the controller first heard of this incarnation. Zero: before the controller
	// started. An older observation may be about the previous incarnation. If such an observation names no
	// incarnation, it is ignored until ObserverWarmup after RegisteredAt.
	RegisteredAt time.Time
	Zone         string
	Node         string
	// Starting is true for a pod that has never been Ready, or has a container that starts again.
	// Terminating is true for a pod that is being deleted, and
	// ExemptFromFailover for a pod that an annotation exempts from failover. The controller never moves clients away
	// from these pods, unless HasLongTerminationGrace is true.
	Starting           bool
	Terminating        bool
	ExemptFromFailover bool
	// HasLongTerminationGrace is true for a pod that is being deleted with a long grace period. The
	// controller moves the clients of such a pod if it hangs, but not if it only refuses connections or
	// answers with errors.
	HasLongTerminationGrace bool
	// IsServicePod is true for the evidence of JudgeServicePods, and false for that of JudgeHeartbeatServers.
	// These two functions don't read it. It tells other packages which of them has made a result.
	IsServicePod bool
	// ProbesOtherPort is true if observers may probe another port than the one that Kernel is about.
	ProbesOtherPort bool
	// IsKernelOnly is true if the pod gets no probes, so that Kernel alone decides (see kernel_only.go).
	IsKernelOnly bool
	// ProbeInterval is the time between two probes of a healthy pod (see rare_probes.go). Zero: observers
	// always probe quickly.
	ProbeInterval time.Duration
	// UsesReadinessProbe is true if observers send the pod's own readiness probe.
	UsesReadinessProbe bool
	// LacksProbe is true for a pod that isn't a heartbeat server, although observers probe it as one. Its Presence
	// needs servers.probe.
	LacksProbe bool
	// AssignedObservers are the observers that should probe the pod.
	AssignedObservers []Observer
	Observations      []Observation
	Lease             LeaseState
	// NodeState is the verdict on the pod's node.
	NodeState State
	// NodeFailed is true if the pod's node is dead, cut off or frozen. All pods on that node then count
	// as one failure.
	NodeFailed bool
	// IsNodeCutOff is true if the node is Dead for the other nodes, although its machine runs.
	IsNodeCutOff bool
	// TimedOutClients is the number of clients that recently left this server because it answered late. Each
	// client reports that reason to its new server.
	TimedOutClients int
	// DisconnectedClients counts the clients that recently left because their connection broke. The cause can
	// also be the client's own network.
	DisconnectedClients int
	// SessionsWhenLastHealthy is the number of clients when the pod was last healthy. Zero: not known.
	// TimedOutClients and DisconnectedClients are evidence only if they are at least MinLeavingPercent of
	// this number.
	SessionsWhenLastHealthy int
	// QueueDelay is how long the server's work queue delays requests, according to the server's
	// record in etcd. Zero: not known. If an Observation has a higher value, that one is used.
	QueueDelay time.Duration
	Kernel     KernelObservation
	// ClientsMoved is true if a Failover has taken the pod out of service, and has moved all clients that it may move.
	ClientsMoved bool
	// StoredPenalty is the penalty for repeated failures that the previous leader stored in etcd, or the zero
	// value.
	StoredPenalty PenaltyCheckpoint
	// IsBehindService is true if clients reach the pod through a Service. Other pods, such as queue
	// workers, have work to do without any client connection.
	IsBehindService bool
	// MayWorkWithoutClients is true if a stall counts although the pod has no client connection. A queue
	// worker can have a Service just for its metrics.
	MayWorkWithoutClients bool
	// IsDatabase is true if the probe speaks the protocol of a database, so that its errors have a known meaning.
	IsDatabase bool
	// HasProgressProbe is true if observers read from the pod's metrics whether it works.
	HasProgressProbe bool
	// IsUnready is true if the pod isn't Ready now.
	IsUnready bool
	// HasBeenAway is true if the API shows that the pod has been out of its Services before.
	HasBeenAway bool
	// IsOutOfService is true if a Failover or a missing label keeps new clients away from the pod.
	IsOutOfService bool
	// Callee is set if another pod explains this one's trouble.
	Callee Callee
	// Revision and CreatedUnix, the pod's creation time, are only set for the pod of a Service.
	Revision    policy.Revision
	CreatedUnix int64
}

// PenaltyCheckpoint is what the previous leader stored about a pod's failures. It is used until
// ControllerState.WarmedUp is true.
type PenaltyCheckpoint struct {
	Incarnation string
	// Penalty, PenaltyUpdatedAt and SuppressedUntil are copies of the flap penalty fields in the pod's
	// Verdict.
	Penalty          float64
	PenaltyUpdatedAt time.Time
	SuppressedUntil  time.Time
}

// NodeEvidence is everything that the controller knows about one node.
type NodeEvidence struct {
	Name, Zone string
	// AgentSessions has one element for each heartbeat server that the node's agent sends heartbeats to.
	AgentSessions []AgentSession
	// Reporters are the agents that should report on this node. Reports come from them, and from the sources
	// in node_signals.go. A reporter without a report counts as running. If a reporter is known to be gone,
	// add a NodeReport with ReporterOnline false and an empty State.
	Reporters []Observer
	Reports   []NodeReport
	// Deleted is true if the Node object is gone.
	Deleted bool
	// IsRetiring is true if the node was drained, or marked for removal. Its machine may then stop at any time.
	IsRetiring bool
	// IsStillDead is true if the caller knows that the last verdict, a proven Dead, holds without any change. The node
	// then needs no evidence. It counts for the brake, and the result has no verdict on it.
	IsStillDead bool
}

// AgentSession is the state of an agent's session on one heartbeat server.
type AgentSession struct {
	// Online is true while heartbeats arrive.
	Online bool
	// FirstSeenAt is when the controller first saw the present value of Online.
	FirstSeenAt time.Time
	// ServerState is the state of the heartbeat server that holds the session. A session on a failed server
	// is no evidence about the agent (see agentSessionCounts).
	ServerState State
	// PresumedEnded is true if the heartbeat server has stopped reporting on this session, and a working
	// agent would have connected to another server by now.
	PresumedEnded bool
}

// NodeReport is one report on a node.
type NodeReport struct {
	Reporter Observer
	// State is a wire.NodeState, or SignalAlive or SignalGone.
	State string
	// These fields have the same meaning as their counterparts in Observation. The reporter takes the place
	// of the observer.
	FirstSeenAt, ReporterStartedAt  time.Time
	ReporterHealthy, ReporterOnline bool
	Detail                          string
}

// ControllerState is what the controller knows about itself and about etcd.
type ControllerState struct {
	Now time.Time
	// StartedAt is when this controller started. No decision uses it.
	StartedAt time.Time
	// WarmedUp is false until the controller's caches have synced and all observers have had time to report.
	WarmedUp bool
	// StoreUnavailableFor is how long etcd hasn't answered. StoreRecoveredAt is when etcd last came back after more
	// than StoreOutageLimit.
	StoreUnavailableFor time.Duration
	StoreRecoveredAt    time.Time
	// FailoverPaused is true if a person has stopped failover.
	FailoverPaused bool
	// GossipOnHostNetwork is true if gossip uses the network of the nodes, and heartbeats that of the pods. If only
	// one of them fails, messages can then name the network that failed.
	GossipOnHostNetwork bool
}
