package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// ConnectionRebalancePolicy configures rebalancing for the pods of a Service. The severer on a busy pod's node
// closes the excess connections, and the clients reconnect through their Service.
//
// A Service picks a pod at random, so some clients return to a busy pod. Rollcall therefore closes more
// connections than the excess, but disconnects each client at most once. Few connections are the
// exception: see MaxRebalanceRounds.
type ConnectionRebalancePolicy struct {
	// Mode selects whether Rollcall closes connections (ModeAutomatic) or only reports what it would do
	// (ModeAdvise). ModeOff or empty: neither.
	Mode FailoverMode
	// Rate is how many connections are closed per second, on all pods together. Each busy pod
	// loses at least one per second.
	Rate float64
	// PermanentBlocker says why connections can never be closed in this cluster, and TemporaryBlocker why
	// they can't be closed at the moment. Each is empty if there is no such obstacle.
	PermanentBlocker BalanceStatus
	TemporaryBlocker BalanceStatus
}

// BalanceStatus describes whether connections are spread evenly over the pods, or why Rollcall doesn't
// rebalance them.
type BalanceStatus struct {
	Reason  string // reason of the condition Balanced in the API
	Message string
}

// The values of BalanceStatus.Reason.
const (
	ReasonBalanced             = "Balanced"
	ReasonUneven               = "Uneven"
	ReasonRebalancing          = "Rebalancing"
	ReasonRebalanceAdvised     = "RebalanceAdvised"
	ReasonMovedRecently        = "MovedRecently"
	ReasonRebalanceIneffective = "ClientsReturn"
	ReasonFailoverStopped      = "FailoverStopped"
	ReasonFailoverInProgress   = "FailoverInProgress"
	ReasonServerNotAlive       = "ServerNotAlive"
)

const (
	// maxUnreportedShare is the fraction by which a pod can have more connections than its severer has reported. The
	// severer reports a larger change within seconds.
	maxUnreportedShare = 1.0 / wire.LargeCountChangeDivisor
	// MaxImbalanceAfterRebalance is the largest fraction of the original imbalance that may remain for a
	// rebalance to count as successful.
	MaxImbalanceAfterRebalance = 0.8
	// MaxBackoffDoublings is the maximum number of times that the delay between unsuccessful rebalance
	// attempts is doubled.
	MaxBackoffDoublings = 7
)

func (p Policy) closesExcessConnections() bool {
	return p.ConnectionRebalance.Mode == ModeAutomatic || p.ConnectionRebalance.Mode == ModeAdvise
}

// planRebalanceByClosing plans moves that close surplus connections, if the load has been uneven for RebalanceDelay.
// It returns the value for Decision.Balance.
func (p *podPlanner) planRebalanceByClosing() BalanceStatus {
	settings, h := &p.policy.ConnectionRebalance, &p.History
	if !p.policy.closesExcessConnections() {
		return BalanceStatus{}
	}
	if settings.PermanentBlocker.Reason != "" {
		return settings.PermanentBlocker
	}
	inProgress := slices.ContainsFunc(p.active, func(a ActiveFailover) bool { return a.Reason == ReasonRebalance })
	available, mean := p.availablePods()
	busiest := &PodState{}
	for _, s := range available {
		if s.Sessions > busiest.Sessions {
			busiest = s
		}
	}
	busy := busyConnSpreadOf(available)
	if !inProgress && busy.hasFewConnections() && h.Rounds.areClientsMissing(busy) && !p.isDueElseRecheck(p.now, h.LastRebalanceAt.Add(maxReconnectWait)) {
		return BalanceStatus{ReasonRebalancing, "Rollcall has closed surplus connections, and waits for the clients to reconnect."}
	}
	if !inProgress && (settings.Mode != ModeAutomatic || !h.Rounds.allowsAnotherRound(busy)) {
		h.Rounds = RebalanceRounds{}
	}
	isUneven := float64(busiest.Sessions) > mean+allowedClientsAboveMean(mean)
	evenSince, unevenSince := p.policy.History.LoadEvenSince, p.policy.History.LoadUnevenSince
	if !evenSince.IsZero() && p.now.Sub(evenSince) >= MinRebalanceInterval {
		h.RebalanceAttempts = 0
	}
	if !inProgress && !isUneven && !busy.isUneven() {
		h.LoadEvenSince = cmp.Or(evenSince, p.now)
		// Few connections can be even for a moment by chance, so that alone doesn't reset the attempts.
		if !busy.hasFewConnections() {
			h.RebalanceAttempts = 0
		}
		return BalanceStatus{ReasonBalanced, balancedMessage(busiest.Sessions, mean, busy)}
	}
	// Rebalance by the busy connections if only they are uneven, or if an attempt with rounds is under way.
	onlyBusyCount := busy.isUneven() && (!isUneven || h.Rounds.Count > 0)
	load := fmt.Sprintf("%s has %d connections, and the mean is %.0f.", busiest.Name, busiest.Sessions, mean)
	if onlyBusyCount {
		load = busy.String()
	}
	closing := BalanceStatus{ReasonRebalancing, fmt.Sprintf("%s Rollcall closes the surplus, at most %.0f connections per second.", load, settings.Rate)}
	switch blocker := p.rebalanceBlocker(p.policy, p.brake); {
	case blocker.Reason != "":
		if inProgress { // an interrupted attempt doesn't show whether closing connections helps
			h.RebalanceAttempts = 0
		}
		return BalanceStatus{blocker.Reason, load + " Rollcall closes none now: " + blocker.Message + "."}
	case inProgress:
		return closing
	case len(p.active) > 0:
		return BalanceStatus{ReasonFailoverInProgress, fmt.Sprintf("%s Rollcall closes none now: the clients of %s are moving.", load, p.active[0].Pod)}
	case h.Rounds.Count > 0:
		p.startRound(busy, busy.moves())
		return closing
	}
	var moves []ClientMove
	var imbalance float64
	if onlyBusyCount {
		moves, imbalance = busy.moves(), busy.imbalance()
		if p.trackBusySurplus(busy) {
			unevenSince = time.Time{}
		}
	} else {
		moves, imbalance = excessConnectionMoves(available, mean), float64(busiest.Sessions)/mean-1
	}
	// A clearly lower imbalance shows that the last attempt has helped, and resets the delay between attempts. But if
	// there are only few busy connections, the imbalance also falls by chance. In that case, a lower imbalance stops
	// counting after the second attempt, and only an even load counts as success.
	mayBeChance := busy.total > 0 && h.RebalanceAttempts > 1
	if !mayBeChance && imbalance < MaxImbalanceAfterRebalance*h.LastImbalance {
		h.RebalanceAttempts = 0
	}
	readyAt := h.trackImbalance(p.now, unevenSince, MinRebalanceInterval<<min(h.RebalanceAttempts, MaxBackoffDoublings))
	switch isReady := p.isDueElseRecheck(p.now, readyAt); {
	case isReady && settings.Mode == ModeAdvise:
		return BalanceStatus{ReasonRebalanceAdvised, fmt.Sprintf(
			"%s Rollcall would close up to %d connections, and the clients would reconnect through their Service.", load, clientsToMove(moves))}
	case isReady:
		p.startRound(busy, moves)
		h.RebalanceAttempts, h.LastImbalance = h.RebalanceAttempts+1, imbalance
		return closing
	case !readyAt.After(h.LoadUnevenSince.Add(RebalanceDelay)):
		return BalanceStatus{ReasonUneven, fmt.Sprintf("%s If this lasts for %v, Rollcall closes the surplus.", load, RebalanceDelay)}
	case h.RebalanceAttempts > 0:
		return BalanceStatus{ReasonRebalanceIneffective, fmt.Sprintf(
			"%s Closing connections didn't help, probably because a proxy or the clients choose the same servers again. The last Failovers say more. Rollcall tries again at %s.", load, formatClockTime(readyAt))}
	}
	return BalanceStatus{ReasonMovedRecently, fmt.Sprintf("%s Clients have moved in the last %v, so Rollcall closes none before %s.", load, MinRebalanceInterval, formatClockTime(readyAt))}
}

