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

// Reasons of a Move. They are values of FailoverReason in the API.
const (
	Overloaded = "Overloaded"
	Dead       = "Dead"
	Returned   = "Returned"
	Rebalance  = "Rebalance"
	Drained    = "Drain"
)

// Limits, and the default of Policy.Rate.
const (
	// DefaultRate is the default of Policy.Rate, in clients per second.
	DefaultRate = 500
	// FirstWave is how many clients move at once, in percent, to see how the receivers cope.
	FirstWave = 5
	// MaxOver is the highest load of a receiver after a move, relative to the mean.
	MaxOver = 1.25
	// MinHeadroom is how much of the receivers' capacity must be free, in percent. Otherwise
	// clients stay.
	MinHeadroom = 20
	// FillTime is the shortest time in which clients may fill the receivers' free capacity. It leaves
	// time for observers to notice a receiver that gets slow.
	FillTime = 5 * time.Second
	// RetryAfter is the shortest time after which refused clients may connect again.
	RetryAfter = 10 * time.Second
	// MaxTargets is how many servers receive clients in one move, at most.
	MaxTargets = 64
	// ReturnAfter is how long a server must be back in service before it gets its share of clients.
	ReturnAfter = 2 * time.Second
	// ReturnEvery is the shortest time between two moves to servers that are back. So a client stays at
	// least that long after such a move.
	ReturnEvery = 30 * time.Second
	// ReturnPace limits the pace at which clients move to a server that is back. It is at most
	// Policy.Rate / ReturnPace.
	ReturnPace = 5
	// ReturnStart makes such a move start slowly, at Policy.Rate / ReturnPace / ReturnStart.
	ReturnStart = 5
	// ReturnMin is how many percent above the mean a server's load must be before some of its clients
	// move to other servers, or to a server that is back.
	ReturnMin = 5
	// EvenOver is the highest load of a server after a failure, relative to the mean, until the load is even
	// again. At other times, the limit is MaxOver.
	EvenOver = 1.1
	// RebalanceAfter is how long the load must be uneven before Rollcall evens it.
	RebalanceAfter = 60 * time.Second
	// RebalanceLeast is how many clients above the mean a server must have before Rollcall evens the
	// load.
	RebalanceLeast = 10
	// RebalanceRate is how many clients per second move to even the load.
	RebalanceRate = 50
	// RebalanceEvery is the shortest time between two times that Rollcall evens the load.
	RebalanceEvery = 10 * time.Minute
)

// Failovers decides what to do now. brake combines the brakes of servers and nodes (see verdict.Brake.Combine).
// active are all Failovers in progress.
//
// Clients leave a server if all of these are true:
//
//   - Its state is Overloaded or Dead, and Proven.
//   - It isn't exempt or out of service.
//   - No more than MaxServers are then out of service. Old failures (verdict.Verdict.IsOldFailure) don't count.
//   - The receivers have enough free capacity, after all moves that are in progress or decided before.
//   - With Policy.Stay, the load of the other servers stays within Policy.MaxLoad. This doesn't apply to a
//     Dead server, because its clients go to the others anyway.
//
// If so many servers have just become Suspect that the failures may have a common cause, clients stay for
// a moment (verdict.Brake.HoldUntil).
//
// While failover is stopped, Failovers does nothing, with one exception. With Policy.Stay, a healthy
// server comes back in service if too many servers have failed. The servers in service can't refuse
// clients, so they could fail as well if they had to serve its clients, too.
//
// Clients only move to even the load, or to a server that is back, while no Failover is in progress. The load
// isn't evened while a server comes back, because that server gets its share soon.
func Failovers(now time.Time, p Policy, brake verdict.Brake, servers []Server, active []Active) Decision {
	p = p.withDefaults()
	f := newFleet(p, servers, active)
	d := Decision{Memory: f.remember(now, p.Memory, brake, active)}
	faults := f.faults(p.Mode)
	readmit, restless := f.readmit(p.Mode)
	if p.Stay {
		d.Relief = f.relief()
	}

	if brake.Frozen {
		if n := len(faults) + len(readmit); n > 0 {
			d.Blocked = fmt.Sprintf("failover is stopped (%s): %s", brake.Reason, brake.Message)
		}
		if p.Stay && (brake.Reason == verdict.BrakeTooManyLost || brake.Reason == verdict.BrakeTooFewHealthy) {
			d.Readmit = readmit
		}
		d.keepShedding(p.Mode, f)
		d.spread(now, p, f, brake, active)
		return d
	}
	d.Readmit = readmit
	stuck := false
	if len(faults) > 0 && now.Before(brake.HoldUntil) {
		d.again(brake.HoldUntil)
	} else {
		stuck = d.move(now, p, f, faults)
	}
	d.restart(now, p, f)
	d.keepShedding(p.Mode, f)
	d.release(f, restless, stuck)
	if p.Mode == Automatic && !p.Stay && len(d.Moves) == 0 && len(active) == 0 && len(faults) == 0 {
		d.bringBack(now, p, f)
		if len(d.Moves) == 0 && len(d.Readmit) == 0 && !f.unsettled() {
			d.rebalance(now, p, f)
		}
	}
	d.spread(now, p, f, brake, active)
	return d
}

