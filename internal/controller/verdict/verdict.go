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
//     while etcd is down, and until etcd has been back for StoreAwayLimit.
//   - Clients report that their connection broke. This only confirms refused connections.
//
// Rules for all reports:
//
//   - A report about another incarnation is ignored, whether that is older or newer.
//   - Reports of an agent count once the agent has run for AuthorWindow.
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
	// Detected is when the first evidence of the present failure was seen. Zero: there is none.
	Detected time.Time `json:"Detected"`
	// Reason is one of the Reason constants.
	Reason string `json:"Reason"`
	// Message explains the verdict to people, with the evidence for it.
	Message string `json:"Message"`
	// Recovering is when a server or node that was Overloaded or Dead started to answer again
	// without a break. Zero: it isn't recovering.
	Recovering time.Time `json:"Recovering"`
	// Witnesses names the observers, reporters and other sources of the evidence.
	Witnesses []string `json:"Witnesses"`
	// Proven is true if the present evidence is enough for the state Overloaded or Dead. It is false
	// if the member was in this state before and just hasn't recovered yet. Then the controller takes
	// no new action. In other states it is always false.
	Proven bool `json:"Proven"`

	// The next judgement needs the following fields unchanged.

	// Incarnation is the server's incarnation. Answered is true if this incarnation has answered an
	// observer before.
	Incarnation string `json:"Incarnation"`
	Answered    bool   `json:"Answered"`
	// Held is Overloaded or Dead for a server that failed but is exempt from failover. Its State is
	// then Suspect.
	Held State `json:"Held"`
	// Failed is when a server or node failed. Zero: it hasn't failed, or it has recovered. It is also
	// zero, although Held is set, if a server only stops because its pod is being deleted.
	Failed time.Time `json:"Failed"`
	// Old is true if the failure is too old to have a common cause with new ones. Limits on failures at
	// once don't count it. See together.
	Old bool `json:"Old"`
	// Penalty is the sum of penalties for a server's failures. It was computed at PenaltyAt, the
	// start of the last failure, and decays from then on. See penalty.go.
	Penalty   float64   `json:"Penalty"`
	PenaltyAt time.Time `json:"PenaltyAt"`
	// Suppressed is set for a server that fails too often. If it is taken out of service, it stays
	// out until this time, even if it answers.
	Suppressed time.Time `json:"Suppressed"`
	// Excused is true while the present failure has added no penalty, because it may be a short pause.
	Excused bool `json:"Excused"`
	// Stalled is when a failed server stopped answering, at the latest. Zero: observers get answers, even
	// if they are late or wrong. LongestPause is the longest stall of this failure that has ended.
	Stalled      time.Time     `json:"Stalled"`
	LongestPause time.Duration `json:"LongestPause"`
	// StalledWithNode is true if servers of other Presences on the same node stalled at the same time.
	StalledWithNode bool `json:"StalledWithNode"`
}

// Bad returns true for the states in which the controller moves clients or Pods away.
func (s State) Bad() bool { return s == Overloaded || s == Dead }

// MayServe returns true if a server can still have clients: observers get answers from it, and
// nothing worse is proven than late answers or errors.
func (v Verdict) MayServe() bool {
	return v.Reason == ReasonAnswersLate || v.Reason == ReasonAnswersErrors || v.Reason == ReasonRecovering || (v.State == Alive || v.State == Suspect) && !v.Held.Bad()
}

// Lease is the state of a server's lease in etcd.
type Lease string

// The values of Lease.
const (
	LeaseUnknown Lease = "" // never seen, or etcd is down
	LeaseLive    Lease = "live"
	LeaseGone    Lease = "gone"
)

// Observer is an agent that probes a server, or a reporter of a node. If too few agents can probe a
// server, other servers and the controller are observers, too.
type Observer struct {
	// Name is the name of the agent's node, of the server, or of the controller.
	Name string `snapshot:"Name"`
	Zone string `snapshot:"Zone"`
	// Node is the node that it runs on. Empty for agents, because their Name is that node.
	Node string `snapshot:"Node"`
}

