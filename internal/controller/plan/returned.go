package plan

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// remember returns the Memory for the next decision. It leaves Even and Uneven to rebalance.
func (f *fleet) remember(now time.Time, m Memory, brake verdict.Brake, active []Active) Memory {
	served := map[string]time.Time{} // by server: when the last move started that gives it its share of clients
	returning := m.Returning
	for _, a := range active {
		if a.Reason != Returned {
			continue
		}
		returning = now
		for _, t := range a.Targets {
			if a.Started.After(served[t.Server]) {
				served[t.Server] = a.Started
			}
		}
	}
	came := map[string]time.Time{}
	shaken := m.Shaken || brake.Frozen
	for _, s := range f.servers {
		at, known := m.Came[s.Name]
		switch {
		case f.away(s):
			came[s.Name], shaken = time.Time{}, true
		case known && !f.fit(s): // the server may not be back in service yet
			came[s.Name] = time.Time{}
		case known && at.IsZero():
			came[s.Name] = now
		case known && at.After(served[s.Name]):
			came[s.Name] = at
		}
	}
	rebalanced := m.Rebalanced
	if f.spreads && len(active) > 0 {
		rebalanced = now
	}
	return Memory{Rebalanced: rebalanced, Attempts: m.Attempts, Over: m.Over, Returning: returning, Shaken: shaken, Came: came}
}

// away returns true if a server is known to be out of service or to have failed. An Unknown server isn't
// away: all servers are Unknown when the controller starts, and a server that loses its connection to etcd
// keeps its clients.
func (f *fleet) away(s *Server) bool {
	return s.Exempt || s.Out || f.leaving[s.Name] || s.Verdict.State.IsFailed()
}

// bringBack plans the moves that give their share of clients to servers that are back in service. The
// clients come from all servers above the mean load.
func (d *Decision) bringBack(now time.Time, p Policy, f *fleet) {
	in, mean := f.inService()
	var settled time.Time // when the clients of the last such move may move again
	if !d.Memory.Returning.IsZero() {
		settled = d.Memory.Returning.Add(ReturnEvery)
	}
	var back []*Server
	for _, s := range in {
		came, recent := d.Memory.Came[s.Name]
		if !s.Returned && !recent || suppressed(s) || f.late(s) {
			continue
		}
		ready := timing.Latest(s.Verdict.Since, came).Add(ReturnAfter)
		if ready = timing.Latest(ready, settled); now.Before(ready) {
			d.again(ready)
			continue
		}
		back = append(back, s)
	}
	if d.Moves = level(in, back, mean); len(d.Moves) == 0 {
		for _, s := range back {
			delete(d.Memory.Came, s.Name) // the server has its share of clients
		}
	}
	for i := range d.Moves {
		m := &d.Moves[i]
		m.Reason = Returned
		m.Evidence = fmt.Sprintf("%s is back in service, and gets its share: this server holds %d, the mean is %d",
			strings.Join(serverNames(m.Targets), ", "), m.Clients, int(math.Round(mean)))
		// All moves share one pace, because they have the same receivers.
		begin, _ := span(p, Returned)
		m.Rate = atLeastOne(begin / float64(len(d.Moves)))
	}
}

// rebalance plans moves that even the load, if it has been uneven for RebalanceAfter.
func (d *Decision) rebalance(now time.Time, p Policy, f *fleet) {
	in, mean := f.inService()
	most, least := 0, math.MaxInt
	var to []*Server
	for _, s := range in {
		most, least = max(most, s.Sessions), min(least, s.Sessions)
		if !f.late(s) && !suppressed(s) {
			to = append(to, s)
		}
	}
	limit := MaxOver
	if d.Memory.Shaken {
		limit = EvenOver
	}
	if float64(most) <= limit*mean || float64(most)-mean < RebalanceLeast {
		d.Memory.Even = since(p.Memory.Even, now)
		if !now.Before(d.Memory.Even.Add(RebalanceAfter)) {
			d.Memory.Shaken = false
		}
		return
	}
	if _, due := d.ripe(now, p, RebalanceEvery); !due {
		return
	}
	d.Moves = level(in, to, mean)
	rate := min(RebalanceRate, p.Rate)
	d.divide(rate, int(atLeastOne(rate)))
	if len(d.Moves) > 0 {
		d.Memory.Uneven, d.Memory.Rebalanced, d.Memory.Shaken = time.Time{}, now, false
	}
	for i := range d.Moves {
		m := &d.Moves[i]
		m.Reason = Rebalance
		m.Evidence = fmt.Sprintf("The load has been uneven for %v, from %d to %d clients: this server holds %d, the mean is %d",
			RebalanceAfter, least, most, m.Clients, int(math.Round(mean)))
	}
}