// Drain plans the move for a server that a person takes out of service. It ignores the brake, the
// verdict on the server, MaxServers and MaxLoad, but the receivers must have enough free capacity. If they
// don't, blocked explains it. Otherwise blocked is empty.
func Drain(p Policy, server string, servers []Server, active []Active) (m Move, blocked string) {
	p = p.withDefaults()
	f := newFleet(p, servers, slices.DeleteFunc(slices.Clone(active), func(a Active) bool { return a.Server == server }))
	i := slices.IndexFunc(f.servers, func(s *Server) bool { return s.Name == server })
	if i < 0 {
		return Move{}, "there is no server " + server
	}
	f.leaving[server] = true
	s, r := f.servers[i], f.receivers()
	targets, blocked, _ := r.share(s.Sessions)
	if blocked != "" {
		return Move{}, blocked
	}
	return Move{
		Server: s.Name, Incarnation: s.Incarnation, Reason: Drained, Evidence: "A person drains it", Clients: s.Sessions,
		Targets: targets, Rate: atLeastOne(r.pace(p.Rate, targets) / float64(1+f.active)), FirstWave: firstWave(s.Sessions),
	}, ""
}

// fleet is all servers, with the effects of the Failovers in progress.
type fleet struct {
	slow     time.Duration   // a server with this answer time is too slow to receive clients
	servers  []*Server       // sorted by name. Never changed.
	leaving  map[string]bool // the servers that a Failover takes out of service
	needed   []*Server       // the Overloaded servers that stay in service because of Policy.MaxLoad
	out      int             // how many servers are out of service, or soon will be
	outNodes map[string]bool // the failed nodes that out has counted
	coming   map[string]int  // how many clients are still on their way to each server
	active   int             // how many Failovers are in progress
	spreads  bool            // Rollcall closes surplus connections
}

func newFleet(p Policy, servers []Server, active []Active) *fleet {
	f := &fleet{slow: p.AnswerTime / 2, servers: make([]*Server, len(servers)), leaving: map[string]bool{}, outNodes: map[string]bool{}, coming: map[string]int{}, active: len(active), spreads: p.spreads()}
	for i := range servers {
		f.servers[i] = &servers[i]
	}
	slices.SortFunc(f.servers, func(a, b *Server) int { return strings.Compare(a.Name, b.Name) })
	waits := map[string]bool{}
	for _, a := range active {
		if empties(a.Reason) {
			f.leaving[a.Server] = true
			// A drain that waits doesn't count as out of service. Other Failovers that wait do, because
			// they all start at once when failover resumes.
			waits[a.Server] = a.Waits && a.Reason == Drained
		}
		weights := 0
		for _, t := range a.Targets {
			weights += max(t.Weight, 0)
		}
		for _, t := range a.Targets {
			if weights > 0 && t.Weight > 0 {
				f.coming[t.Server] += (a.Pending*t.Weight + weights - 1) / weights
			}
		}
	}
	for _, s := range f.servers {
		gone := s.Out || p.Mode == Advise && s.Advised && s.Verdict.State.IsFailed()
		if gone && !s.Verdict.IsOldFailure || f.leaving[s.Name] && !waits[s.Name] {
			f.takeOut(s)
		}
	}
	return f
}

