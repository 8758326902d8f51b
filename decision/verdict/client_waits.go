package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file describes a pod to package policy, and turns the answers into verdicts.

// MeasuresWaits reports whether a severer measures how long the pod's clients wait.
func (k KernelObservation) MeasuresWaits() bool { return k.ObserverOnline && k.Waits.IsMeasured }

// ShowsBacklog reports whether the pod answers clients, while others wait for their turn.
func (k KernelObservation) ShowsBacklog() bool {
	return k.MeasuresWaits() && k.Result == string(wire.ProbeWorkersBusy)
}

// podOf describes a pod for package policy. last is its previous verdict.
func podOf(e *PodEvidence, last Verdict) policy.Pod {
	p := policy.Pod{
		IsPeer:      !e.Starting && !e.Terminating && !e.IsUnready && !last.State.IsFailed() && !last.BadRevision.WouldHaveFailed,
		IsReachable: last.State == Alive && last.BlockedSince.IsZero(),
	}
	p.ShortStallEndedAt, p.IsInService, p.IsTerminating = last.ShortStallEndedAt, !e.IsOutOfService, e.Terminating
	if e.Kernel.MeasuresWaits() {
		p.Waiting, p.ClientWaits, p.Requests = e.Kernel.WaitingConnections, e.Kernel.Waits, e.Kernel.Requests
		p.CPUPercent, p.AreClientsMovable = e.Kernel.CPULoadPercent, e.Kernel.AreClientsMovable
		p.AreRequestsCounted, p.Connections = e.Kernel.CannotCountRequests == "", max(0, e.Kernel.Connections)
	}
	return p
}

// setPodEvidence fills in j.pod, the evidence that package policy judges. setProbeEvidence adds j.pod.Probes later,
// once the votes are counted.
func (j *podJudge) setPodEvidence(e *PodEvidence, last Verdict) {
	now, k := j.controller.Now, &e.Kernel
	j.pod = policy.Evidence{
		Pod: podOf(e, last), HasFailed: last.State.IsFailed(), WasSilent: last.Reason == ReasonClientsUnanswered,
		HandsOver: j.policy.HandsOver && k.CannotHandOver == "",
		Kernel: policy.Kernel{
			IsCurrent: k.isUsable(now), ShowsHang: k.showsHang(now), Since: k.FirstSeenAt, IsEarly: k.Waits.IgnoresMany,
			ShowsBacklog: k.Result == string(wire.ProbeWorkersBusy), ShowsHungProcess: k.Stuck.Process != "",
		},
	}
}

// setProbeEvidence sets j.pod.Probes from the votes.
func (j *podJudge) setProbeEvidence(v *Verdict, e *PodEvidence, last Verdict) {
	j.pod.Probes = policy.Probes{
		AreOff: e.IsKernelOnly, IncludeProgress: e.HasProgressProbe, AreUnanswered: len(j.hung)+len(j.refused) >= j.quorum(),
		Round: e.ProbeInterval * time.Duration(len(e.AssignedObservers)),
	}
	if len(j.unreachable) > 0 && v.HasAnsweredProbe && !e.NodeFailed && j.isQuorumOrAllRemote(e, len(j.unreachable)) {
		j.pod.Probes.LostSince = last.BlockedAloneSince
	}
}

// tryJudgeByPolicy sets v if package policy proves a failure, or suspects a pod that no probe reaches.
// Otherwise it returns false.
func (j *podJudge) tryJudgeByPolicy(v *Verdict, e *PodEvidence, prevState State) bool {
	failure, provenAt := j.service.Judge(&j.pod)
	v.FailureProven = failure != policy.NoFailure && j.isDueElseRecheck(provenAt)
	switch {
	case failure == policy.NotReading:
		j.setNotReading(v, e, prevState)
	case !v.FailureProven:
		return false
	case failure == policy.Silent:
		v.State, v.Reason, v.EvidenceSources = Overloaded, ReasonClientsUnanswered, []string{sourceKernel}
		v.Message = "Its kernel says that clients wait, and that it answers none of them. Its peers answer theirs"
		if c := j.service.CompareRequests(j.pod.Pod, false); c.Own.Failed() > 0 {
			v.Message += ". " + describeRequests(c)
		}
	case failure == policy.CutOff:
		v.State, v.Reason, v.EvidenceSources = Dead, ReasonUnreachable, voterNames(j.unreachable)
		v.Message = j.describeFailures(j.policy) + "; its node is alive, and they reach its peers. Check the network of this pod"
	}
	return true
}

// delayFailureAfterShortStall changes a newly failed pod back to Suspect until the time that policy.Service.DivertAt
// returns. There is such a delay if a pod of the Presence has recently failed and soon recovered by itself. The new
// failure may be just as short.
func (j *podJudge) delayFailureAfterShortStall(v *Verdict) {
	isLate := v.Reason == ReasonNotAnswering || v.Reason == ReasonNotReading || v.Reason == ReasonAnswersLate
	if isLate && !j.isDueElseRecheck(j.service.DivertAt(&j.pod, j.stalledSince(time.Time{}))) {
		v.State, v.Reason, v.FailureProven = Suspect, ReasonUsualStall, false
		v.Message += ". A pod of this Presence has just recovered from that by itself, so Rollcall waits"
	}
}

// shortStallEndedAt returns the new Verdict.ShortStallEndedAt. It changes if an Overloaded pod answers again soon,
// without a restart.
func shortStallEndedAt(v *Verdict, last Verdict) time.Time {
	answersAgain := v.State == Overloaded && v.Reason == ReasonRecovering && v.Incarnation == last.Incarnation
	if answersAgain && policy.WasShortStall(v.RecoveringSince.Sub(last.FailedAt)) {
		return v.RecoveringSince
	}
	return last.ShortStallEndedAt
}

// MayWorkOffQueue reports whether a pod that answers no client may only be busy with the requests of clients that have
// given up. It would then answer again by itself.
func (v *Verdict) MayWorkOffQueue() bool { return v.WasOverrun && v.Reason == ReasonClientsUnanswered }