// machine returns the name of the node that the observer runs on.
func (o Observer) machine() string {
	if o.Node == "" {
		return o.Name
	}
	return o.Node
}

// Agent returns true for an agent, and false for a server or the controller.
func (o Observer) Agent() bool { return o.machine() == o.Name }

// Candidate could observe a server or report on a node.
type Candidate struct {
	Observer `snapshot:"Observer"`
}

// Observation is the latest report of one observer on one server.
type Observation struct {
	Observer Observer `snapshot:"Observer"`
	// Band is what the observer sees: a wire.ProbeResult, such as "ok" or "hung".
	Band string `snapshot:"Band"`
	// Seen is when the controller first saw this band.
	Seen time.Time `snapshot:"Seen"`
	// Booted is when the controller first heard of the observer's process. The observer's reports
	// count from AuthorWindow after that. Zero: before the controller started.
	Booted time.Time `snapshot:"Booted"`
	// Incarnation is the server's incarnation that last answered the observer. Empty: none has.
	Incarnation string `snapshot:"Incarnation"`
	// Answered is true if the server has answered this observer in time before. It is only set if
	// ServerEvidence.Service is true.
	Answered bool `snapshot:"Answered"`
	// The observation is ignored unless the observer is Online and Healthy, which means that its own
	// process and network work well.
	Healthy bool `snapshot:"Healthy"`
	Online  bool `snapshot:"Online"`
	// Answer is the median answer time. QueueDelay is how long the server's work queue delays
	// requests, according to the server. Zero: not known.
	Answer     time.Duration `snapshot:"Answer"`
	QueueDelay time.Duration `snapshot:"QueueDelay"`
	Detail     string        `snapshot:"Detail"`
	// Progress is what the server's metrics say about its work. Band takes it into account.
	Progress wire.WorkProgress `snapshot:"Progress"`
	// Load is how busy the server is, in percent, judged by the probes that had to wait. Zero: the load
	// is low, or not known.
	Load int `snapshot:"Load"`
}

// Kernel is what the severer on a server's node reads from the kernel about this server. The zero
// value means that no severer reports.
type Kernel struct {
	// Band is one of the values of wire.ProbeResult for kernels.
	Band string `snapshot:"Band"`
	// These fields are about the severer. See Observation.
	Seen    time.Time `snapshot:"Seen"`
	Booted  time.Time `snapshot:"Booted"`
	Healthy bool      `snapshot:"Healthy"`
	Online  bool      `snapshot:"Online"`
	// Connections is the number of client connections. Negative: not counted.
	Connections int    `snapshot:"Connections"`
	Detail      string `snapshot:"Detail"`
	// Strain is what keeps the pod from running: a wire.ResourcePressure. Empty: nothing, or not known.
	// StrainDetail describes it and continues the words "its pod was".
	Strain       string `snapshot:"Strain"`
	StrainDetail string `snapshot:"StrainDetail"`
	// CannotClose is true if the severer can't close connections on this node.
	CannotClose bool `snapshot:"CannotClose"`
	// Load is how much of its CPU limit the pod uses, in percent. Zero: little, or not known.
	Load int `snapshot:"Load"`
}

// counts returns true if the severer's report can be used.
func (k Kernel) counts(now time.Time) bool { return k.Online && k.Healthy && !young(now, k.Booted) }

// hung returns true if the kernel shows that the process doesn't accept connections or read data.
func (k Kernel) hung(now time.Time) bool {
	return k.counts(now) && (k.Band == string(wire.ProbeAcceptQueueFull) || k.Band == string(wire.ProbeInputUnread))
}

// busy returns true if the kernel shows that the server has few workers, and that all of them are
// busy with clients.
func (k Kernel) busy(now time.Time) bool {
	return k.counts(now) && k.Band == string(wire.ProbeWorkersBusy)
}

// confirms returns true if the kernel shows the given band. It confirms the agent on the same node.
func (k Kernel) confirms(now time.Time, band wire.ProbeResult) bool {
	return k.counts(now) && k.Band == string(band)
}

// strained returns true if the server's pod is kept from running, for example by CPU throttling.
func (k Kernel) strained(now time.Time) bool { return k.counts(now) && k.Strain != "" }

