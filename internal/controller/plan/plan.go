// Package plan decides which clients move from which server to which others, and how fast. It uses the
// verdicts of package verdict and the load of the servers. Like that package, it has no clock, no
// random numbers and no I/O.
//
// A move takes clients from one server and gives them to others, the receivers. Each move becomes a
// Failover.
//
//   - Clients leave a server that is Overloaded or Dead, if the receivers have enough free capacity.
//     Otherwise they stay, and an overloaded server refuses new clients for a while.
//   - An Overloaded server that can't refuse clients (Policy.CannotRedirectClients) stays in service if the
//     other servers would otherwise be busier than Policy.MaxLoadPercent.
//   - While clients move, AdjustPace adapts the pace to the receivers. The move pauses while failover is
//     stopped and while a receiver is slow. A move that only evens the load also pauses while clients
//     leave a failed server.
//   - A server that fails too often (verdict.Verdict.FlapSuppressedUntil) stays out of service after it has
//     recovered, and receives no clients. It comes back earlier if no other server is in service, or if
//     clients of another server can't move without it.
//   - A server that is new or back in service gets its share of the clients, whatever the reason was
//     for its absence. The pace is slow at first.
//   - In the mode Automatic, and only while no server has failed, Rollcall evens the load if it has
//     been uneven for RebalanceDelay. Servers that can't redirect their clients lose their surplus
//     connections instead, if Policy.ConnectionRebalance allows it.
//   - A slow server gives up its surplus, or leaves service on trial, if Policy.Relief allows it.
//   - A server that keeps hanging is restarted after its clients have moved. If it can't be taken out of
//     service, it is restarted only if it serves no client. Policy.MaxRestarts limits both.
package plan

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/policy"
)

// FailoverMode selects whether Rollcall moves clients (ModeAutomatic), only records what it would do (ModeAdvise), or
// does nothing (ModeOff).
type FailoverMode string

// The values of FailoverMode. The API has the same ones.
const (
	ModeAutomatic FailoverMode = "Automatic"
	ModeAdvise    FailoverMode = "Advise"
	ModeOff       FailoverMode = "Off"
)

// Policy has the settings for moves.
type Policy struct {
	Mode FailoverMode
	// MaxOutOfService returns how many of all servers may be out of service at once, not counting servers
	// that failed long ago. One server may always be out of service. Nil: 10 %, and no limit for a server that
	// is unresponsive.
	MaxOutOfService func(total int) int
	// Rate is how many clients move per second at the beginning, in all moves together. Zero:
	// DefaultMoveRate.
	Rate float64
	// MaxAnswerTime is the longest time in which a healthy server answers. Zero: verdict.DefaultMaxAnswerTime. A
	// receiver that takes half of this time counts as slow.
	MaxAnswerTime time.Duration
	// CannotRedirectClients is true if healthy servers can't ask their clients to move, as with the pods of a Service.
	// No clients then move to a server because it is back in service, and only ConnectionRebalance can even the load.
	CannotRedirectClients bool
	// ConnectionRebalance configures how the load is evened by closing connections. It applies only if
	// CannotRedirectClients is true.
	ConnectionRebalance ConnectionRebalancePolicy
	// Relief says what to do for the clients of slow servers.
	Relief ReliefPolicy
	// MaxLoadPercent is the highest ServerState.Load, in percent, that the other servers may reach if an Overloaded
	// server goes out of service. It only applies if CannotRedirectClients is true. Zero: DefaultMaxLoadPercent,
	// and no limit for a server that is unresponsive.
	MaxLoadPercent int
	// RestartOverloadedAfter is how long a server must have been Overloaded until its process is restarted.
	// Zero: never.
	RestartOverloadedAfter time.Duration
	// MaxRestarts is how many of an application's servers may be restarted within RestartWindow.
	// Zero: DefaultMaxRestarts. RecentRestarts are the times of such restarts, the oldest first.
	MaxRestarts    int
	RecentRestarts []time.Time
	// NodesStopFailover is true while the brake of the nodes stops failover. The brake that Decide gets doesn't always
	// show this. It combines the brakes of nodes and servers, and can have the servers' reason if both stop failover.
	NodesStopFailover bool
	// MinHealthy is the same as in verdict.ServerPolicy. Only Forecast uses it. Nil: no limit.
	MinHealthy func(total int) int
	// History is the state that the previous call of Decide returned in Decision.History.
	History DecisionHistory
}

