package verdict

import (
	"slices"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// JudgeServicePods judges the pods of an application, for one Presence. last is the previous result, or the zero
// value.
//
// A verdict depends on the pod's own evidence, its last verdict, and how its peers do. The brake depends on all pods.
func JudgeServicePods(controller ControllerState, p PodPolicy, all []PodEvidence, last Judgement) Judgement {
	j := podJudge{voteJudge: newVoteJudge(controller, p, all), all: all, lastVerdicts: last.Verdicts}
	j.excusesShortStalls = true
	if p.MayExperiment {
		j.service.AllowExperiments()
	}
	for i := range all {
		v := last.Verdicts[all[i].Name]
		j.service.Add(podOf(&all[i], v))
		j.isLoadHeldUp = j.isLoadHeldUp || v.HasStalled && !all[i].IsOutOfService && controller.Now.Sub(v.FailedAt) < policy.DefaultRunningLimit
	}
	waits := j.service.FollowWaits(controller.Now, last.WaitHistory)
	for i := 0; j.service.MayHaveSlowPod() && i < len(all); i++ {
		j.service.AddShare(podOf(&all[i], last.Verdicts[all[i].Name]))
	}
	rollout := j.service.FollowRollout(controller.Now, last.Rollout)
	result := judgeGroup(&j.voteJudge, j.judge, all, last)
	result.Rollout, result.WaitHistory = rollout, waits
	return result
}

// podJudge judges programs that know nothing of Rollcall. Their probe may be wrong, blocked or absent. So the severer's
// evidence about their clients can excuse failed probes, or prove a failure that the probes miss.
type podJudge struct {
	voteJudge
	service policy.Service
	pod     policy.Evidence // the current pod

	// isLoadHeldUp is true in the first minute in which a stalled pod stays in service. Clients that wait for it send its
	// peers fewer requests, and would make up for that after a move.
	isLoadHeldUp bool

	all          []PodEvidence
	lastVerdicts map[string]Verdict
	revisions    policy.Revisions // see sortedByRevision
}

func (j *podJudge) judge(e *PodEvidence, last Verdict, isKnown bool) Verdict {
	// Count the votes, and drop those that something else explains.
	j.setPodEvidence(e, last)
	j.countVotes(e, excuses{isBusy: j.service.ExcusesLateProbes(&j.pod), isJudgedByClients: j.pod.IsJudgedByClients(), mayBeWrongProbe: true})
	unreadyResponse := j.ignoreReadinessErrors(e)
	j.dropOutdatedFailures(e)
	v := j.newVerdict(e, last)
	j.trackGaugeOnlyStall(&v, e, last)
	v.HasAnsweredProbe = len(j.ok) > 0 || e.hasAnsweredAnObserver() || last.hasAnswered(v.Incarnation)
	v.RefusalsContradicted = j.areRefusalsContradicted(e, last)
	j.setProbeEvidence(&v, e, last)
	block := j.findBlock(&v, e, last)
	v.BlockedAloneSince = j.blockedAloneSince(block, last)
	j.dropBlockedProbes(block)
	prevState := last.stateToRecoverFrom(e)

	// Find the state. The first case that sets v wins. A pod that has never answered may listen on another port, so
	// refusals prove nothing then.
	doRefusalsCount := v.HasAnsweredProbe && !v.RefusalsContradicted
	switch {
	case j.tryJudgeByPolicy(&v, e, prevState):
	case j.pod.Probes.AreOff:
		j.judgeByKernel(&v, e, prevState, last)
	case doRefusalsCount && j.tryProveRefusal(&v, e), j.tryProveOverload(&v, e), j.tryProveUnreachable(&v, e):
	case !prevState.IsFailed() || j.hasRecovered(&v, prevState, last):
		j.setNonFailedState(&v, e, j.explainIgnoredRefusals(&v))
	}
	if !prevState.IsFailed() {
		j.delayFailureAfterShortStall(&v)
	}
	j.judgeByRequests(&v, e, last)
	j.judgeByWaits(&v, e, last)
	j.blameCallee(&v, e, last)
	j.suspectUnreadyPod(&v, e)
	v.ShortStallEndedAt = shortStallEndedAt(&v, last)

	// Add to the message why some evidence hasn't counted.
	v.explainDoubtfulStall()
	v.explainUnreadiness(unreadyResponse)
	v.applyExemption(e, prevState, last.State)
	j.explainBlock(&v, e, block)

	// Set the fields that the limits, the deadlines and restarts depend on.
	j.trackStall(&v, last)
	j.blameRevision(&v, e, last) // only now is it known whether the pod hangs
	v.IsUnresponsive = j.isUnresponsive(&v, e, last)
	v.HasStalled = v.IsUnresponsive || v.State.IsFailed() && last.HasStalled
	v.MayStillIgnoreClients = j.mayStillIgnoreClients(&v, last)
	v.WasOverrun = j.service.WasOverrun(&j.pod.Pod, last.WasOverrun && v.Incarnation == last.Incarnation)
	j.trackRestartEvidence(&v, e, last)
	j.updateFlapPenalty(&v, e, last)
	j.setTimes(&v, e, last, isKnown)
	j.trackAbsence(&v, e, last)
	return v
}

// suspectUnreadyPod applies to a pod with sessions. Their clients may only listen, so that no wait shows a fault. A pod that
// starts, terminates or is out of service is unready for that reason. A slow or broken pod keeps its more precise reason.
func (j *podJudge) suspectUnreadyPod(v *Verdict, e *PodEvidence) {
	k := &e.Kernel
	hasFailedReadiness := e.IsUnready && !e.Starting && !e.Terminating && !e.IsOutOfService
	hasSessions := k.isUsable(j.controller.Now) && k.HasMostlySessions && k.Connections > 0
	if hasFailedReadiness && hasSessions && v.State == Alive && v.Reason != ReasonSlowAnswers && !v.LooksBroken() {
		v.State, v.Reason, v.Message = Suspect, ReasonUnreadyWithSessions, "It is unready, and still has sessions. "+v.Message
	}
}

// mayStillIgnoreClients finds a deadlocked pod that passes its probes. It seems to recover as soon as its clients have left.
func (j *podJudge) mayStillIgnoreClients(v *Verdict, last Verdict) bool {
	hasAnswered := !v.State.IsFailed() && j.pod.Requests.Ended > j.pod.Requests.Failed()
	return v.Reason == ReasonClientsUnanswered || last.MayStillIgnoreClients && v.Incarnation == last.Incarnation && !hasAnswered
}

// trackAbsence notes when a pod returns to its Services, whether Rollcall or Kubernetes has taken it out. For a controller
// that has just started, each pod that has ever been away returns now.
func (j *podJudge) trackAbsence(v *Verdict, e *PodEvidence, last Verdict) {
	if v.Incarnation != last.Incarnation {
		last = Verdict{HasBeenRouted: !e.Starting, IsAway: e.HasBeenAway}
	}
	isRouted := !e.IsOutOfService && !e.IsUnready
	v.HasBeenRouted, v.IsAway, v.ReturnedAt = last.HasBeenRouted || isRouted, last.HasBeenRouted && !isRouted, last.ReturnedAt
	if last.IsAway && isRouted {
		v.ReturnedAt = j.controller.Now
	}
}

func (e *PodEvidence) hasAnsweredAnObserver() bool {
	return slices.ContainsFunc(e.Observations, func(o Observation) bool { return o.PodHasAnswered })
}

// hasRecovered reports whether a failed pod has recovered (see trackRecovery). An observer that gets no answer through
// no fault of the pod counts as a vote for recovery. Otherwise a wrong probe or a firewall would keep the pod out of
// service for good.
func (j *podJudge) hasRecovered(v *Verdict, prevState State, last Verdict) bool {
	healthy := j.ok
	if j.failureCount() == 0 {
		healthy = slices.Concat(j.ok, j.cannotProbeVotes)
	}
	if prevState == Dead && v.RefusalsContradicted && j.failureCount() == j.rejectedCount {
		healthy = slices.Concat(j.ok, j.refused)
	}
	if prevState == Dead && !last.BlockedSince.IsZero() && j.service.ExcusesLostProbes(&j.pod) {
		healthy = slices.Concat(healthy, j.unreachable)
	}
	return j.trackRecovery(v, healthy, prevState, last)
}

// explainIgnoredRefusals says why refused connections aren't a failure, or returns "".
func (j *podJudge) explainIgnoredRefusals(v *Verdict) string {
	const doubt = "but it has not answered since it started"
	switch {
	case len(j.refused) == 0 || v.HasAnsweredProbe:
		return ""
	case v.RefusalsContradicted:
		return doubt // explainBlock names the cause
	}
	return doubt + ". Check that it listens on servers.port, or on servers.probe.port if that is set"
}
