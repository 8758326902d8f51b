package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// voteJudge has the rules that heartbeatJudge and podJudge share. It judges one pod at a time, and voteTally
// holds the reports on that pod.
type voteJudge struct {
	round
	policy                    PodPolicy
	mostUnderResourcePressure bool
	// excusesShortStalls is true for the pods of a Service, because a short stall costs their clients little.
	excusesShortStalls bool
	voteTally
}

func newVoteJudge(controller ControllerState, p PodPolicy, all []PodEvidence) voteJudge {
	p.MaxAnswerTime = cmp.Or(p.MaxAnswerTime, DefaultMaxAnswerTime)
	p.RecoveryPeriod = cmp.Or(p.RecoveryPeriod, DefaultRecoveryPeriod)
	p.ObserversPerPod = cmp.Or(p.ObserversPerPod, DefaultObserverCount)
	return voteJudge{controller: controller, policy: p, mostUnderResourcePressure: mostPodsUnderPressure(controller.Now, all)}
}

// mostPodsUnderPressure reports whether most pods are short of CPU or memory. In that case
// the cause is high overall load, and not a fault of one pod.
func mostPodsUnderPressure(now time.Time, ev []PodEvidence) bool {
	underPressure := 0
	for i := range ev {
		if ev[i].Kernel.showsResourcePressure(now) {
			underPressure++
		}
	}
	return underPressure > 1 && 2*underPressure > len(ev)
}

// newVerdict returns a verdict that only names the latest known incarnation.
func (j *voteJudge) newVerdict(e *PodEvidence, last Verdict) Verdict {
	v := Verdict{Incarnation: cmp.Or(e.Incarnation, last.Incarnation)}
	if v.Incarnation == "" && !j.controller.WarmedUp {
		v.Incarnation = e.StoredPenalty.Incarnation
	}
	return v
}

// hasAnswered reports whether an earlier verdict shows that an incarnation has answered an observer.
func (v *Verdict) hasAnswered(incarnation string) bool {
	return v.HasAnsweredProbe && (v.Incarnation == "" || v.Incarnation == incarnation)
}

// stateToRecoverFrom returns the state of the previous verdict v. A failed pod that is exempt from failover has the
// state Suspect, but must still recover. For such a pod, the result is its real state, StateWithoutExemption.
func (v *Verdict) stateToRecoverFrom(e *PodEvidence) State {
	if v.StateWithoutExemption != "" && (e.Terminating || !v.FailedAt.IsZero()) {
		return v.StateWithoutExemption
	}
	return v.State
}

// trackRecovery reports whether a pod that was Overloaded or Dead has recovered. For that, most observers must have
// been among the healthy votes for PodPolicy.RecoveryPeriod, without a break. Until then, it keeps v in prevState,
// and sets the reason and the message.
func (j *voteJudge) trackRecovery(v *Verdict, healthy []vote, prevState State, last Verdict) bool {
	v.State = prevState
	switch {
	case len(healthy) >= j.quorum():
		v.RecoveringSince = timing.Latest(cmp.Or(last.RecoveringSince, j.controller.Now), nthVoteTime(healthy, j.quorum()))
		if !j.controller.Now.Before(v.RecoveringSince.Add(j.policy.RecoveryPeriod)) {
			v.RecoveringSince = time.Time{}
			return true
		}
		v.Reason = ReasonRecovering
		v.Message = fmt.Sprintf("%d of %d observers get answers in time again. It has recovered once they have done so for %v",
			len(healthy), j.assignedObserverCount, j.policy.RecoveryPeriod)
		if v.RefusalsContradicted && len(j.ok) < j.quorum() {
			v.Message = fmt.Sprintf("Its kernel shows that it listens again. It has recovered once it has done so for %v", j.policy.RecoveryPeriod)
		}
	case j.usableVoteCount() == 0:
		v.Reason = ReasonNoUsableReports
		v.Message = fmt.Sprintf("It was %s when last seen. No observer can tell now, so Rollcall takes no new action", prevState)
	default:
		v.Reason = ReasonNotRecovered
		v.Message = fmt.Sprintf("It was %s and has not recovered: %d of %d observers get answers in time. At least %d must, for %v",
			prevState, len(j.ok), j.assignedObserverCount, j.quorum(), j.policy.RecoveryPeriod)
		if failures := j.describeFailures(j.policy); failures != "" {
			v.Message += "; " + failures
		}
	}
	return false
}