// DecisionHistory is the state that one decision passes on to the next.
type DecisionHistory struct {
	// LoadUnevenSince and LoadEvenSince are when the load became uneven or even. At most one of them is set,
	// and neither while a server has failed. LastRebalanceAt is when clients last moved to even the load, or
	// zero if they never did. With Policy.ConnectionRebalance, every move of clients updates LastRebalanceAt.
	LoadUnevenSince time.Time
	LoadEvenSince   time.Time
	LastRebalanceAt time.Time
	// RebalanceAttempts is the number of consecutive attempts to rebalance by closing connections that had
	// little effect. LastImbalance is how far the busiest server was above the mean at the last attempt, as a
	// fraction of the mean.
	RebalanceAttempts int
	LastImbalance     float64
	// Rounds is the state of the attempt in progress, if the servers have few connections.
	Rounds RebalanceRounds
	// ServerWithSurplus is the server that has had too many busy connections since LoadUnevenSince. It is empty unless
	// Rollcall rebalances by the number of busy connections (see few_connections.go).
	ServerWithSurplus string
	// AnswersSlowSince is since when so many servers answer slowly that a hung server might find no receiver for its
	// clients. It is zero while that isn't so.
	AnswersSlowSince time.Time
	// LastFailbackAt is when clients last moved to a server that was back in service. Zero: never.
	LastFailbackAt time.Time
	// UnevenAfterFailure becomes true when a server fails or failover is stopped, and stays true until the
	// load is even again.
	UnevenAfterFailure bool
	// ReturnedToServiceAt maps each server that still awaits its share of clients to the time when it
	// returned to service. The time is zero while the server is still out of service. Each decision creates a
	// new map.
	ReturnedToServiceAt map[string]time.Time
	// Trial watches whether the servers in service become worse after a failed server has left.
	Trial policy.Trial
	// Relief is what Rollcall has tried for the clients of slow servers.
	Relief policy.Relief `json:",omitzero"`
}

func (p Policy) withDefaults() Policy {
	if p.Rate <= 0 {
		p.Rate = DefaultMoveRate
	}
	if p.MaxAnswerTime <= 0 {
		p.MaxAnswerTime = verdict.DefaultMaxAnswerTime
	}
	return p
}

// ServerState is what the plan needs to know about one server.
type ServerState struct {
	Name        string // "namespace/pod"
	Incarnation string
	Address     string // where clients connect. Empty: not known, so the server can't receive clients.
	Sessions    int    // the number of clients
	Capacity    int    // the highest number of clients. Zero: not known.
	Load        int    // how much of its CPU limit it uses, in percent. Zero: low, or not known.
	Verdict     verdict.Verdict
	// WaitingClients is how many clients wait for the server. It is valid only if AreWaitsMeasured is true. In that
	// case, a slow AnswerTime doesn't keep the server from receiving the clients of a failed server. Instead,
	// policy.Trial shows afterwards whether it can handle them.
	WaitingClients   int
	AreWaitsMeasured bool
	// Relief is what the plan needs to know if the server or one of its peers is slow.
	Relief ReliefState `json:",omitzero"`
	// HasBacklog is true if the server answers clients, while others wait for their turn.
	HasBacklog bool `json:",omitempty"`
	// BusyConnections is how many of the server's connections are long-lived and carry requests all the time.
	// The severer counts them only for a server with few connections. Zero: none, or not known.
	BusyConnections int
	// RoutingNode and RoutingZone are the server's node and zone, if its Services keep clients there while they
	// can. Otherwise they are empty.
	RoutingNode string
	RoutingZone string
	// FailedNode is the name of the server's node, if the node is dead, cut off or frozen. All servers on
	// that node count as one for Policy.MaxOutOfService.
	FailedNode string
	// ExemptFromFailover is true if the server is starting, terminating, or exempt by annotation. No clients move
	// from or to it.
	ExemptFromFailover bool
	// ServiceLacksAcceptingLabel is true if Rollcall can't remove the pod from its Services, for any reason (see
	// cluster.Diversion.CanDivertFrom). For example, a Service doesn't select the label rollcall.dev/accepting.
	// Rollcall then moves no clients off the server, because they would reconnect to it.
	ServiceLacksAcceptingLabel bool
	// OutOfService is true if a Failover has taken the server out of service, and it isn't back yet.
	OutOfService bool
	// Drained is true if an operator has taken the server out of service, and that Failover still exists.
	// Then only the operator puts it back.
	Drained bool
	// FailbackPending is true if the server is back in service after a Failover, and hasn't got its share of
	// clients yet.
	FailbackPending bool
	// HasAdvisoryFailover is true if the mode is Advise and a Failover for the present failure exists already.
	HasAdvisoryFailover bool
	// QueueDelay is how long the server's work queue delays requests, according to the server. AnswerTime is
	// the median answer time that observers measure. Zero: not known.
	QueueDelay time.Duration
	AnswerTime time.Duration
	// RefusingNewClients is true while the server has the order to refuse new clients.
	RefusingNewClients bool
	// IsNewestRevision is true if the pod has the newest revision. During a rollout, clients move to these pods
	// first, because the others will be replaced soon.
	IsNewestRevision bool
	// ProcessNotRestarted is true if the process runs and hasn't restarted since the server was last Alive.
	ProcessNotRestarted bool
	// BeingReplaced is true while the server starts for the first time, or is about to end.
	BeingReplaced bool
	// Terminating is true if the pod is being deleted, however long that takes.
	Terminating bool
	// IsLastEndpoint is true if a Service keeps routing to the server after a Failover, usually because it has
	// no other pod.
	IsLastEndpoint bool
	// KeepsSessionsUntil is when a failed server may leave its Service with sessionAffinity. Zero: at once.
	KeepsSessionsUntil time.Time
	// WhyNotReplaced explains why no new pod would follow an eviction. Empty: one would.
	WhyNotReplaced string
	// MayRejectOnlyProbes is true if the server is Dead, but neither its kernel nor its readiness confirms that.
	// A NetworkPolicy that rejects the agents looks the same.
	MayRejectOnlyProbes bool
}

