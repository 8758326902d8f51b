package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file applies package policy to an application's servers. Without a severer that measures how long the
// clients wait, the probes decide alone.

// kernelReportDelay is how long a server has done nothing by the time that its severer reports so.
const kernelReportDelay = 2 * time.Second

// MeasuresWaits reports whether a severer measures how long the server's clients wait.
func (k KernelObservation) MeasuresWaits() bool { return k.ObserverOnline && k.Waits.IsMeasured }

func (k KernelObservation) showsBacklog() bool {
	return k.MeasuresWaits() && k.Result == string(wire.ProbeWorkersBusy)
}

// podOf describes a server for package policy. last is its previous verdict.
func podOf(e *ServerEvidence, last Verdict) policy.Pod {
	p := policy.Pod{IsPeer: !e.Starting && !e.Terminating && !e.IsUnready && !last.State.IsFailed(), IsReachable: last.State == Alive && last.BlockedSince.IsZero()}
	if e.Kernel.MeasuresWaits() {
		p.Waiting, p.ClientWaits = e.Kernel.WaitingConnections, e.Kernel.Waits
	}
	return p
}

// excusesLateProbes reports whether late probes just wait for their turn among clients that the server answers.
func (j *serverJudge) excusesLateProbes(e *ServerEvidence, last Verdict) bool {
	if !e.Kernel.MeasuresWaits() {
		return e.Kernel.showsResult(j.controller.Now, wire.ProbeWorkersBusy)
	}
	return e.Kernel.showsBacklog() && !last.State.IsFailed() && !j.service.IsSlow(podOf(e, last))
}

// tryProveByPeers proves the failures that only a comparison with the server's peers shows.
func (j *serverJudge) tryProveByPeers(v *Verdict, e *ServerEvidence, last Verdict) bool {
	switch {
	case !e.Kernel.MeasuresWaits():
		return false
	case j.isSilent(e, last):
		v.State, v.Reason, v.EvidenceSources = Overloaded, ReasonClientsUnanswered, []string{sourceKernel}
		v.Message = "Its kernel says that clients wait, and that it answers none of them. Its peers answer theirs"
	case j.isCutOff(v, e, last):
		v.State, v.Reason, v.EvidenceSources = Dead, ReasonUnreachable, voterNames(j.unreachable)
		v.Message = j.describeFailures(j.policy.MaxAnswerTime) + "; its node is alive, and they reach its peers. Check the network of this pod"
	default:
		return false
	}
	v.FailureProven = true
	return true
}

// isSilent reports whether the server has failed because it answers no client.
func (j *serverJudge) isSilent(e *ServerEvidence, last Verdict) bool {
	now, k, wasSilent := j.controller.Now, e.Kernel, last.Reason == ReasonClientsUnanswered
	switch {
	case e.HasProgressProbe, k.Stuck.Process != "", len(j.hung)+len(j.refused) >= j.quorum(), e.IsKernelOnly && k.showsHang(now):
		return false // each of these says more than a silence
	case !wasSilent && !k.isUsable(now):
		return false // the server may have been paused together with its severer
	}
	return j.service.IsSilent(podOf(e, last), wasSilent)
}

// isCutOff reports whether observers once reached a running server, and now only reach its peers.
func (j *serverJudge) isCutOff(v *Verdict, e *ServerEvidence, last Verdict) bool {
	if last.BlockedSince.IsZero() || !v.HasAnsweredProbe || e.NodeFailed || !j.coversRemoteObservers(e, len(j.unreachable)) || !j.service.ArePeersReachable(podOf(e, last)) {
		return false
	}
	// Rare probes need a whole round to show that the peers are still reachable.
	return j.hasCome(last.BlockedSince.Add(j.service.Patience.CloseAfter(false) + e.ProbeInterval*time.Duration(len(e.AssignedObservers))))
}

// applyPatience keeps a server Suspect that has just failed its probes, if its Service usually recovers from that.
func (j *serverJudge) applyPatience(v *Verdict, e *ServerEvidence) {
	if !e.Kernel.MeasuresWaits() || v.Reason != ReasonNotAnswering && v.Reason != ReasonNotReading && v.Reason != ReasonAnswersLate {
		return
	}
	since := j.stalledSince(time.Time{})
	if e.Kernel.showsBacklog() {
		since = time.Time{}
	} else if !since.IsZero() { // a probe can wait in a queue that moves
		since = timing.Latest(since, e.Kernel.FirstSeenAt.Add(-kernelReportDelay))
	}
	if j.policy.HandsOver && e.Kernel.CannotHandOver == "" && !since.IsZero() {
		return // its requests are served sooner elsewhere, and resets still wait for the patience
	}
	if !j.hasCome(j.service.Patience.DivertAt(since)) {
		v.State, v.Reason, v.FailureProven = Suspect, ReasonUsualStall, false
		v.Message += ". Pods of this Presence have recovered from that by themselves, so Rollcall waits"
	}
}

// hasCome reports whether a time has come. Otherwise it asks for another judgement then.
func (j *serverJudge) hasCome(at time.Time) bool {
	if j.controller.Now.Before(at) {
		j.recheckAt = timing.Earliest(j.recheckAt, at)
		return false
	}
	return true
}
