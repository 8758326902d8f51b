// Package verdict decides which servers, nodes and clients have failed. It has no clock, no random
// numbers, no I/O and no logging: the caller passes the evidence, the last verdicts and the time, and
// gets the new verdicts and the time of the next judgement. So every judgement can be simulated,
// replayed and explained.
//
// An observer is an agent that probes a server. A reporter is an agent that exchanges gossip with a
// node. An incarnation is one start of a server's process.
//
// Rules for servers:
//
//   - An Overloaded or Dead server keeps this state until it has recovered. The controller acts on
//     the state only while the present evidence proves it (Verdict.Proven).
//   - Observers confirm each other only if they are in different failure domains. Zones are the
//     failure domains. If all observers of a server are in one zone, the failure domains are their
//     machines.
//   - If observers are refused a connection, the process is gone. If all of them are in one failure
//     domain, another kind of evidence must confirm it.
//   - A server that observers can't reach is Dead only if its lease or its node is gone, too, and no
//     observer gets any answer.
//   - A server is Overloaded only after its present incarnation has answered an observer. A
//     controller that has just started assumes that it has.
//   - If a service has never answered an observer, missing answers to this observer aren't evidence.
//     The probe may be wrong for this service.
//   - If a server has few workers and all of them are busy with clients, observers that wait aren't
//     evidence of a failure.
//   - The agent on a service's own node observes it only if fewer than two agents on other nodes can.
//   - A server that fails again and again stays out of service for some time (see penalty.go). A
//     service's short pauses don't count (see pause.go).
//
// Some evidence proves nothing alone, but confirms what observers in one failure domain report:
//
//   - The server's kernel shows that the process doesn't accept connections or read data. If the
//     agent on the server's own node is the only observer, the kernel can also confirm that a probe got
//     no answer, or that nothing listens.
//   - The server's own metrics show that it has stalled. This counts if the agent on the server's node is
//     the only observer, and the severer on that node sends reports.
//   - The server reports that its own work queue delays requests for longer than the time allowed.
//   - Clients leave the server because its answers are late.
//   - The pod can't run, for example because its CPU is throttled. This is ignored if most observers
//     get answers in half of the time allowed, or if most servers have this problem: then the load
//     is the cause.
//   - The server's lease in etcd has expired. This is ignored if most observers get answers in time,
//     while etcd is down, and until etcd has been back for StoreOutageLimit.
//   - Clients report that their connection broke. This only confirms refused connections.
//
// Rules for all reports:
//
//   - A report about another incarnation is ignored, whether that is older or newer.
//   - Reports of an agent count once the agent has run for ObserverWarmup.
//   - All times are from the clock of the controller, because other clocks can be wrong.
//
// A node is Dead only if no other part of the cluster gets a sign of life from its agent or its
// machine, and a heartbeat server reports that the agent's heartbeats have stopped.
//
// If too many members fail at once, Brake stops failover. It counts a Suspect server as healthy while
// most observers get answers. It ignores servers that start or terminate. The servers of a failed node
// count as one, because the cause is known.
package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// State is the state of a server, a node or a client.
//
//   - Servers are Alive, Suspect, Overloaded, Dead or Unknown.
//   - Nodes are Alive, Suspect, Dead, AgentDown, Isolated, Silent, Left or Unknown.
//   - Clients are Online, Late, Orphaned or Offline.
type State string

// The values of State.
const (
	Unknown    State = "Unknown"
	Alive      State = "Alive"
	Suspect    State = "Suspect"
	Overloaded State = "Overloaded"
	Dead       State = "Dead"
	AgentDown  State = "AgentDown"
	Isolated   State = "Isolated"
	Silent     State = "Silent"
	Left       State = "Left"
	Online     State = "Online"
	Late       State = "Late"
	Orphaned   State = "Orphaned"
	Offline    State = "Offline"
)