// ripe records that the load is uneven. ready is when clients may move to even it: after RebalanceAfter, and
// not earlier than "every" after the last time. due is true if this time has come.
func (d *Decision) ripe(now time.Time, p Policy, every time.Duration) (ready time.Time, due bool) {
	d.Memory.Uneven = since(p.Memory.Uneven, now)
	ready = d.Memory.Uneven.Add(RebalanceAfter)
	if last := d.Memory.Rebalanced; !last.IsZero() {
		ready = timing.Latest(ready, last.Add(every))
	}
	if now.Before(ready) {
		d.again(ready)
		return ready, false
	}
	return ready, true
}

// divide divides a rate among the moves. Each move gets at least one client per second. If there are more
// than "most" moves, divide removes the smallest ones, and they have to wait.
func (d *Decision) divide(rate float64, most int) {
	if len(d.Moves) > most {
		slices.SortStableFunc(d.Moves, func(a, b Move) int { return b.Count - a.Count })
		d.Moves = d.Moves[:most]
	}
	for i := range d.Moves {
		d.Moves[i].Rate = atLeastOne(rate / float64(len(d.Moves)))
	}
}

// since returns at, or now if at is zero.
func since(at, now time.Time) time.Time {
	if at.IsZero() {
		return now
	}
	return at
}

// inService returns the healthy servers in service, and their mean load.
func (f *fleet) inService() (in []*Server, mean float64) {
	total := 0
	for _, s := range f.servers {
		if f.fit(s) {
			in = append(in, s)
			total += s.Sessions
		}
	}
	return in, float64(total) / float64(max(1, len(in)))
}

// unsettled returns true if a server in service isn't Alive. Then the load can change soon, and evening
// it would be too early.
func (f *fleet) unsettled() bool {
	return slices.ContainsFunc(f.servers, func(s *Server) bool {
		return s.Verdict.State != verdict.Alive && !s.Exempt && !s.Out
	})
}

// level plans moves that even the load. Clients leave the servers of "in" that have more than the mean, and
// go to at most MaxTargets servers of "to" that have less. No server gets to the other side of the mean. The
// caller sets Reason, Evidence and Rate.
func level(in, to []*Server, mean float64) (moves []Move) {
	var targets []Target
	lacking := 0
	for _, s := range to {
		up := mean
		if s.Capacity > 0 {
			up = min(up, float64(s.Capacity))
		}
		if room := int(up) - s.Sessions; room > 0 && len(targets) < MaxTargets {
			targets = append(targets, Target{Server: s.Name, Address: s.Address, Weight: room})
			lacking += room
		}
	}
	var from []*Server
	excess := 0.0
	for _, s := range in {
		if over := float64(s.Sessions) - mean; over >= 1 && over*100 >= ReturnMin*mean {
			from = append(from, s)
			excess += over
		}
	}
	if lacking == 0 || len(from) == 0 {
		return nil
	}
	part := min(1, float64(lacking)/excess)
	for _, s := range from {
		if count := int((float64(s.Sessions) - mean) * part); count > 0 {
			moves = append(moves, Move{
				Server: s.Name, Incarnation: s.Incarnation, Clients: s.Sessions, Count: count,
				Targets: slices.Clone(targets), FirstWave: firstWave(count),
			})
		}
	}
	return moves
}

func serverNames(l []Target) []string {
	var n []string
	for _, t := range l {
		n = append(n, t.Server)
	}
	return n
}