// nthVoteTime sorts the votes by the time at which they were first seen, and returns the nth time, counting
// from 1.
func nthVoteTime(g []vote, n int) time.Time {
	seen := make([]time.Time, len(g))
	for i := range g {
		seen[i] = g[i].firstSeenAt
	}
	slices.SortFunc(seen, time.Time.Compare)
	return seen[n-1]
}

// setNonFailedState sets v to Alive, Suspect or Unknown. refusalDoubt says why refused connections don't count, or is
// empty.
func (j *voteJudge) setNonFailedState(v *Verdict, e *PodEvidence, refusalDoubt string) {
	sources := j.suspiciousSources(e)
	switch {
	case j.usableVoteCount() == 0 && j.waitingForWorkerCount > 0 && len(sources) == 0:
		v.State, v.Reason = Alive, ReasonAnswering
		v.Message = fmt.Sprintf("%d of %d observers wait until a worker is free. Its kernel says that %s",
			j.waitingForWorkerCount, j.assignedObserverCount, e.Kernel.Detail)
		if e.Kernel.MeasuresWaits() && !e.Kernel.ShowsBacklog() {
			v.Message = fmt.Sprintf("%d of %d observers get late answers, but the waits of its clients decide", j.waitingForWorkerCount, j.assignedObserverCount)
		}
	case j.usableVoteCount() == 0 && len(j.neverAnsweredVotes) > 0:
		v.State, v.Reason = Suspect, ReasonNeverAnswered
		v.EvidenceSources = append(voterNames(j.neverAnsweredVotes), sources...)
		v.Message = fmt.Sprintf("It has never answered the probe of %s in time. This doesn't count as overload: "+
			"check servers.port and servers.probe, or raise servers.overload.answerTime",
			listVoters(j.neverAnsweredVotes, j.assignedObserverCount, "observers"))
	case j.usableVoteCount() == 0 && j.packetLossVoteCount > 0:
		v.State, v.Reason = Unknown, ReasonPathLossy
		v.Message = fmt.Sprintf("%d of %d observers lose packets on the way to it, so they can't judge it", j.packetLossVoteCount, j.assignedObserverCount)
	case j.usableVoteCount() == 0 && len(j.cannotProbeVotes) > 0:
		v.State, v.Reason = Unknown, ReasonCannotProbe
		v.Message = fmt.Sprintf("%d of %d observers can't judge it: %s", len(j.cannotProbeVotes), j.assignedObserverCount, j.cannotProbeVotes[0].detail)
	case j.usableVoteCount() == 0:
		v.State, v.Reason = Unknown, ReasonNoUsableReports
		v.Message = fmt.Sprintf("None of its %d observers has sent a usable report", j.assignedObserverCount)
	case j.failureCount() == 0 && len(sources) == 0:
		v.State, v.Reason = Alive, ReasonAnswering
		v.Message = fmt.Sprintf("%d of %d observers get answers in time", len(j.ok)-j.slowButWorkingVoteCount, j.assignedObserverCount)
		if j.slowButWorkingVoteCount > 0 {
			v.Message += fmt.Sprintf(". The others (%d) get late answers, but its metrics show that it gets work done", j.slowButWorkingVoteCount)
		}
	default:
		v.State, v.Reason = Suspect, ReasonInsufficientEvidence
		v.EvidenceSources = append(voterNames(j.hung, j.slow, j.refused, j.unreachable), sources...)
		var parts []string
		if j.failureCount() > 0 {
			parts = append(parts, j.describeFailures(j.policy))
		}
		for _, s := range sources {
			parts = append(parts, j.describeSource(s, e))
		}
		switch {
		case j.slowOrHungCount() > 0 && !v.HasAnsweredProbe:
			v.Reason = ReasonNeverAnswered
			parts = append(parts, "but no observer has had a good answer since it started, so this doesn't count as overload")
		case refusalDoubt != "":
			v.Reason = ReasonNeverAnswered
			parts = append(parts, refusalDoubt)
		case j.localAgentIsOnlyObserver && !e.Kernel.ObserverOnline:
			parts = append(parts, "that is one source, and Rollcall needs two. Run the severer on its node (Helm value agent.sever.enabled=true)")
		default:
			parts = append(parts, fmt.Sprintf("that is not enough to act (%d of %d get answers in time)", len(j.ok), j.assignedObserverCount))
		}
		v.Message = strings.Join(parts, "; ")
	}
}