// Verdict is the result for one server, node or client.
type Verdict struct {
	State State `json:"State"`
	// Since is when the state began.
	Since time.Time `json:"Since"`
	// DetectedAt is when the first evidence of the present failure was seen. Zero: there is none.
	DetectedAt time.Time `json:"Detected"`
	// Reason is one of the Reason constants.
	Reason string `json:"Reason"`
	// Message explains the verdict to people, with the evidence for it.
	Message string `json:"Message"`
	// RecoveringSince is when a server or node that was Overloaded or Dead started to answer again
	// without a break. Zero: it isn't recovering.
	RecoveringSince time.Time `json:"Recovering"`
	// EvidenceSources names the observers, reporters and other sources of the evidence.
	EvidenceSources []string `json:"Witnesses"`
	// Proven is true if the present evidence is enough for the state Overloaded or Dead. It is false
	// if the member was in this state before and just hasn't recovered yet. Then the controller takes
	// no new action. In other states it is always false.
	Proven bool `json:"Proven"`

	// The following fields carry state to the next judgement, so the caller must pass them back unchanged.

	// Incarnation is the server's incarnation. HasAnswered is true if this incarnation has answered an
	// observer before.
	Incarnation string `json:"Incarnation"`
	HasAnswered bool   `json:"Answered"`
	// ExemptedState is Overloaded or Dead for a server that failed but is exempt from failover. Its State is
	// then Suspect.
	ExemptedState State `json:"Held"`
	// FailedAt is when a server or node failed. Zero: it hasn't failed, or it has recovered. It is also
	// zero, although ExemptedState is set, if a server only stops because its pod is being deleted.
	FailedAt time.Time `json:"Failed"`
	// IsOldFailure is true if the failure is too old to have a common cause with new failures. The limits on
	// simultaneous failures ignore an old failure. See relatedFailures.
	IsOldFailure bool `json:"Old"`
	// Penalty is the sum of penalties for a server's failures. It was computed at PenaltyAt, the
	// start of the last failure, and decays from then on. See penalty.go.
	Penalty   float64   `json:"Penalty"`
	PenaltyAt time.Time `json:"PenaltyAt"`
	// SuppressedUntil is set for a server that fails too often. If it is taken out of service, it stays
	// out until this time, even if it answers.
	SuppressedUntil time.Time `json:"Suppressed"`
	// PenaltyDeferred is true while the present failure has added no penalty, because it may be a short pause.
	PenaltyDeferred bool `json:"Excused"`
	// StalledSince is when a failed server stopped answering, at the latest. Zero: observers get answers, even
	// if they are late or wrong. LongestPause is the longest stall of this failure that has ended.
	StalledSince time.Time     `json:"Stalled"`
	LongestPause time.Duration `json:"LongestPause"`
	// StalledWithNode is true if servers of other Presences on the same node stalled at the same time.
	StalledWithNode bool `json:"StalledWithNode"`
}

// IsFailed reports whether the controller moves clients or Pods away in this state.
func (s State) IsFailed() bool { return s == Overloaded || s == Dead }

// MayHaveClients reports whether a server can still have clients: observers get answers from it, and any
// proven failure is only late answers or errors.
func (v Verdict) MayHaveClients() bool {
	return v.Reason == ReasonAnswersLate || v.Reason == ReasonAnswersErrors || v.Reason == ReasonRecovering || (v.State == Alive || v.State == Suspect) && !v.ExemptedState.IsFailed()
}

// LeaseState is the state of a server's lease in etcd.
type LeaseState string

// The values of LeaseState.
const (
	LeaseUnknown LeaseState = "" // the lease was never seen, or etcd is down
	LeaseLive    LeaseState = "live"
	LeaseGone    LeaseState = "gone"
)

