package verdict

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// Pods that fail again and again stay out of service for some time. The method is the one that BGP
// uses for routes (RFC 2439): each failure adds a penalty, and the sum of the penalties decays. A
// pod whose sum reaches FlapSuppressThreshold is suppressed until the sum is down to FlapReuseThreshold.
//
// The values are from table 1 of RFC 7196, which also recommends a limit of at least 6,000.
//
// A pod that fails every four minutes or less often is never suppressed. A pod that fails every
// minute is suppressed from the seventh failure on.
const (
	// FlapPenalty is added for each failure of a pod.
	FlapPenalty = 1000
	// FlapSuppressThreshold is the penalty from which a pod stays out of service although it answers.
	FlapSuppressThreshold = 6000
	// FlapReuseThreshold is the value to which the penalty of a flapping pod must decay before the pod
	// can return to service.
	FlapReuseThreshold = 750
	// FlapHalfLife is the time in which a pod's penalty halves.
	FlapHalfLife = 15 * time.Minute
	// MaxFlapPenalty is the upper limit of a pod's penalty. It decays to FlapReuseThreshold in one hour,
	// so flapping keeps a pod out of service for an hour at most.
	MaxFlapPenalty = FlapReuseThreshold << 4
	// maxPenaltyDelay is how long a Service's pod can be Overloaded without earning a penalty.
	maxPenaltyDelay = 15 * time.Second
)

// updateFlapPenalty updates the penalty of a pod, and explains it in the message.
//
// Penalties belong to a pod. They stay when its process restarts, because a process that crashes again and
// again fails too often as well. A new pod starts without penalties, because it may be fixed.
//
// A controller that has just started uses the penalties that the previous leader stored. If the pod has
// failed at that moment, the stored penalties may already include this failure, so none is added.
//
// With excusesShortStalls, an overload earns its penalty only once it has lasted for maxPenaltyDelay. It earns none if the
// pod's node has failed. Nor does ReasonRequestsFail, because policy.Outlier already keeps such a pod out for
// longer each time.
func (j *voteJudge) updateFlapPenalty(v *Verdict, e *PodEvidence, last Verdict) {
	now, stored, prevState := j.controller.Now, e.StoredPenalty, last.stateToRecoverFrom(e)
	// A busy controller may make no decision while it warms up.
	isMissed := last.PenaltyUpdatedAt.IsZero() && stored.PenaltyUpdatedAt.Before(j.controller.StartedAt)
	if !stored.PenaltyUpdatedAt.IsZero() && (!j.controller.WarmedUp || isMissed) {
		last.Incarnation, last.FlapPenalty, last.PenaltyUpdatedAt, last.FlapSuppressedUntil = stored.Incarnation, stored.Penalty, stored.PenaltyUpdatedAt, stored.SuppressedUntil
		prevState = v.State
	}
	if podUID(v.Incarnation) == podUID(last.Incarnation) || last.Incarnation == "" {
		v.FlapPenalty, v.PenaltyUpdatedAt, v.FlapSuppressedUntil = last.FlapPenalty, last.PenaltyUpdatedAt, last.FlapSuppressedUntil
	}
	penaltyPending := v.State.IsFailed() && last.PenaltyDeferred
	if v.State.IsFailed() && !prevState.IsFailed() {
		v.FlapPenalty, v.PenaltyUpdatedAt, penaltyPending = decayedPenalty(v.FlapPenalty, now.Sub(v.PenaltyUpdatedAt)), now, true
	}
	v.PenaltyDeferred = penaltyPending && j.excusesShortStalls && v.State == Overloaded &&
		(!j.isDueElseRecheck(v.PenaltyUpdatedAt.Add(maxPenaltyDelay)) || v.Reason == ReasonRecovering || v.Reason == ReasonRequestsFail || e.NodeFailed)
	if penaltyPending && !v.PenaltyDeferred {
		v.FlapPenalty = min(v.FlapPenalty+FlapPenalty, MaxFlapPenalty)
		if v.FlapPenalty >= FlapSuppressThreshold || !v.FlapSuppressedUntil.IsZero() {
			v.FlapSuppressedUntil = now.Add(timeUntilSuppressionEnds(v.FlapPenalty))
		}
	}
	if j.isDueElseRecheck(v.FlapSuppressedUntil) {
		v.FlapSuppressedUntil = time.Time{}
		return
	}
	if v.State == Alive {
		v.Reason = ReasonFlapping
	}
	v.Message += fmt.Sprintf(". It fails too often. If it is out of service, it stays out until %s, unless it is needed. "+
		"A new pod in its place can serve at once",
		v.FlapSuppressedUntil.UTC().Format("15:04:05 MST"))
}

// PenaltyExpired reports whether the penalty has decayed so far that the controller can forget it.
func (v Verdict) PenaltyExpired(now time.Time) bool {
	return decayedPenalty(v.FlapPenalty, now.Sub(v.PenaltyUpdatedAt)) < FlapPenalty/10
}

// decayedPenalty returns what is left of a penalty after some time.
func decayedPenalty(penalty float64, after time.Duration) float64 {
	return penalty * math.Exp2(-float64(max(after, 0))/float64(FlapHalfLife))
}

// timeUntilSuppressionEnds returns how long a penalty takes to decay to FlapReuseThreshold.
func timeUntilSuppressionEnds(penalty float64) time.Duration {
	return time.Duration(math.Log2(penalty/FlapReuseThreshold) * float64(FlapHalfLife)).Round(time.Second)
}

// podUID returns the UID of the pod from an incarnation, which is "<pod UID>.<start>".
func podUID(incarnation string) string {
	uid, _, _ := strings.Cut(incarnation, ".")
	return uid
}
