package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// Spread has the settings for servers that can't tell their clients to move (Policy.Stay). The severer closes
// their surplus connections instead, and the clients reconnect through their Service.
//
// A Service picks a server at random, so some clients come back to a busy server. Therefore more
// connections are closed than the surplus, but each at most once. A client that has moved stays.
type Spread struct {
	// Mode tells whether Rollcall closes connections (Automatic) or only says what it would do (Advise).
	// Off or empty: neither.
	Mode Mode `snapshot:"Mode"`
	// Rate is how many connections are closed per second, on all servers together. Each busy server
	// loses at least one per second.
	Rate float64 `snapshot:"Rate"`
	// Barred is why connections can't be closed at all, and Busy why they can't be closed now. They are
	// empty if the cluster allows it.
	Barred Balance `snapshot:"Barred"`
	Busy   Balance `snapshot:"Busy"`
}

// Balance says how even the connections are, or why Rollcall doesn't even them.
type Balance struct {
	Reason  string `snapshot:"Reason"` // reason of the condition Balanced in the API
	Message string `snapshot:"Message"`
}

// Reasons of a Balance.
const (
	Balanced         = "Balanced"
	Uneven           = "Uneven"
	Rebalancing      = "Rebalancing"
	RebalanceAdvised = "RebalanceAdvised"
	MovedRecently    = "MovedRecently"
	ClientsReturn    = "ClientsReturn"
	FailoverStopped  = "FailoverStopped"
	FailoverRuns     = "FailoverInProgress"
	ServerNotAlive   = "ServerNotAlive"
)

const (
	// SpreadTo is how many times the mean load a server keeps when Rollcall closes its surplus
	// connections.
	SpreadTo = 1.07
	// SpreadChance is how many standard deviations above the mean a server's connections may be,
	// because a Service picks servers at random. With 100 connections, that is 30.
	SpreadChance = 3
	// SpreadServers is how many servers lose surplus connections at the same time, at most.
	SpreadServers = 100
	// SpreadHelped is the part of an imbalance that may be left after an attempt. If more is left, the
	// attempt didn't help.
	SpreadHelped = 0.8
	// SpreadLate is how often the time between two attempts can double, if the last ones didn't help.
	SpreadLate = 7
)

func (p Policy) spreads() bool {
	return p.Stay && (p.Spread.Mode == Automatic || p.Spread.Mode == Advise)
}

// spread plans moves that close surplus connections, if the load has been uneven for RebalanceAfter.
func (d *Decision) spread(now time.Time, p Policy, f *fleet, brake verdict.Brake, active []Active) {
	if !p.spreads() {
		return
	}
	if p.Spread.Barred.Reason != "" {
		d.Balance = p.Spread.Barred
		return
	}
	runs := slices.ContainsFunc(active, func(a Active) bool { return a.Reason == Rebalance })
	in, mean := f.inService()
	busiest := &Server{}
	for _, s := range in {
		if s.Sessions > busiest.Sessions {
			busiest = s
		}
	}
	if !runs && float64(busiest.Sessions) <= mean+tolerance(mean) {
		d.Balance = Balance{Balanced, "No server has more than its share of connections."}
		d.Memory.Attempts = 0
		return
	}
	load := fmt.Sprintf("%s has %d connections, and the mean is %.0f.", busiest.Name, busiest.Sessions, mean)
	closing := Balance{Rebalancing, fmt.Sprintf("%s Rollcall closes the surplus, at most %.0f connections per second.", load, p.Spread.Rate)}
	hold := f.hold(p, brake)
	switch {
	case hold.Reason != "":
		d.Balance = Balance{hold.Reason, load + " Rollcall closes none now: " + hold.Message + "."}
		if runs { // an attempt that is interrupted doesn't tell whether closing connections helps
			d.Memory.Attempts = 0
		}
		return
	case runs:
		d.Balance = closing
		return
	case len(active) > 0:
		d.Balance = Balance{FailoverRuns, fmt.Sprintf("%s Rollcall closes none now: the clients of %s are moving.", load, active[0].Server)}
		return
	}
	over := float64(busiest.Sessions)/mean - 1
	if over < SpreadHelped*d.Memory.Over {
		d.Memory.Attempts = 0
	}
	moves := surplus(in, mean)
	switch ready, due := d.ripe(now, p, RebalanceEvery<<min(d.Memory.Attempts, SpreadLate)); {
	case due && p.Spread.Mode == Advise:
		total := 0
		for _, m := range moves {
			total += m.Count
		}
		d.Balance = Balance{RebalanceAdvised, fmt.Sprintf(
			"%s Rollcall would close up to %d connections, and the clients would reconnect through their Service. To allow this, set servers.rebalance.mode to Automatic.", load, total)}
	case due:
		d.Moves = moves
		d.divide(p.Spread.Rate, SpreadServers)
		d.Memory.Uneven, d.Memory.Rebalanced = time.Time{}, now
		d.Memory.Attempts, d.Memory.Over = d.Memory.Attempts+1, over
		d.Balance = closing
	case !ready.After(d.Memory.Uneven.Add(RebalanceAfter)):
		d.Balance = Balance{Uneven, fmt.Sprintf("%s If this lasts for %v, Rollcall closes the surplus.", load, RebalanceAfter)}
	case d.Memory.Attempts > 0:
		d.Balance = Balance{ClientsReturn, fmt.Sprintf(
			"%s Closing connections didn't help, probably because a proxy or the clients choose the same servers again. The last Failovers say more. Rollcall tries again at %s.", load, clock(ready))}
	default:
		d.Balance = Balance{MovedRecently, fmt.Sprintf("%s Clients have moved in the last %v, so Rollcall closes none before %s.", load, RebalanceEvery, clock(ready))}
	}
}

