package plan

import (
	"cmp"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// ClientMove is a decision to move clients away from a pod. It becomes a Failover.
type ClientMove struct {
	Pod          string
	Incarnation  string
	Reason       string // a FailoverReason of the API
	Evidence     string // why the clients move, as a message for users
	TotalClients int    // how many clients the pod has
	// ClientsToMove is how many clients move. Zero: all of them, and the pod goes out of service.
	ClientsToMove int
	// ConnectionsToKeep is the number of connections that the pod keeps when the severer on its node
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

// Decision is the result of a planner: which clients to move, and which pods to readmit or restart.
type Decision struct {
	Moves []ClientMove
	// PodsToReadmit are the pods to put back in service.
	PodsToReadmit []string
	// Rulings says whether a pod should get clients, by its name. It lacks the pods to which RuleWorks applies.
	Rulings map[string]Ruling
	// MoveChecks has the pods with a Move that still answer, by name.
	MoveChecks map[string]MoveCheck
	// Fits says by name whether the peers can take the clients of each pod that has a Move, or is unready. It lacks the pods
	// with policy.Fits.
	Fits map[string]policy.Fit
	// PodToRestart is the pod to restart now. Empty: none.
	PodToRestart string
	// InServiceRestart is the next restart of a pod that stays in service. It happens now if PodToRestart names
	// the same pod.
	InServiceRestart InServiceRestart
	// DependsOnRestart is true if restarts are enabled, and a pod can't be taken out of service.
	DependsOnRestart bool
	// BlockedMessage explains which action is blocked now, and why. Empty: nothing is blocked.
	BlockedMessage string
	// BlockedFix says how a user can allow the blocked action. It may be empty.
	BlockedFix string
	// ReliefObstacle says why the clients of a slow pod stay, although Policy.Relief is enabled. It may be empty.
	ReliefObstacle string
	// HungProcessObstacle says why the connections of hung processes stay open, although failover isn't stopped.
	HungProcessObstacle string
	// BlockedByCapacity is true if clients of a failed pod stay there, because the receivers don't have
	// enough free capacity, or would be busier than Policy.MaxLoadPercent.
	BlockedByCapacity bool
	// LacksRoom is true if the clients of a Service's failed, slow or unready pod stay, because its peers are too busy.
	LacksRoom bool
	// ShedOrders are the heartbeat servers that should refuse new clients now. All others should accept them.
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

// recheckAt asks for another decision at the given time.
func (d *Decision) recheckAt(at time.Time) { d.NextDecisionAt = timing.Earliest(d.NextDecisionAt, at) }

// addObstacle adds to BlockedMessage. fix may be empty.
func (d *Decision) addObstacle(why, fix string) {
	if d.BlockedMessage != "" {
		d.BlockedMessage += "; "
	}
	d.BlockedMessage, d.BlockedFix = d.BlockedMessage+why, cmp.Or(fix, d.BlockedFix)
}