// ServerEvidence is everything that the controller knows about one server.
type ServerEvidence struct {
	Name        string `snapshot:"Name"` // "namespace/pod"
	Incarnation string `snapshot:"Incarnation"`
	// Registered is when the controller first heard of this incarnation. Zero: before the controller
	// started. An older observation may be about the incarnation before. If it doesn't name an
	// incarnation, it counts from AuthorWindow after Registered.
	Registered time.Time `snapshot:"Registered"`
	Zone       string    `snapshot:"Zone"`
	Node       string    `snapshot:"Node"`
	// Starting is true for a pod that has never been Ready, Terminating for a pod that is being
	// deleted, and Paused for a pod whose annotation exempts it from failover. The controller never
	// moves clients away from these servers, unless Lingers is true.
	Starting    bool `snapshot:"Starting"`
	Terminating bool `snapshot:"Terminating"`
	Paused      bool `snapshot:"Paused"`
	// Lingers is true for a pod that is being deleted with a long grace period. If it hangs, the
	// controller moves its clients. Until then, it may refuse connections and answer with errors.
	Lingers bool `snapshot:"Lingers"`
	// Service is true for an application's server, and false for a heartbeat server of Rollcall. A
	// service has no lease. Its probe may be wrong, so missing answers only count for an observer that
	// has had an answer before.
	Service bool `snapshot:"Service"`
	// Assigned are the observers that should probe the server.
	Assigned     []Observer    `snapshot:"Assigned"`
	Observations []Observation `snapshot:"Observations"`
	Lease        Lease         `snapshot:"Lease"`
	// NodeState is the verdict on the server's node.
	NodeState State `snapshot:"NodeState"`
	// NodeFailed is true if that node is dead, cut off or frozen. Its servers then count as one failure.
	NodeFailed bool `snapshot:"NodeFailed"`
	// LeftLate counts the clients that recently left because of this server's late answers, as they
	// told their new server.
	LeftLate int `snapshot:"LeftLate"`
	// LeftBroken counts the clients that recently left because their connection broke. The cause can
	// also be the client's own network.
	LeftBroken int `snapshot:"LeftBroken"`
	// Sessions is the number of clients when the server was last healthy. Zero: not known.
	// LeftLate and LeftBroken count only if they are at least LeftLateShare of it.
	Sessions int `snapshot:"Sessions"`
	// QueueDelay is how long the server's work queue delays requests, according to the server's
	// record in etcd. Zero: not known. If an Observation has a higher value, that one is used.
	QueueDelay time.Duration `snapshot:"QueueDelay"`
	Kernel     Kernel        `snapshot:"Kernel"`
	// Moved is true if a Failover has taken the server out of service and has ended.
	Moved bool `snapshot:"Moved"`
	// NodeStalls are the Verdict.Stalled of Overloaded servers of other Presences on the same node.
	NodeStalls []time.Time `snapshot:"NodeStalls"`
	// Past is what the previous leader of the controllers stored. Zero: nothing.
	Past Past `snapshot:"Past"`
}

// Past is what the previous leader of the controllers stored about a server's failures. It is used
// until World.Warm is true.
type Past struct {
	Incarnation string `snapshot:"Incarnation"`
	// These fields are Penalty, PenaltyAt and Suppressed of the server's Verdict.
	Penalty    float64   `snapshot:"Penalty"`
	At         time.Time `snapshot:"At"`
	Suppressed time.Time `snapshot:"Suppressed"`
}

// ServerPolicy has the settings for the verdicts on servers.
type ServerPolicy struct {
	// AnswerTime is the longest time in which a healthy server answers. Zero: DefaultAnswerTime.
	AnswerTime time.Duration `snapshot:"AnswerTime"`
	// Recovery is how long a server that failed must answer in time until it counts as recovered.
	// Zero: DefaultRecovery.
	Recovery time.Duration `snapshot:"Recovery"`
	// Observers is how many agents should observe each server. Zero: DefaultObservers.
	Observers int `snapshot:"Observers"`
	// MaxLost returns how many of all servers may fail at once. If more fail, failover stops. One
	// server may always fail. Nil: LostShare.
	MaxLost func(total int) int
	// MinHealthy returns how many of all servers must be healthy. With fewer, failover stops. Nil:
	// half of them, rounded up.
	MinHealthy func(total int) int
}

