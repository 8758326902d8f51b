// Package plan decides which clients move from which pod to which others, and how fast. It uses the
// verdicts of package verdict and the load of the pods. Like that package, it has no clock, no
// random numbers and no I/O.
//
// A move takes clients from one pod and gives them to others, the receivers. Each move becomes a
// Failover. Each kind of pod has its own planner:
//
//   - DecideForPods plans for the pods of a Service. One ordered list of rules decides whether a pod gets clients:
//     podRules. A pod can also lose some connections and keep its place. That happens in a round that evens the load
//     (rounds.go), or if it has a hung process (hung_processes.go).
//   - DecideForHeartbeatServers plans for Rollcall's own servers. It also gives a server that is new or back in service
//     its share of the clients, and evens the load (rebalance.go).
//
// Both share the limits, the return of recovered pods, and restarts. While clients move, AdjustPace adapts the pace
// to the receivers.
package plan

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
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
	// MaxOutOfService returns how many of all pods may be out of service at once, not counting pods
	// that failed long ago. One pod may always be out of service. Nil: 10 %, and no limit for a pod that
	// is unresponsive.
	MaxOutOfService func(total int) int
	// Rate is how many clients move per second at the beginning, in all moves together. Zero:
	// DefaultMoveRate.
	Rate float64
	// MaxAnswerTime is the longest time in which a healthy pod answers. Zero: verdict.DefaultMaxAnswerTime. A
	// receiver that takes half of this time counts as slow.
	MaxAnswerTime time.Duration
	// ConnectionRebalance configures how the load of pods is evened. It must be zero for heartbeat servers.
	ConnectionRebalance ConnectionRebalancePolicy
	// HungProcesses says what to do for the clients of a pod's hung process.
	HungProcesses HungProcessPolicy
	// Relief says what to do for the clients of slow pods.
	Relief ReliefPolicy
	// MaxLoadPercent is the highest load, in percent, that the other pods may reach with the clients of a pod. Zero:
	// policy.FullLoadPercent, and a pod that hangs leaves after a minute anyway.
	MaxLoadPercent int
	// RestartOverloadedAfter is how long a pod must have been Overloaded until its process is restarted.
	// Zero: never.
	RestartOverloadedAfter time.Duration
	// MaxRestarts is how many of a Service's pods may be restarted within RestartWindow.
	// Zero: DefaultMaxRestarts. RecentRestarts are the times of such restarts, the oldest first.
	MaxRestarts    int
	RecentRestarts []time.Time
	// NodesStopFailover is true while the brake of the nodes stops failover. The brake that a planner gets doesn't always
	// show this. It combines the brakes of nodes and pods, and can have the pods' reason if both stop failover.
	NodesStopFailover bool
	// IsPaused is true while a user has paused Rollcall or the Presence.
	IsPaused bool
	// MinHealthy is the same as in verdict.PodPolicy. Only Forecast uses it. Nil: no limit.
	MinHealthy func(total int) int
	// History is the state that the previous decision returned in Decision.History.
	History DecisionHistory
}

// DecisionHistory is the state that one decision passes on to the next.
type DecisionHistory struct {
	// LoadUnevenSince and LoadEvenSince are when the load became uneven or even. At most one of them is set,
	// and neither while a pod has failed. LastRebalanceAt is when clients last moved to even the load, or
	// zero if they never did. With Policy.ConnectionRebalance, every move of clients updates LastRebalanceAt.
	LoadUnevenSince time.Time
	LoadEvenSince   time.Time
	LastRebalanceAt time.Time
	// RebalanceAttempts is the number of consecutive attempts to rebalance by closing connections that had
	// little effect. LastImbalance is how far the busiest pod was above the mean at the last attempt, as a
	// fraction of the mean.
	RebalanceAttempts int
	LastImbalance     float64
	// Rounds is the state of the attempt in progress, if the pods have few connections.
	Rounds RebalanceRounds
	// PodWithSurplus is the pod that has had too many busy connections since LoadUnevenSince. It is empty unless
	// Rollcall rebalances by the number of busy connections (see few_connections.go).
	PodWithSurplus string
	// AnswersSlowSince is since when so many pods answer slowly that a hung pod might find no receiver for its
	// clients. It is zero while that isn't so.
	AnswersSlowSince time.Time
	// LastFailbackAt is when clients last moved to a pod that was back in service. Zero: never.
	LastFailbackAt time.Time
	// UnevenAfterFailure becomes true when a pod fails or failover is stopped, and stays true until the
	// load is even again.
	UnevenAfterFailure bool
	// ReturnedToServiceAt maps each pod that still awaits its share of clients to the time when it
	// returned to service. The time is zero while the pod is still out of service. Each decision creates a
	// new map.
	ReturnedToServiceAt map[string]time.Time
	Backoffs            BackoffsAfterUndo
	// LastRound is the last round in which slow or busy pods gave up their surplus.
	LastRound  Move
	Experiment Experiment
	// Trials has the last trial of each pod, by its incarnation. The map is never changed in place.
	Trials map[string]Trial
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

// ActiveFailover is a Failover that is in progress.
type ActiveFailover struct {
	Name   string // the name of the Failover
	Pod    string // the pod that clients leave
	Reason string
	// StartedAt is when this controller created or first saw the Failover.
	StartedAt time.Time
	// WaitingToStart is true if no client has moved yet, because the receivers are full or failover is stopped.
	WaitingToStart bool
	// PendingClients is how many clients are still to arrive at Targets. Zero: not known.
	PendingClients int
	Targets        []MoveTarget
	// HasOnlyBegunRequests is true if the application's only remaining connections have a request that it has read, or
	// belong to callers that keep it for good. The severer has closed all others.
	HasOnlyBegunRequests bool
	// Pace is the result of the last call of AdjustPace.
	Pace MovePace
}

// MoveTarget is a pod that receives moved clients, in proportion to its Weight.
type MoveTarget struct {
	Pod     string
	Address string
	Weight  int
}
