package verdict

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// Servers that fail again and again stay out of service for some time. The method is the one that BGP
// uses for routes (RFC 2439): each failure adds a penalty, and the sum of the penalties decays. A
// server whose sum reaches FlapSuppress is suppressed until the sum is down to FlapReuse.
//
// The values are from table 1 of RFC 7196, which also recommends a limit of at least 6,000.
//
// A server that fails every four minutes or less often is never suppressed. A server that fails every
// minute is suppressed from the seventh failure on.
const (
	// FlapPenalty is added for each failure of a server.
	FlapPenalty = 1000
	// FlapSuppress is the sum from which a server stays out of service although it answers.
	FlapSuppress = 6000
	// FlapReuse is the sum at which a suppressed server can be back in service.
	FlapReuse = 750
	// FlapHalfLife is the time in which the sum halves.
	FlapHalfLife = 15 * time.Minute
	// FlapCeiling is the largest sum. It decays to FlapReuse in an hour, so no server stays out longer.
	FlapCeiling = FlapReuse << 4
)

// flap updates the penalties of a server, and explains them in the message. was is the state in the
// last judgement, or Held if that is set.
//
// Penalties belong to a pod. They stay when its process restarts, because a process that crashes
// again and again fails too often as well. A new pod starts without penalties, because it may be
// fixed.
//
// A controller that has just started uses the penalties that the previous leader stored. If the
// server has failed at that moment, the stored penalties may already include this failure, so flap
// adds none.
//
// An Overloaded service may only pause, which costs its clients little. Its penalty is added once the
// failure has lasted for MaxPause, and never if its node is the cause.
func (v *Verdict) flap(w World, was State, last Verdict, e *ServerEvidence) {
	now, past := w.Now, e.Past
	if !w.Warm && !past.At.IsZero() {
		last.Incarnation, last.Penalty, last.PenaltyAt, last.Suppressed = past.Incarnation, past.Penalty, past.At, past.Suppressed
		was = v.State
	}
	if pod(v.Incarnation) == pod(last.Incarnation) || last.Incarnation == "" {
		v.Penalty, v.PenaltyAt, v.Suppressed = last.Penalty, last.PenaltyAt, last.Suppressed
	}
	unpaid := v.State.Bad() && last.Excused
	if v.State.Bad() && !was.Bad() {
		v.Penalty, v.PenaltyAt, unpaid = decayed(v.Penalty, now.Sub(v.PenaltyAt)), now, true
	}
	v.Excused = unpaid && e.Service && v.State == Overloaded &&
		(now.Sub(v.PenaltyAt) < MaxPause || v.Reason == ReasonRecovering || v.StalledWithNode)
	if unpaid && !v.Excused {
		v.Penalty = min(v.Penalty+FlapPenalty, FlapCeiling)
		if v.Penalty >= FlapSuppress || !v.Suppressed.IsZero() {
			v.Suppressed = now.Add(untilReuse(v.Penalty))
		}
	}
	if v.Suppressed.IsZero() {
		return
	}
	if !now.Before(v.Suppressed) {
		v.Suppressed = time.Time{}
		return
	}
	if v.State == Alive {
		v.Reason = ReasonFlapping
	}
	v.Message += fmt.Sprintf(". It fails too often. If it is out of service, it stays out until %s, unless it is needed. A new pod in its place can serve at once",
		v.Suppressed.UTC().Format("15:04:05 MST"))
}

// excusedUntil returns when the present failure stops counting as a short pause. Zero: there is no such
// time after now.
func (v *Verdict) excusedUntil(now time.Time) time.Time {
	if until := v.PenaltyAt.Add(MaxPause); v.Excused && until.After(now) {
		return until
	}
	return time.Time{}
}

// Spent returns true if the penalty has decayed so far that the controller can forget it.
func (v Verdict) Spent(now time.Time) bool {
	return decayed(v.Penalty, now.Sub(v.PenaltyAt)) < FlapPenalty/10
}

// decayed returns what is left of a penalty after some time.
func decayed(penalty float64, after time.Duration) float64 {
	if penalty == 0 {
		return 0
	}
	return penalty * math.Exp2(-float64(max(after, 0))/float64(FlapHalfLife))
}

// untilReuse returns how long a penalty takes to decay to FlapReuse.
func untilReuse(penalty float64) time.Duration {
	return time.Duration(math.Log2(penalty/FlapReuse) * float64(FlapHalfLife)).Round(time.Second)
}

// pod returns the UID of the pod from an incarnation, which is "<pod UID>.<start>".
func pod(incarnation string) string {
	uid, _, _ := strings.Cut(incarnation, ".")
	return uid
}