// applyExemption changes the state of a failed pod to Suspect if the pod is exempt from failover. It
// keeps the real state in StateWithoutExemption, so that the pod must recover later.
//
// A starting pod refuses connections until it listens. That isn't a failure, so the pod gets a StateWithoutExemption
// only if the previous pod with the same name had failed.
//
// A pod that is being deleted may refuse connections and answer with errors, so it is exempt. The exception is a pod
// with a long grace period (PodEvidence.HasLongTerminationGrace) that hangs, or had already failed.
func (v *Verdict) applyExemption(e *PodEvidence, prevState, last State) {
	if !v.State.IsFailed() {
		return
	}
	var why string
	switch {
	case e.Starting:
		v.Reason, why = ReasonStarting, "Its pod hasn't been ready since it started"
	case e.ExemptFromFailover:
		v.SymptomWhilePaused = v.SymptomOfFailure()
		v.Reason, why = ReasonExempt, "It is exempt by annotation"
	case e.Terminating && (!e.HasLongTerminationGrace || v.Reason != ReasonNotAnswering && !last.IsFailed()):
		v.Reason, why = ReasonTerminating, "Its pod is being deleted"
	default:
		return
	}
	if !e.Starting || prevState.IsFailed() {
		v.StateWithoutExemption = v.State
	}
	v.State, v.FailureProven = Suspect, false
	v.Message = why + ", so Rollcall takes no action: " + v.Message
}

// setTimes sets DetectedAt, FailedAt and Since. Call it after updateFlapPenalty, because it reads v.PenaltyUpdatedAt.
func (j *voteJudge) setTimes(v *Verdict, e *PodEvidence, last Verdict, isKnown bool) {
	v.DetectedAt = j.detectionTime(v, last)
	switch {
	case !v.State.IsFailed() && !v.StateWithoutExemption.IsFailed():
	case !last.FailedAt.IsZero():
		v.FailedAt = last.FailedAt
	case e.Terminating && !v.State.IsFailed():
		// The application is stopping only because its pod is being deleted. Leave FailedAt unset, so that the
		// replacement pod needs no recovery period.
	case v.State.IsFailed():
		// The penalty was updated when the failure began, possibly by the previous leader.
		v.FailedAt = v.PenaltyUpdatedAt
	default:
		v.FailedAt = j.controller.Now
	}
	v.Since = j.controller.Now
	if isKnown && v.State == last.State {
		v.Since = last.Since
	}
}

// detectionTime returns when the first evidence of the present failure was seen.
func (j *voteJudge) detectionTime(v *Verdict, last Verdict) time.Time {
	if v.State != Suspect && !v.State.IsFailed() {
		return time.Time{}
	}
	if !last.DetectedAt.IsZero() && (v.State == last.State || !v.FailureProven) {
		return last.DetectedAt
	}
	seen := cmp.Or(earliestVoteTime(j.hung, j.slow, j.refused, j.unreachable), j.controller.Now)
	return timing.Earliest(seen, last.DetectedAt)
}
