package plan

import (
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// A move adapts its pace to the receivers as TCP does to the network: by additive increase and
// multiplicative decrease (Chiu and Jain, 1989). So the pace approaches what the receivers can handle,
// and several moves share it fairly.
const (
	// PaceAdjustInterval is the shortest time between two changes of a move's pace.
	PaceAdjustInterval = time.Second
	// PaceStepPercent is how much the pace grows with each adjustment while all receivers answer fast. It is a
	// percentage of the move's share of the initial rate (see rateRange), so the steps don't grow with the pace.
	PaceStepPercent = 10
	// MaxPaceFactor is the highest pace, as a multiple of Policy.Rate.
	MaxPaceFactor = 4
	// MinPaceChangePercent is the percentage by which a move's rate must change before the new rate is sent
	// to the pod.
	MinPaceChangePercent = 10
)

// MovePace is the current rate and the target pods of a move. The initial values come from the directive
// that started the move.
type MovePace struct {
	// Rate is how many clients move per second. Zero: the move is held.
	Rate    float64
	Targets []MoveTarget
	// HoldReason is empty unless the move is held.
	HoldReason string
	// NextAdjustAt is when to call AdjustPace again.
	NextAdjustAt time.Time

	// The remaining fields of MovePace are inputs of the next call of AdjustPace, so the caller must pass
	// them back unchanged.

	// DesiredRate is the rate that the move would have if it weren't held. The move resumes at this rate.
	DesiredRate float64
	// AdjustedAt is when the pace was last adjusted. ReceiverWasSlow is true if a receiver was slow at that
	// time.
	AdjustedAt      time.Time
	ReceiverWasSlow bool
}

// AdjustPace returns the next pace of the move m, at most once in PaceAdjustInterval. active are all moves in
// progress, including m.
//
//   - While all receivers answer fast, the pace grows by PaceStepPercent.
//   - While a receiver is slow, the move is held. Then it continues at half its pace.
//   - It is also held while the receivers are full and while failover is stopped. But a person can drain
//     a pod even while failover is stopped.
//   - The pace never fills the receivers' free capacity in less than MinFillTime.
//   - The highest pace is MaxPaceFactor times the policy's rate, or less for moves that only even the load.
//     All moves share it.
//   - If a receiver can't take clients any more, the rest of the clients is divided again among the
//     pods that can.
//   - A move that only evens the load gets no new receivers, and is held instead. It is also held while clients leave
//     a failed pod.
func AdjustPace(now time.Time, p Policy, brake verdict.Brake, m ActiveFailover, pods []PodState, active []ActiveFailover) MovePace {
	last := m.Pace
	if !last.AdjustedAt.IsZero() && now.Before(last.AdjustedAt.Add(PaceAdjustInterval)) {
		last.NextAdjustAt = last.AdjustedAt.Add(PaceAdjustInterval)
		return last
	}
	p = p.withDefaults()
	others := slices.DeleteFunc(slices.Clone(active), func(a ActiveFailover) bool { return a.Pod == m.Pod })
	f := newFleetState(p, pods, others)
	f.leavingService[m.Pod] = f.leavingService[m.Pod] || movesAllClients(m.Reason)

	next := MovePace{Targets: last.Targets, DesiredRate: last.DesiredRate, AdjustedAt: now, NextAdjustAt: now.Add(PaceAdjustInterval)}
	base, maxRate := rateRange(p, m.Reason)
	base, maxRate = base/float64(1+f.activeFailovers), maxRate/float64(1+f.activeFailovers)
	if next.DesiredRate <= 0 {
		next.DesiredRate = last.Rate
	}
	if next.DesiredRate <= 0 {
		next.DesiredRate = base / 2
	}
	if !f.targetsAvailable(last.Targets) {
		if r, holdReason := f.replacementTargets(m); holdReason != "" {
			next.HoldReason = holdReason
		} else {
			next.Targets = r
		}
	}
	worst, known, room := f.targetStats(next.Targets)
	blocker := BalanceStatus{}
	if f.closesExcessConnections && m.Reason == ReasonRebalance {
		blocker = f.rebalanceBlocker(p, brake)
	}
	switch {
	case IsStopped(brake, m.Pod, pods) && m.Reason != ReasonDrain:
		next.HoldReason = "failover is stopped: " + brake.Reason
	case blocker.Reason != "":
		next.HoldReason = blocker.Message
	case !movesAllClients(m.Reason) && slices.ContainsFunc(others, func(a ActiveFailover) bool { return movesAllClients(a.Reason) && a.Reason != ReasonSlow }):
		next.HoldReason = "clients of a failed server move first"
	case next.HoldReason != "":
	case worst >= f.slowAnswerThreshold:
		next.HoldReason, next.ReceiverWasSlow = "another server answers later than "+f.slowAnswerThreshold.String(), true
		if !last.ReceiverWasSlow {
			next.DesiredRate /= 2
		}
	case room == 0:
		next.HoldReason = "the other servers are full"
	case known && worst < f.slowAnswerThreshold/2 && last.HoldReason == "":
		next.DesiredRate += base * PaceStepPercent / 100
	}
	// DesiredRate keeps its fraction, because one increase may be less than one client per second.
	next.DesiredRate = max(1, min(next.DesiredRate, maxRate, float64(room)/MinFillTime.Seconds()))
	rate := roundRateDown(next.DesiredRate)
	switch change := math.Abs(rate - last.Rate); {
	case next.HoldReason != "":
	case change*100 > last.Rate*MinPaceChangePercent:
		next.Rate = rate
	default:
		next.Rate = last.Rate
	}
	return next
}

// rateRange returns the initial and the highest rate of a move, assuming that it is the only move.
func rateRange(p Policy, reason string) (initial, limit float64) {
	switch reason {
	case ReasonServerReturned:
		return p.Rate / FailbackRateDivisor / FailbackSlowStartDivisor, p.Rate / FailbackRateDivisor
	case ReasonRebalance:
		if p.closesExcessConnections() {
			return p.ConnectionRebalance.Rate, p.ConnectionRebalance.Rate
		}
		return min(RebalanceRate, p.Rate), min(RebalanceRate, p.Rate)
	}
	return p.Rate, p.Rate * MaxPaceFactor
}

// InitialRate returns the rate at which to continue a move that a previous leader started, because this
// controller doesn't know the planned rate.
func (p Policy) InitialRate(reason string) float64 {
	base, _ := rateRange(p.withDefaults(), reason)
	return roundRateDown(base)
}

// targetsAvailable reports whether clients may still move to all targets. It ignores whether the targets are
// slow.
func (f *fleetState) targetsAvailable(targets []MoveTarget) bool {
	return len(targets) > 0 && !slices.ContainsFunc(targets, func(t MoveTarget) bool {
		s := f.podByName(t.Pod)
		return t.Weight > 0 && (s == nil || !f.isAvailable(s))
	})
}

// replacementTargets returns new targets for the clients that haven't moved yet, or the reason to hold the move.
func (f *fleetState) replacementTargets(m ActiveFailover) (targets []MoveTarget, holdReason string) {
	if !movesAllClients(m.Reason) {
		return nil, "a receiver can't take clients now"
	}
	targets, holdReason, _ = f.receivers().distribute(m.PendingClients)
	return targets, holdReason
}

// targetStats returns the answer time of the slowest target, whether the answer times of all targets are
// known, and how many more clients the targets can take. If the capacity of any target isn't known, room is
// unlimited.
func (f *fleetState) targetStats(targets []MoveTarget) (worst time.Duration, known bool, room int) {
	known = true
	for _, t := range targets {
		s := f.podByName(t.Pod)
		if s == nil || t.Weight <= 0 {
			continue
		}
		known = known && s.AnswerTime > 0
		if !s.AreWaitsMeasured {
			worst = max(worst, s.QueueDelay, s.AnswerTime)
		}
		if s.Capacity == 0 {
			room = math.MaxInt32
		} else if room < math.MaxInt32 {
			room += max(0, s.Capacity-s.Sessions)
		}
	}
	return worst, known, room
}