// ActiveFailover is a Failover that is in progress.
type ActiveFailover struct {
	Name   string // the name of the Failover
	Server string // the server that clients leave
	Reason string
	// StartedAt is when this controller created or first saw the Failover.
	StartedAt time.Time
	// WaitingToStart is true if no client has moved yet, because the receivers are full or failover is stopped.
	WaitingToStart bool
	// PendingClients is how many clients are still to arrive at Targets. Zero: not known.
	PendingClients int
	Targets        []MoveTarget
	// HasOnlyBegunRequests is true if the server's only remaining connections have a request that it has read. The
	// severer has closed all others.
	HasOnlyBegunRequests bool
	// Pace is the result of the last call of AdjustPace.
	Pace MovePace
}

// MoveTarget is a server that receives moved clients, in proportion to its Weight.
type MoveTarget struct {
	Server  string
	Address string
	Weight  int
}

// ClientMove is a decision to move clients away from a server. It becomes a Failover.
type ClientMove struct {
	Server       string
	Incarnation  string
	Reason       string // a FailoverReason of the API
	Evidence     string // why the clients move, as a message for users
	TotalClients int    // how many clients the server has
	// ClientsToMove is how many clients move. Zero: all of them, and the server goes out of service.
	ClientsToMove int
	// ConnectionsToKeep is the number of connections that the server keeps when the severer on its node
	// closes the excess. ClientsToMove is then the most that the severer may close. If it is zero, no
	// connections are closed, and the server asks its clients to move.
	ConnectionsToKeep int
	Targets           []MoveTarget
	// Rate is how many clients move per second, and FirstWaveSize how many move at once at the beginning.
	Rate          float64
	FirstWaveSize int
	DetectedAt    time.Time // when the first evidence of the failure was seen
	// AdviseOnly is true if the Failover only records what Rollcall would do, and moves no clients.
	AdviseOnly bool
}

// Decision is the result of Decide: which clients to move, and which servers to readmit or restart.
type Decision struct {
	Moves []ClientMove
	// ServersToReadmit are the servers to put back in service.
	ServersToReadmit []string
	// FailedServersToKeepServing are failed servers that must get clients again, although a Failover has taken them out
	// of service. The other servers have become worse without them.
	FailedServersToKeepServing []string
	// ServerToRestart is the server to restart now. Empty: none.
	ServerToRestart string
	// InServiceRestart is the next restart of a server that stays in service. It happens now if ServerToRestart names
	// the same server.
	InServiceRestart InServiceRestart
	// DependsOnRestart is true if restarts are enabled, and a server can't be taken out of service.
	DependsOnRestart bool
	// BlockedMessage explains which action is blocked now, and why. Empty: nothing is blocked.
	BlockedMessage string
	// BlockedFix says how a user can allow the blocked action. It may be empty.
	BlockedFix string `json:",omitempty"`
	// ReliefObstacle says why the clients of a slow server stay, although Policy.Relief is enabled. It may be empty.
	ReliefObstacle string `json:",omitempty"`
	// BlockedByCapacity is true if clients of a failed server stay there, because the receivers don't have
	// enough free capacity, or would be busier than Policy.MaxLoadPercent.
	BlockedByCapacity bool
	// ShedOrders are the servers that should refuse new clients now. All others should accept them.
	ShedOrders []ShedOrder
	// Balance has the reason and the message for the condition Balanced. It is empty unless
	// Policy.ConnectionRebalance is enabled.
	Balance BalanceStatus
	// History must be passed to the next decision as Policy.History.
	History DecisionHistory
	// NextDecisionAt is when to decide again if nothing changes before. Zero: never.
	NextDecisionAt time.Time
}

// ShedOrder makes a server refuse new clients and keep the ones it has.
type ShedOrder struct {
	Server      string
	Incarnation string
	// RetryAfter is the shortest time after which a refused client may connect again. Each client gets a
	// random time of up to twice that, so that the clients don't all reconnect at once.
	RetryAfter time.Duration
	Reason     string
}