func (p *podPlanner) startRound(busy busyConnSpread, moves []ClientMove) {
	p.Moves = moves
	p.divideRateAmongMoves(p.policy.ConnectionRebalance.Rate, MaxPodsRebalancedAtOnce)
	p.History.LoadUnevenSince, p.History.LastRebalanceAt, p.History.Rounds = time.Time{}, p.now, p.History.Rounds.afterRound(busy, p.Moves)
}

func clientsToMove(moves []ClientMove) (n int) {
	for _, m := range moves {
		n += m.ClientsToMove
	}
	return n
}

// balancedMessage says why Rollcall closes no connections. most is the number that the fullest pod has.
func balancedMessage(most int, mean float64, busy busyConnSpread) string {
	switch {
	case float64(most) <= max(math.Ceil(mean), MaxLoadRatioAfterFailure*mean):
		return "No server has more than its share of connections."
	case busy.hasFewConnections():
		return "No server has much more than its share of the connections that are busy and long-lived."
	}
	return "The differences between the servers are too small to close connections."
}

func formatClockTime(t time.Time) string { return t.UTC().Format("15:04:05 MST") }

// allowedClientsAboveMean returns by how many clients a pod may exceed the mean before the load counts as
// uneven.
func allowedClientsAboveMean(mean float64) float64 {
	return max(MinClientsAboveMean, (MaxLoadRatioAfterFailure-1)*mean, SurplusStdDevs*math.Sqrt(mean))
}

// rebalanceBlocker returns why no surplus connections may be closed now. The result is empty if nothing blocks
// closing.
func (f *fleetState) rebalanceBlocker(p Policy, brake verdict.Brake) BalanceStatus {
	if brake.FailoverStopped {
		return BalanceStatus{ReasonFailoverStopped, "failover is stopped (" + brake.Reason + ")"}
	}
	for _, s := range f.pods {
		if s.Verdict.State != verdict.Alive && !s.ExemptFromFailover {
			return BalanceStatus{ReasonServerNotAlive, fmt.Sprintf("%s is %s", s.Name, cmp.Or(s.Verdict.State, verdict.Unknown))}
		}
	}
	return p.ConnectionRebalance.TemporaryBlocker
}

// excessConnectionMoves plans a round for the pods that have more than their share.
func excessConnectionMoves(available []*PodState, mean float64) []ClientMove {
	return roundToMean(ReasonRebalance, available, mean, func(s *PodState) string {
		return fmt.Sprintf("The connections have been uneven for %v: this server has %d, and the mean is %.0f", RebalanceDelay, s.Sessions, mean)
	}).moves()
}