// NodeEvidence is everything that the controller knows about one node.
type NodeEvidence struct {
	Name, Zone string
	// Beats has one element for each heartbeat server that the node's agent sends heartbeats to.
	Beats []Beats
	// Reporters are the agents that should report on this node. Words are their reports, and those of
	// the witnesses in signs.go. A reporter without a Word counts as running. If a reporter is known
	// to be gone, add a Word with Online false and an empty Says.
	Reporters []Observer
	Words     []Word
	// Deleted is true if the Node object is gone, and Goodbye if the agent disconnected on purpose.
	Deleted, Goodbye bool
}

// Beats is the state of an agent's session on one heartbeat server.
type Beats struct {
	// Online is true while heartbeats arrive.
	Online bool
	// Seen is when the controller first saw the present value of Online.
	Seen time.Time
	// ServerState is the verdict on the heartbeat server. It decides whether the session counts: see
	// the type beats.
	ServerState State
	// Deserted is true if the server can't tell any more whether heartbeats arrive, and an agent that
	// works has another session by now.
	Deserted bool
}

// Word is one report on a node.
type Word struct {
	Reporter Observer
	// Says is a wire.NodeState, or SaysLives or SaysGone.
	Says string
	// The other fields are like those of an Observation.
	Seen, Booted    time.Time
	Healthy, Online bool
	Detail          string
}

// World is what the controller knows about itself and about etcd.
type World struct {
	Now time.Time `snapshot:"Now"`
	// Started is when this controller became the leader. It is only for people who read the evidence.
	Started time.Time `snapshot:"Started"`
	// Warm is false until the controller's caches are full and all observers have had time to report.
	Warm bool `snapshot:"Warm"`
	// StoreAway is how long etcd hasn't answered. StoreBack is when etcd last came back after more
	// than StoreAwayLimit.
	StoreAway time.Duration `snapshot:"StoreAway"`
	StoreBack time.Time     `snapshot:"StoreBack"`
	// Paused is true if a person has stopped failover.
	Paused bool `snapshot:"Paused"`
	// Apart is true if gossip uses the network of the nodes, and heartbeats that of the pods. If only
	// one of them fails, messages can then name the network that failed.
	Apart bool `snapshot:"Apart"`
}

// Brake tells whether failover is stopped.
type Brake struct {
	// Frozen is true while failover is stopped.
	Frozen  bool   `json:"Frozen"`
	Reason  string `json:"Reason"` // a reason of the condition Frozen in the API
	Message string `json:"Message"`
	// Since is when Frozen last changed. Zero: never.
	Since time.Time `json:"Since"`
	// Doubt is set if so many members have just become Suspect that they may have a common cause.
	// Failover isn't stopped, but no new failover should begin before this time. For nodes, no taint or
	// condition should change before it.
	Doubt time.Time `json:"Doubt"`

	// The next judgement needs the following fields unchanged.

	// Lasting is BrakeTooManyLost or BrakeTooFewHealthy while one of them stops failover. Failover
	// stays stopped for a while after the cause is gone. Clear is when the cause went away. Zero: it
	// still exists.
	Lasting string    `json:"Lasting"`
	Clear   time.Time `json:"Clear"`
	// Settled is true once there were enough healthy members, or once a member was lost. Before that,
	// members are only starting, and failover resumes as soon as enough of them are healthy.
	Settled bool `json:"Settled"`
}

// Judgement is the result for all servers of a Presence, or for all nodes.
type Judgement struct {
	Verdicts map[string]Verdict `snapshot:"Verdicts"`
	Brake    Brake              `snapshot:"Brake"`
	// FewObservers names the servers with fewer agents as observers than the policy wants.
	FewObservers []string `snapshot:"FewObservers"`
	// Next is when to judge again if the evidence doesn't change before. Zero: never.
	Next time.Time `snapshot:"Next"`
}
