package plan

import (
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// A move adapts its pace to the receivers as TCP does to the network: by additive increase and
// multiplicative decrease (Chiu and Jain, 1989). So the pace approaches what the receivers can handle,
// and several moves share it fairly.
const (
	// PaceEvery is the shortest time between two changes of a move's pace.
	PaceEvery = time.Second
	// PaceStep is how much the pace grows each time, in percent, while all receivers answer
	// fast.
	PaceStep = 10
	// PaceMost is the highest pace, as a multiple of Policy.Rate.
	PaceMost = 4
	// PaceChange is the smallest change of the pace that is worth a write, in percent.
	PaceChange = 10
)

// Pace is how fast clients move, and to which servers. The first one comes from the directive that
// started the move.
type Pace struct {
	// Rate is how many clients move per second. Zero: the move pauses.
	Rate    float64  `snapshot:"Rate"`
	Targets []Target `snapshot:"Targets"`
	// Held explains why the move pauses. Empty: it doesn't.
	Held string `snapshot:"Held"`
	// Next is when to call Adjust again.
	Next time.Time `snapshot:"Next"`

	// The next call of Adjust needs the following fields unchanged.

	// Want is the rate without a pause. After a pause, the move continues with it.
	Want float64 `snapshot:"Want"`
	// At is when the pace was last adjusted. Slow is true if a receiver was slow then.
	At   time.Time `snapshot:"At"`
	Slow bool      `snapshot:"Slow"`
}

// Adjust returns the next pace of the move m, at most once in PaceEvery. active are all moves in
// progress, including m.
//
//   - While all receivers answer fast, the pace grows by PaceStep.
//   - While a receiver is slow, the move pauses. Then it continues at half its pace.
//   - It also pauses while the receivers are full and while failover is stopped. But a person can drain
//     a server even while failover is stopped.
//   - The pace never fills the receivers' free capacity in less than FillTime.
//   - The highest pace is PaceMost times the policy's rate, or less for moves that only even the load.
//     All moves share it.
//   - If a receiver can't take clients any more, the rest of the clients is divided again among the
//     servers that can.
//   - A move that only evens the load pauses in this case, and while clients leave a failed server.
func Adjust(now time.Time, p Policy, brake verdict.Brake, m Active, servers []Server, active []Active) Pace {
	last := m.Pace
	if !last.At.IsZero() && now.Before(last.At.Add(PaceEvery)) {
		last.Next = last.At.Add(PaceEvery)
		return last
	}
	p = p.withDefaults()
	others := slices.DeleteFunc(slices.Clone(active), func(a Active) bool { return a.Server == m.Server })
	f := newFleet(p, servers, others)
	f.leaving[m.Server] = f.leaving[m.Server] || empties(m.Reason)

	next := Pace{Targets: last.Targets, Want: last.Want, At: now, Next: now.Add(PaceEvery)}
	base, most := span(p, m.Reason)
	base, most = base/float64(1+f.active), most/float64(1+f.active)
	if next.Want <= 0 {
		next.Want = last.Rate
	}
	if next.Want <= 0 {
		next.Want = base / 2
	}
	if !f.bears(last.Targets) {
		if r, held := f.instead(m); held != "" {
			next.Held = held
		} else {
			next.Targets = r
		}
	}
	worst, known, room := f.state(next.Targets)
	hold := Balance{}
	if f.spreads && m.Reason == Rebalance {
		hold = f.hold(p, brake)
	}
	switch {
	case brake.Frozen && m.Reason != Drained:
		next.Held = "failover is stopped: " + brake.Reason
	case hold.Reason != "":
		next.Held = hold.Message
	case !empties(m.Reason) && slices.ContainsFunc(others, func(a Active) bool { return empties(a.Reason) }):
		next.Held = "clients of a failed server move first"
	case next.Held != "":
	case worst >= f.slow:
		next.Held, next.Slow = "another server answers later than "+f.slow.String(), true
		if !last.Slow {
			next.Want /= 2
		}
	case room == 0:
		next.Held = "the other servers are full"
	case known && worst < f.slow/2 && last.Held == "":
		next.Want += base * PaceStep / 100
	}
	next.Want = max(1, min(next.Want, most, float64(room)/FillTime.Seconds())) // not rounded, because steps may be small
	rate := atLeastOne(next.Want)
	switch change := math.Abs(rate - last.Rate); {
	case next.Held != "":
	case change*100 > last.Rate*PaceChange:
		next.Rate = rate
	default:
		next.Rate = last.Rate
	}
	return next
}

// span returns the first pace of a move and the highest one, if it is the only move.
func span(p Policy, reason string) (base, most float64) {
	switch reason {
	case Returned:
		return p.Rate / ReturnPace / ReturnStart, p.Rate / ReturnPace
	case Rebalance:
		if p.spreads() {
			return p.Spread.Rate, p.Spread.Rate
		}
		return min(RebalanceRate, p.Rate), min(RebalanceRate, p.Rate)
	}
	return p.Rate, p.Rate * PaceMost
}

// FirstRate returns the first pace of a move that another leader has started. This controller doesn't
// have the plan with the original pace.
func (p Policy) FirstRate(reason string) float64 {
	base, _ := span(p.withDefaults(), reason)
	return atLeastOne(base)
}

// bears returns true if clients may still move to all targets. It ignores whether they are slow.
func (f *fleet) bears(targets []Target) bool {
	return len(targets) > 0 && !slices.ContainsFunc(targets, func(t Target) bool {
		s := f.server(t.Server)
		return t.Weight > 0 && (s == nil || !f.fit(s))
	})
}

// instead returns new targets for the clients that haven't moved yet, or the reason to pause.
func (f *fleet) instead(m Active) (targets []Target, held string) {
	if !empties(m.Reason) {
		return nil, "a receiver can't take clients now"
	}
	targets, held, _ = f.receivers().share(m.Pending)
	return targets, held
}

// state returns the answer time of the slowest target, whether the answer times of all targets are known,
// and how many more clients they can have. If the capacity of one isn't known, there is no limit.
func (f *fleet) state(targets []Target) (worst time.Duration, known bool, room int) {
	known = true
	for _, t := range targets {
		s := f.server(t.Server)
		if s == nil || t.Weight <= 0 {
			continue
		}
		worst, known = max(worst, s.QueueDelay, s.Answer), known && s.Answer > 0
		if s.Capacity == 0 {
			room = math.MaxInt32
		} else if room < math.MaxInt32 {
			room += max(0, s.Capacity-s.Sessions)
		}
	}
	return worst, known, room
}

// server returns the server with this name, or nil.
func (f *fleet) server(name string) *Server {
	for _, s := range f.servers {
		if s.Name == name {
			return s
		}
	}
	return nil
}
