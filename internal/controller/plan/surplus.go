package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// SurplusPolicy has the settings for servers that can't ask their clients to move (Policy.CannotRedirect).
// The severer closes their surplus connections instead, and the clients reconnect through their Service.
//
// A Service picks a server at random, so some clients come back to a busy server. Therefore more connections
// are closed than the surplus, but each at most once. A client that has moved stays.
type SurplusPolicy struct {
	// Mode selects whether Rollcall closes connections (ModeAutomatic) or only reports what it would do
	// (ModeAdvise). ModeOff or empty: neither.
	Mode Mode `snapshot:"Mode"`
	// Rate is how many connections are closed per second, on all servers together. Each busy server
	// loses at least one per second.
	Rate float64 `snapshot:"Rate"`
	// PermanentBlocker is why connections can't be closed at all, and TemporaryBlocker why they can't be
	// closed now. They are empty if the cluster allows closing.
	PermanentBlocker BalanceStatus `snapshot:"Barred"`
	TemporaryBlocker BalanceStatus `snapshot:"Busy"`
}

// BalanceStatus describes how even the connections are, or why Rollcall doesn't even them.
type BalanceStatus struct {
	Reason  string `snapshot:"Reason"` // reason of the condition Balanced in the API
	Message string `snapshot:"Message"`
}

// Reasons of a BalanceStatus.
const (
	ReasonBalanced           = "Balanced"
	ReasonUneven             = "Uneven"
	ReasonRebalancing        = "Rebalancing"
	ReasonRebalanceAdvised   = "RebalanceAdvised"
	ReasonMovedRecently      = "MovedRecently"
	ReasonClientsReturn      = "ClientsReturn"
	ReasonFailoverStopped    = "FailoverStopped"
	ReasonFailoverInProgress = "FailoverInProgress"
	ReasonServerNotAlive     = "ServerNotAlive"
)

const (
	// SurplusKeepRatio is how many times the mean load a server keeps when Rollcall closes its surplus
	// connections.
	SurplusKeepRatio = 1.07
	// SurplusStdDevs is how many standard deviations above the mean a server's connections may be, because a
	// Service picks servers at random. With a mean of 100 connections, that allows 30 more.
	SurplusStdDevs = 3
	// MaxSurplusServers is how many servers lose surplus connections at the same time, at most.
	MaxSurplusServers = 100
	// MaxRemainingImbalance is the fraction of an imbalance that may be left after surplus connections were
	// closed. If more is left, the attempt didn't help.
	MaxRemainingImbalance = 0.8
	// MaxBackoffDoublings is how often the time between two attempts to rebalance can double while the
	// attempts don't help.
	MaxBackoffDoublings = 7
)

func (p Policy) closesSurplus() bool {
	return p.CannotRedirect && (p.SurplusClosing.Mode == ModeAutomatic || p.SurplusClosing.Mode == ModeAdvise)
}

// planSurplusClosing plans moves that close surplus connections, if the load has been uneven for RebalanceDelay.
func (d *Decision) planSurplusClosing(now time.Time, p Policy, f *fleetState, brake verdict.Brake, active []ActiveFailover) {
	if !p.closesSurplus() {
		return
	}
	if p.SurplusClosing.PermanentBlocker.Reason != "" {
		d.Balance = p.SurplusClosing.PermanentBlocker
		return
	}
	inProgress := slices.ContainsFunc(active, func(a ActiveFailover) bool { return a.Reason == ReasonRebalance })
	available, mean := f.availableServers()
	busiest := &ServerState{}
	for _, s := range available {
		if s.Sessions > busiest.Sessions {
			busiest = s
		}
	}
	if !inProgress && float64(busiest.Sessions) <= mean+allowedExcess(mean) {
		d.Balance = BalanceStatus{ReasonBalanced, "No server has more than its share of connections."}
		d.History.RebalanceAttempts = 0
		return
	}
	load := fmt.Sprintf("%s has %d connections, and the mean is %.0f.", busiest.Name, busiest.Sessions, mean)
	closing := BalanceStatus{ReasonRebalancing, fmt.Sprintf("%s Rollcall closes the surplus, at most %.0f connections per second.", load, p.SurplusClosing.Rate)}
	blocker := f.closingBlocker(p, brake)
	switch {
	case blocker.Reason != "":
		d.Balance = BalanceStatus{blocker.Reason, load + " Rollcall closes none now: " + blocker.Message + "."}
		if inProgress { // an interrupted attempt doesn't show whether closing connections helps
			d.History.RebalanceAttempts = 0
		}
		return
	case inProgress:
		d.Balance = closing
		return
	case len(active) > 0:
		d.Balance = BalanceStatus{ReasonFailoverInProgress, fmt.Sprintf("%s Rollcall closes none now: the clients of %s are moving.", load, active[0].Server)}
		return
	}
	imbalance := float64(busiest.Sessions)/mean - 1
	if imbalance < MaxRemainingImbalance*d.History.LastImbalance {
		d.History.RebalanceAttempts = 0
	}
	moves := surplusMoves(available, mean)
	switch ready, isReady := d.trackImbalance(now, p, MinRebalanceInterval<<min(d.History.RebalanceAttempts, MaxBackoffDoublings)); {
	case isReady && p.SurplusClosing.Mode == ModeAdvise:
		total := 0
		for _, m := range moves {
			total += m.MoveCount
		}
		d.Balance = BalanceStatus{ReasonRebalanceAdvised, fmt.Sprintf(
			"%s Rollcall would close up to %d connections, and the clients would reconnect through their Service. To allow this, set servers.rebalance.mode to Automatic.", load, total)}
	case isReady:
		d.Moves = moves
		d.divideRate(p.SurplusClosing.Rate, MaxSurplusServers)
		d.History.UnevenSince, d.History.LastRebalanceAt = time.Time{}, now
		d.History.RebalanceAttempts, d.History.LastImbalance = d.History.RebalanceAttempts+1, imbalance
		d.Balance = closing
	case !ready.After(d.History.UnevenSince.Add(RebalanceDelay)):
		d.Balance = BalanceStatus{ReasonUneven, fmt.Sprintf("%s If this lasts for %v, Rollcall closes the surplus.", load, RebalanceDelay)}
	case d.History.RebalanceAttempts > 0:
		d.Balance = BalanceStatus{ReasonClientsReturn, fmt.Sprintf(
			"%s Closing connections didn't help, probably because a proxy or the clients choose the same servers again. The last Failovers say more. Rollcall tries again at %s.", load, formatClockTime(ready))}
	default:
		d.Balance = BalanceStatus{ReasonMovedRecently, fmt.Sprintf("%s Clients have moved in the last %v, so Rollcall closes none before %s.", load, MinRebalanceInterval, formatClockTime(ready))}
	}
}

