package plan

import (
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// The values of ClientMove.Reason. The API's FailoverReason has the same values. The move of a failed pod has
// the pod's verdict.State as its reason.
const (
	ReasonServerReturned = "Returned"
	ReasonRebalance      = "Rebalance"
	ReasonDrain          = "Drain"
	ReasonSlow           = "Slow"
	ReasonSurplus        = "Surplus"
	ReasonStuck          = "Stuck"
)

// Limits on how many clients move between pods, and how fast.
const (
	// DefaultMoveRate is the default of Policy.Rate, in clients per second.
	DefaultMoveRate = policy.DefaultMoveRate
	// FirstWavePercent is the percentage of a pod's clients that move together at the start of a failover,
	// to test how the receiving pods cope.
	FirstWavePercent = 5
	// MaxLoadRatio is the highest load of a receiver after a move, relative to the mean.
	MaxLoadRatio = 1.25
	// MinHeadroomPercent is how much of the receivers' capacity must be free, in percent. Otherwise
	// clients stay.
	MinHeadroomPercent = 20
	// MinFillTime is the shortest time in which moved clients may use up the free capacity of the receiving
	// pods. It gives observers time to notice if one of those pods slows down.
	MinFillTime = 5 * time.Second
	// RefusedClientRetryDelay is the shortest time after which refused clients may connect again.
	RefusedClientRetryDelay = 10 * time.Second
	// MaxTargetsPerMove is how many pods receive clients in one move, at most.
	MaxTargetsPerMove = 64
	// FailbackDelay is how long a pod must be back in service before it gets its share of clients.
	FailbackDelay = 2 * time.Second
	// MinFailbackInterval is the shortest time between two moves to pods that are back in service. So a
	// client stays at least that long after such a move.
	MinFailbackInterval = 30 * time.Second
	// FailbackRateDivisor limits the rate of a failback, which moves clients to a pod that is back in
	// service. The highest rate is Policy.Rate / FailbackRateDivisor.
	FailbackRateDivisor = 5
	// FailbackSlowStartDivisor sets the initial rate of a failback, which is the highest failback rate
	// divided by this number.
	FailbackSlowStartDivisor = 5
	// MinPercentAboveMean is the percentage by which a pod's load must exceed the mean before a rebalance
	// or a failback takes clients from it.
	MinPercentAboveMean = 5
	// MaxLoadRatioAfterFailure is the load of a pod, relative to the mean, above which Rollcall rebalances. For
	// heartbeat servers, it applies from a failure until the load is even again, and MaxLoadRatio applies at other
	// times. allowedClientsAboveMean uses it for the pods of a Service, whether or not one has failed.
	MaxLoadRatioAfterFailure = 1.1
	// RebalanceDelay is how long the load must be uneven before Rollcall evens it.
	RebalanceDelay = 60 * time.Second
	// MinClientsAboveMean is how many clients above the mean a pod must have before Rollcall evens the
	// load.
	MinClientsAboveMean = 10
	// RebalanceRate is how many clients per second move to even the load.
	RebalanceRate = 50
	// MinRebalanceInterval is the shortest time between two attempts to even the load.
	MinRebalanceInterval = 10 * time.Minute
)

// DrainMove plans the move for a pod that an operator takes out of service. It ignores the brake, the
// verdict on the pod, MaxOutOfService and MaxLoadPercent, but the receivers must have enough free capacity. If
// they don't, blocked explains why. Otherwise blocked is empty.
func DrainMove(p Policy, pod string, pods []PodState, active []ActiveFailover) (m ClientMove, blocked string) {
	p = p.withDefaults()
	f := newFleetState(p, pods, slices.DeleteFunc(slices.Clone(active), func(a ActiveFailover) bool { return a.Pod == pod }))
	s := f.podByName(pod)
	if s == nil {
		return ClientMove{}, "there is no server " + pod
	}
	f.leavingService[pod] = true
	r := f.receivers()
	targets, blocked, _ := r.distribute(s.Sessions)
	if blocked != "" {
		return ClientMove{}, blocked
	}
	return ClientMove{
		Pod: s.Name, Incarnation: s.Incarnation, Reason: ReasonDrain, Evidence: "A person drains it", TotalClients: s.Sessions,
		Targets: targets, Rate: roundRateDown(r.limitRate(p.Rate, targets) / float64(1+f.activeFailovers)), FirstWaveSize: firstWaveSize(s.Sessions),
	}, ""
}

// mayStartFailover reports whether the mode lets a failed pod get a Failover now. Advice is given once for each failure.
func mayStartFailover(m FailoverMode, s *PodState) bool {
	return m == ModeAutomatic || m == ModeAdvise && !s.HasAdvisoryFailover
}

// takeOut plans the move of all clients of a failed pod. The move uses up a part of the limits, and of the
// receivers' capacity.
func (f *fleetState) takeOut(p Policy, s *PodState, r receiverList, targets []MoveTarget) ClientMove {
	m := ClientMove{
		Pod: s.Name, Incarnation: s.Incarnation, Reason: string(s.Verdict.State), Evidence: s.Verdict.Message,
		TotalClients: s.Sessions, Targets: targets, Rate: r.limitRate(p.Rate, targets), FirstWaveSize: firstWaveSize(s.Sessions),
		DetectedAt: s.Verdict.DetectedAt, AdviseOnly: p.Mode == ModeAdvise,
	}
	f.countOutOfService(s)
	r.reserveCapacity(targets)
	return m
}

// shareRate divides the rate among the new and the running moves, because they may send clients to the same pods.
func (f *fleetState) shareRate(moves []ClientMove) {
	for i := range moves {
		moves[i].Rate = roundRateDown(moves[i].Rate / float64(len(moves)+f.activeFailovers))
	}
}

// movesAllClients reports whether a move with this reason moves all clients of a pod and takes the pod
// out of service. Other moves only take some clients, to even the load.
func movesAllClients(reason string) bool {
	return reason != ReasonServerReturned && reason != ReasonRebalance && reason != ReasonSurplus
}

// firstWaveSize returns how many clients move at once at the beginning of a move.
func firstWaveSize(clients int) int {
	return min(clients, max(1, clients*FirstWavePercent/100))
}

// roundRateDown rounds a rate down, but not below one client per second. At a rate of zero, the move would never
// end.
func roundRateDown(rate float64) float64 { return max(1, math.Floor(rate)) }