// takeOut counts a server as out of service, unless another server of the same failed node is.
func (f *fleet) takeOut(s *Server) {
	if !f.outNodes[s.FailedNode] {
		f.out++
	}
	if s.FailedNode != "" {
		f.outNodes[s.FailedNode] = true
	}
}

// faults returns the failed servers that clients should leave. The oldest failure comes first.
func (f *fleet) faults(m Mode) []*Server {
	if m != Automatic && m != Advise {
		return nil
	}
	var l []*Server
	for _, s := range f.servers {
		v := &s.Verdict
		if v.State.IsFailed() && v.Proven && !s.Exempt && !s.Astray && !s.Out && !f.leaving[s.Name] && (m != Advise || !s.Advised) {
			l = append(l, s)
		}
	}
	slices.SortStableFunc(l, func(a, b *Server) int { return a.Verdict.DetectedAt.Compare(b.Verdict.DetectedAt) })
	return l
}

// empties returns true if a move with this reason takes all clients from a server, and the server out
// of service. Other moves only take some clients, to even the load.
func empties(reason string) bool { return reason != Returned && reason != Rebalance }

// readmit returns the servers that have recovered and can be back in service. restless are those that fail
// too often, and well are the others. Servers that a person has taken out of service are in neither list.
//
// This happens in every mode. Otherwise a server that Rollcall has taken out of service would stay out when
// somebody switches failover off.
func (f *fleet) readmit(m Mode) (well []string, restless []*Server) {
	for _, s := range f.servers {
		switch {
		case !s.Out || s.Verdict.State != verdict.Alive || s.Exempt || s.Drained || f.leaving[s.Name]:
		case m == Automatic && suppressed(s):
			restless = append(restless, s)
		default:
			well = append(well, s.Name)
		}
	}
	return well, restless
}

// suppressed returns true if a server fails too often.
func suppressed(s *Server) bool { return !s.Verdict.SuppressedUntil.IsZero() }

// release puts one server back in service although it fails too often, if it is needed. It is needed if no
// other server is in service, or if stuck is true because clients of a failed server can't move. Of the
// servers in restless, release takes the one that would be back first anyway.
func (d *Decision) release(f *fleet, restless []*Server, stuck bool) {
	if len(restless) == 0 {
		return
	}
	slices.SortStableFunc(restless, func(a, b *Server) int { return a.Verdict.SuppressedUntil.Compare(b.Verdict.SuppressedUntil) })
	if stuck || len(d.Readmit) == 0 && !f.serving() {
		d.Readmit = append(d.Readmit, restless[0].Name)
		slices.Sort(d.Readmit)
		restless = restless[1:]
	}
	for _, s := range restless {
		d.block("%s stays out of service until %s, because it fails too often", s.Name, s.Verdict.SuppressedUntil.UTC().Format("15:04:05 MST"))
	}
}

// serving returns true if a healthy server is in service.
func (f *fleet) serving() bool {
	return slices.ContainsFunc(f.servers, func(s *Server) bool {
		return s.Verdict.State == verdict.Alive && !s.Exempt && !s.Out && !f.leaving[s.Name]
	})
}

// move plans a move for each failed server, as far as the limits allow. stuck is true if the clients of a
// failed server can't move, and one more server in service could help.
func (d *Decision) move(now time.Time, p Policy, f *fleet, faults []*Server) (stuck bool) {
	allowed := max(1, p.MaxServers(len(f.servers)))
	r, load := f.receivers(), f.forecastLoad(now, p.Mode)
	for _, s := range faults {
		if f.out >= allowed && !f.outNodes[s.FailedNode] {
			stuck = true
			d.block("%s stays in service: %d of at most %d servers are out of service already", s.Name, f.out, allowed)
			continue
		}
		targets, blocked, full := r.share(s.Sessions)
		if blocked != "" {
			stuck = true
			d.NoHeadroom = d.NoHeadroom || full
			if full && p.Mode == Automatic && s.Verdict.State == verdict.Overloaded {
				d.shed(s, blocked)
			}
			d.block("%s keeps its clients: %s", s.Name, blocked)
			continue
		}
		if p.Stay && s.Verdict.State == verdict.Overloaded {
			expected := load.atLeast(p.Memory.Busy, s.Verdict.Since, now)
			if why := expected.exceeds(p.MaxLoad); why != "" {
				stuck, d.NoHeadroom, f.needed, d.Memory.Busy = true, true, append(f.needed, s), expected.Load
				d.block("%s stays in service: %s", s.Name, why)
				d.again(expected.changes)
				continue
			}
			load.incoming++
		}
		f.takeOut(s)
		d.Moves = append(d.Moves, Move{
			Server: s.Name, Incarnation: s.Incarnation, Reason: string(s.Verdict.State), Evidence: s.Verdict.Message,
			Clients: s.Sessions, Targets: targets, Rate: r.pace(p.Rate, targets), FirstWave: firstWave(s.Sessions),
			Detected: s.Verdict.DetectedAt, AdviseOnly: p.Mode == Advise,
		})
		r.take(targets)
	}
	// All moves share one pace, because they can have the same receivers.
	for i := range d.Moves {
		d.Moves[i].Rate = atLeastOne(d.Moves[i].Rate / float64(len(d.Moves)+f.active))
	}
	return stuck
}