func formatClockTime(t time.Time) string { return t.UTC().Format("15:04:05 MST") }

// allowedExcess is how far above the mean a server's load may be.
func allowedExcess(mean float64) float64 {
	return max(MinRebalanceExcess, (MaxLoadRatioAfterFailure-1)*mean, SurplusStdDevs*math.Sqrt(mean))
}

// closingBlocker returns why no surplus connections may be closed now. The result is empty if nothing blocks
// closing.
func (f *fleetState) closingBlocker(p Policy, brake verdict.Brake) BalanceStatus {
	if brake.FailoverStopped {
		return BalanceStatus{ReasonFailoverStopped, "failover is stopped (" + brake.Reason + ")"}
	}
	for _, s := range f.servers {
		if s.Verdict.State != verdict.Alive && !s.Exempt {
			return BalanceStatus{ReasonServerNotAlive, fmt.Sprintf("%s is %s", s.Name, cmp.Or(s.Verdict.State, verdict.Unknown))}
		}
	}
	return p.SurplusClosing.TemporaryBlocker
}

// surplusMoves plans a move for each server that has, or will have, more than SurplusKeepRatio times the mean.
//
// Each closed connection comes back to any of the n servers. If k of them lose c connections together, each
// server gets c/n back. So c has to be so large that the k servers have SurplusKeepRatio times the mean afterwards.
func surplusMoves(available []*ServerState, mean float64) (moves []ClientMove) {
	keep := max(math.Ceil(SurplusKeepRatio*mean), mean+1)
	available = slices.Clone(available)
	slices.SortStableFunc(available, func(a, b *ServerState) int { return b.Sessions - a.Sessions })
	k, excess, returning := 0, 0.0, 0.0 // excess is the surplus of the k busiest servers, and returning how many clients come back to each server
	for ; k < len(available) && float64(available[k].Sessions)+returning > keep; k++ {
		excess += float64(available[k].Sessions) - keep
		returning = excess / float64(len(available)-k-1)
	}
	var targets []MoveTarget
	for _, s := range available[k:] {
		if len(targets) < MaxTargets {
			targets = append(targets, MoveTarget{Server: s.Name, Address: s.Address, Weight: max(1, int(keep)-s.Sessions)})
		}
	}
	for _, s := range available[:k] {
		// By chance, more clients than expected may come back.
		count := float64(s.Sessions) + returning - keep + SurplusStdDevs*math.Sqrt(returning)
		moves = append(moves, ClientMove{
			Server: s.Name, Incarnation: s.Incarnation, Reason: ReasonRebalance, TotalClients: s.Sessions,
			MoveCount: min(s.Sessions, int(math.Ceil(count))), KeepConnections: int(keep), Targets: slices.Clone(targets),
			Evidence: fmt.Sprintf("The connections have been uneven for %v: this server has %d, and the mean is %.0f", RebalanceDelay, s.Sessions, mean),
		})
	}
	return moves
}