func clock(t time.Time) string { return t.UTC().Format("15:04:05 MST") }

// tolerance is how far above the mean a server's load may be.
func tolerance(mean float64) float64 {
	return max(RebalanceLeast, (EvenOver-1)*mean, SpreadChance*math.Sqrt(mean))
}

// hold says why no connections may be closed now. It is empty if they may.
func (f *fleet) hold(p Policy, brake verdict.Brake) Balance {
	if brake.Frozen {
		return Balance{FailoverStopped, "failover is stopped (" + brake.Reason + ")"}
	}
	for _, s := range f.servers {
		if s.Verdict.State != verdict.Alive && !s.Exempt {
			return Balance{ServerNotAlive, fmt.Sprintf("%s is %s", s.Name, cmp.Or(s.Verdict.State, verdict.Unknown))}
		}
	}
	return p.Spread.Busy
}

// surplus plans a move for each server that has, or will have, more than SpreadTo times the mean.
//
// Each closed connection comes back to any of the n servers. If k of them lose c connections together, each
// server gets c/n back. So c has to be so large that the k servers have SpreadTo times the mean afterwards.
func surplus(in []*Server, mean float64) (moves []Move) {
	keep := max(math.Ceil(SpreadTo*mean), mean+1)
	in = slices.Clone(in)
	slices.SortStableFunc(in, func(a, b *Server) int { return b.Sessions - a.Sessions })
	k, over, back := 0, 0.0, 0.0 // the k busiest have "over" too many, and "back" return to each server
	for ; k < len(in) && float64(in[k].Sessions)+back > keep; k++ {
		over += float64(in[k].Sessions) - keep
		back = over / float64(len(in)-k-1)
	}
	var targets []Target
	for _, s := range in[k:] {
		if len(targets) < MaxTargets {
			targets = append(targets, Target{Server: s.Name, Address: s.Address, Weight: max(1, int(keep)-s.Sessions)})
		}
	}
	for _, s := range in[:k] {
		// By chance, more clients than expected may come back.
		count := float64(s.Sessions) + back - keep + SpreadChance*math.Sqrt(back)
		moves = append(moves, Move{
			Server: s.Name, Incarnation: s.Incarnation, Reason: Rebalance, Clients: s.Sessions,
			Count: min(s.Sessions, int(math.Ceil(count))), Keep: int(keep), Targets: slices.Clone(targets),
			Evidence: fmt.Sprintf("The connections have been uneven for %v: this server has %d, and the mean is %.0f", RebalanceAfter, s.Sessions, mean),
		})
	}
	return moves
}