// Observer is an agent that probes a server or reports on a node. If too few agents can probe a server, other
// servers and the controller are observers, too.
type Observer struct {
	// Name is the name of the agent's node, of the server, or of the controller.
	Name string `snapshot:"Name"`
	Zone string `snapshot:"Zone"`
	// Node is the node that the observer runs on. Empty for agents, because their Name is that node.
	Node string `snapshot:"Node"`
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

// ObserverCandidate is an Observer that can be assigned to a server or a node.
type ObserverCandidate struct {
	Observer `snapshot:"Observer"`
}

// Observation is the latest report of one observer on one server.
type Observation struct {
	Observer Observer `snapshot:"Observer"`
	// Result is a wire.ProbeResult, such as "ok" or "hung".
	Result string `snapshot:"Band"`
	// FirstSeenAt is when the controller first saw this Result.
	FirstSeenAt time.Time `snapshot:"Seen"`
	// ObserverStartedAt is when the controller first heard of the observer's process. The observer's reports
	// count from ObserverWarmup after that. Zero: before the controller started.
	ObserverStartedAt time.Time `snapshot:"Booted"`
	// Incarnation is the server's incarnation that last answered the observer. Empty: none has.
	Incarnation string `snapshot:"Incarnation"`
	// HasAnswered is true if the server has answered this observer in time before. It is only set if
	// ServerEvidence.IsService is true.
	HasAnswered bool `snapshot:"Answered"`
	// The observation is ignored unless the observer is Online and Healthy. Healthy refers to the observer's
	// own process and network.
	Healthy bool `snapshot:"Healthy"`
	Online  bool `snapshot:"Online"`
	// AnswerTime is the median answer time. QueueDelay is how long the server's work queue delays
	// requests, according to the server. Zero: not known.
	AnswerTime time.Duration `snapshot:"Answer"`
	QueueDelay time.Duration `snapshot:"QueueDelay"`
	Detail     string        `snapshot:"Detail"`
	// Progress is what the observer has read from the server's metrics about work getting done. Result
	// already takes Progress into account.
	Progress wire.WorkProgress `snapshot:"Progress"`
	// Load is how busy the server is, in percent, estimated from the probes that had to wait. Zero: the load
	// is low, or not known.
	Load int `snapshot:"Load"`
}

// KernelObservation is what the severer on a server's node reads from the kernel about this server. The zero
// value means that no severer reports.
type KernelObservation struct {
	// Result is the state of the server's sockets, as one of the wire.ProbeResult values that severers
	// report.
	Result string `snapshot:"Band"`
	// The next four fields mean the same as in Observation, with the severer as the observer.
	FirstSeenAt       time.Time `snapshot:"Seen"`
	ObserverStartedAt time.Time `snapshot:"Booted"`
	Healthy           bool      `snapshot:"Healthy"`
	Online            bool      `snapshot:"Online"`
	// Connections is the number of client connections. Negative: not counted.
	Connections int    `snapshot:"Connections"`
	Detail      string `snapshot:"Detail"`
	// Pressure is the Kind of the wire.ResourcePressure that keeps the pod from running. Empty: none, or not
	// known. PressureDetail describes it, and completes the sentence "its pod was".
	Pressure       string `snapshot:"Strain"`
	PressureDetail string `snapshot:"StrainDetail"`
	// CannotClose is true if the severer can't close connections on this node.
	CannotClose bool `snapshot:"CannotClose"`
	// Load is how much of its CPU limit the pod uses, in percent. Zero: little, or not known.
	Load int `snapshot:"Load"`
}

func (k KernelObservation) isUsable(now time.Time) bool {
	return k.Online && k.Healthy && !isWarmingUp(now, k.ObserverStartedAt)
}

// showsHang reports whether the kernel shows that the server's process doesn't accept connections or read
// data.
func (k KernelObservation) showsHang(now time.Time) bool {
	return k.isUsable(now) && (k.Result == string(wire.ProbeAcceptQueueFull) || k.Result == string(wire.ProbeInputUnread))
}

// showsBusyWorkers reports whether the server has few workers, and all of them are busy with clients.
func (k KernelObservation) showsBusyWorkers(now time.Time) bool {
	return k.isUsable(now) && k.Result == string(wire.ProbeWorkersBusy)
}

// showsResult reports whether the severer's report is usable and has this result. Such a report confirms the
// agent on the same node.
func (k KernelObservation) showsResult(now time.Time, result wire.ProbeResult) bool {
	return k.isUsable(now) && k.Result == string(result)
}

// showsPressure reports whether the server's pod is kept from running, for example by CPU throttling.
func (k KernelObservation) showsPressure(now time.Time) bool {
	return k.isUsable(now) && k.Pressure != ""
}

// ServerEvidence is everything that the controller knows about one server.
type ServerEvidence struct {
	Name        string `snapshot:"Name"` // "namespace/pod"
	Incarnation string `snapshot:"Incarnation"`
	// RegisteredAt is when the controller first heard of this incarnation. Zero: before the controller
	// started. An older observation may be about the previous incarnation. If such an observation names no
	// incarnation, it is ignored until ObserverWarmup after RegisteredAt.
	RegisteredAt time.Time `snapshot:"Registered"`
	Zone         string    `snapshot:"Zone"`
	Node         string    `snapshot:"Node"`
	// Starting is true for a pod that has never been Ready, Terminating for a pod that is being deleted, and
	// Exempt for a pod whose annotation exempts it from failover. The controller never moves clients away
	// from these servers, unless LongGracePeriod is true.
	Starting    bool `snapshot:"Starting"`
	Terminating bool `snapshot:"Terminating"`
	Exempt      bool `snapshot:"Paused"`
	// LongGracePeriod is true for a pod that is being deleted with a long grace period. If it hangs, the
	// controller moves its clients. Until then, it may refuse connections and answer with errors.
	LongGracePeriod bool `snapshot:"Lingers"`
	// IsService is true for an application's server, and false for a heartbeat server of Rollcall. A
	// service has no lease. Its probe may be wrong, so missing answers only count for an observer that
	// has had an answer before.
	IsService bool `snapshot:"Service"`
	// AssignedObservers are the observers that should probe the server.
	AssignedObservers []Observer    `snapshot:"Assigned"`
	Observations      []Observation `snapshot:"Observations"`
	Lease             LeaseState    `snapshot:"Lease"`
	// NodeState is the verdict on the server's node.
	NodeState State `snapshot:"NodeState"`
	// NodeFailed is true if the server's node is dead, cut off or frozen. All servers on that node then count
	// as one failure.
	NodeFailed bool `snapshot:"NodeFailed"`
	// TimedOutClients counts the clients that recently left because of this server's late answers, as
	// reported to their new server.
	TimedOutClients int `snapshot:"LeftLate"`
	// DisconnectedClients counts the clients that recently left because their connection broke. The cause can
	// also be the client's own network.
	DisconnectedClients int `snapshot:"LeftBroken"`
	// LastHealthySessions is the number of clients when the server was last healthy. Zero: not known.
	// TimedOutClients and DisconnectedClients are evidence only if they are at least MinLeavingPercent of
	// this number.
	LastHealthySessions int `snapshot:"Sessions"`
	// QueueDelay is how long the server's work queue delays requests, according to the server's
	// record in etcd. Zero: not known. If an Observation has a higher value, that one is used.
	QueueDelay time.Duration     `snapshot:"QueueDelay"`
	Kernel     KernelObservation `snapshot:"Kernel"`
	// ClientsMoved is true if a Failover has taken the server out of service and has ended.
	ClientsMoved bool `snapshot:"Moved"`
	// NodeStallTimes are the Verdict.StalledSince of Overloaded servers of other Presences on the same node.
	NodeStallTimes []time.Time `snapshot:"NodeStalls"`
	// StoredPenalty is the penalty for repeated failures that the previous leader stored in etcd, or the zero
	// value.
	StoredPenalty PenaltyCheckpoint `snapshot:"Past"`
}

// PenaltyCheckpoint is what the previous leader stored about a server's failures. It is used until
// ControllerState.WarmedUp is true.
type PenaltyCheckpoint struct {
	Incarnation string `snapshot:"Incarnation"`
	// Penalty, PenaltyAt and SuppressedUntil are copied from the server's Verdict.
	Penalty         float64   `snapshot:"Penalty"`
	PenaltyAt       time.Time `snapshot:"At"`
	SuppressedUntil time.Time `snapshot:"Suppressed"`
}

// ServerPolicy has the settings for the verdicts on servers.
type ServerPolicy struct {
	// AnswerTime is the longest time in which a healthy server answers. Zero: DefaultAnswerTime.
	AnswerTime time.Duration `snapshot:"AnswerTime"`
	// RecoveryPeriod is how long a server that failed must answer in time until it counts as recovered.
	// Zero: DefaultRecoveryPeriod.
	RecoveryPeriod time.Duration `snapshot:"Recovery"`
	// Observers is how many agents should observe each server. Zero: DefaultObservers.
	Observers int `snapshot:"Observers"`
	// MaxFailed returns how many of all servers may fail at once. If more fail, failover stops. One
	// server may always fail. Nil: MaxFailedPercent.
	MaxFailed func(total int) int
	// MinHealthy returns how many of all servers must be healthy. With fewer, failover stops. Nil:
	// half of them, rounded up.
	MinHealthy func(total int) int
}

// NodeEvidence is everything that the controller knows about one node.
type NodeEvidence struct {
	Name, Zone string
	// AgentSessions has one element for each heartbeat server that the node's agent sends heartbeats to.
	AgentSessions []AgentSession
	// Reporters are the agents that should report on this node. Reports come from them, and from the sources
	// in node_signals.go. A reporter without a report counts as running. If a reporter is known to be gone,
	// add a NodeReport with Online false and an empty State.
	Reporters []Observer
	Reports   []NodeReport
	// Deleted is true if the Node object is gone, and AgentShutDown if the agent disconnected on purpose.
	Deleted, AgentShutDown bool
}

// AgentSession is the state of an agent's session on one heartbeat server.
type AgentSession struct {
	// Online is true while heartbeats arrive.
	Online bool
	// FirstSeenAt is when the controller first saw the present value of Online.
	FirstSeenAt time.Time
	// ServerState is the state of the heartbeat server. It determines whether the session is evidence about
	// the agent: see agentSessionCounts.
	ServerState State
	// Abandoned is true if the server no longer reports whether heartbeats arrive, and a working agent would
	// have another session by now.
	Abandoned bool
}

// NodeReport is one report on a node.
type NodeReport struct {
	Reporter Observer
	// State is a wire.NodeState, or SignalAlive or SignalGone.
	State string
	// The remaining fields mean the same as in Observation, with the reporter as the observer.
	FirstSeenAt, ReporterStartedAt time.Time
	Healthy, Online                bool
	Detail                         string
}

// ControllerState is what the controller knows about itself and about etcd.
type ControllerState struct {
	Now time.Time `snapshot:"Now"`
	// StartedAt is when this controller started. No decision uses it.
	StartedAt time.Time `snapshot:"Started"`
	// WarmedUp is false until the controller's caches have synced and all observers have had time to report.
	WarmedUp bool `snapshot:"Warm"`
	// StoreUnavailableFor is how long etcd hasn't answered. StoreRecoveredAt is when etcd last came back after more
	// than StoreOutageLimit.
	StoreUnavailableFor time.Duration `snapshot:"StoreAway"`
	StoreRecoveredAt    time.Time     `snapshot:"StoreBack"`
	// Paused is true if a person has stopped failover.
	Paused bool `snapshot:"Paused"`
	// GossipOnHostNetwork is true if gossip uses the network of the nodes, and heartbeats that of the pods. If only
	// one of them fails, messages can then name the network that failed.
	GossipOnHostNetwork bool `snapshot:"Apart"`
}

// Brake is the state of the check that stops all failovers.
type Brake struct {
	// Frozen is true while failover is stopped.
	Frozen  bool   `json:"Frozen"`
	Reason  string `json:"Reason"` // a reason of the condition Frozen in the API
	Message string `json:"Message"`
	// ChangedAt is when Frozen last changed. Zero: never.
	ChangedAt time.Time `json:"Since"`
	// HoldUntil is set if so many members have just become Suspect that they may have a common cause.
	// Failover isn't stopped, but no new failover should begin before this time. For nodes, no taint or
	// condition should change before it.
	HoldUntil time.Time `json:"Doubt"`

	// The following fields carry state to the next judgement, so the caller must pass them back unchanged.

	// LatchedReason is BrakeTooManyLost or BrakeTooFewHealthy while one of them stops failover. Failover
	// stays stopped for a while after the cause is gone. CauseClearedAt is when the cause went away. Zero: it
	// still exists.
	LatchedReason  string    `json:"Lasting"`
	CauseClearedAt time.Time `json:"Clear"`
	// StartupDone is true once there were enough healthy members, or once a member was lost. Before that,
	// members are only starting, and failover resumes as soon as enough of them are healthy.
	StartupDone bool `json:"Settled"`
}

// Judgement is the result for all servers of a Presence, or for all nodes.
type Judgement struct {
	Verdicts map[string]Verdict `snapshot:"Verdicts"`
	Brake    Brake              `snapshot:"Brake"`
	// UnderObserved names the servers with fewer agents as observers than the policy requires.
	UnderObserved []string `snapshot:"FewObservers"`
	// RecheckAt is when to judge again if the evidence doesn't change before. Zero: never.
	RecheckAt time.Time `snapshot:"Next"`
}