// restart chooses a server whose process should be restarted. The server is out of service, so its clients
// have moved, or the other servers can't carry its load, so only a restart helps its clients. After
// Policy.RestartAfter it is still Overloaded, or its process runs but doesn't listen any more. If a process
// has ended, Kubernetes restarts it. Only one server restarts at a time, so restart chooses none while
// another one is being replaced.
func (d *Decision) restart(now time.Time, p Policy, f *fleet) {
	if p.Mode != Automatic || p.RestartAfter <= 0 || slices.ContainsFunc(f.servers, func(s *Server) bool { return s.Replacing }) {
		return
	}
	var first time.Time
	for _, s := range f.servers {
		hangs := s.Verdict.State == verdict.Overloaded || s.Verdict.State == verdict.Dead && s.Verdict.Reason == verdict.ReasonRefused && s.Runs
		// A server that is only slow still serves its clients.
		needed := slices.Contains(f.needed, s) && !s.Verdict.StalledSince.IsZero()
		out := s.Out && !slices.Contains(d.Relief, s.Name)
		if !out && !needed || s.Exempt || s.Drained || f.leaving[s.Name] || !hangs || !s.Verdict.Proven {
			continue
		}
		if at := s.Verdict.Since.Add(p.RestartAfter); now.Before(at) {
			d.again(at)
		} else if first.IsZero() || at.Before(first) {
			d.Restart, first = s.Name, at
		}
	}
}

// shed tells a server to refuse new clients.
func (d *Decision) shed(s *Server, why string) {
	d.Shed = append(d.Shed, Shed{Server: s.Name, Incarnation: s.Incarnation, RetryAfter: RetryAfter, Why: why})
}

// keepShedding tells servers that refuse new clients to continue until they have recovered or their
// clients move.
func (d *Decision) keepShedding(m Mode, f *fleet) {
	for _, s := range f.servers {
		decided := func(move Move) bool { return move.Server == s.Name }
		listed := func(shed Shed) bool { return shed.Server == s.Name }
		if m == Automatic && s.Shedding && s.Verdict.State == verdict.Overloaded && !s.Exempt && !s.Out && !f.leaving[s.Name] &&
			!slices.ContainsFunc(d.Moves, decided) && !slices.ContainsFunc(d.Shed, listed) {
			d.shed(s, "it has not recovered, and its clients have not been moved")
		}
	}
	slices.SortFunc(d.Shed, func(a, b Shed) int { return strings.Compare(a.Server, b.Server) })
}

// again asks for another decision at the given time.
func (d *Decision) again(at time.Time) { d.Next = timing.Earliest(d.Next, at) }

// block adds a reason to Blocked.
func (d *Decision) block(format string, args ...any) {
	if d.Blocked != "" {
		d.Blocked += "; "
	}
	d.Blocked += fmt.Sprintf(format, args...)
}

// firstWave returns how many clients move at once at the beginning of a move.
func firstWave(clients int) int {
	return min(clients, max(1, clients*FirstWave/100))
}

// atLeastOne rounds a pace down, but not below one client per second. Otherwise the move would never
// end.
func atLeastOne(rate float64) float64 { return max(1, math.Floor(rate)) }
