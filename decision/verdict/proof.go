package verdict

import "github.com/rollcall-dev/rollcall/internal/wire"

// Each function tryProve… sets v to Overloaded or Dead if its evidence is enough. Otherwise it returns false.

// tryProveRefusal finds a process that is gone. If all refused observers are in one failure domain, another kind of
// evidence must confirm it.
func (j *voteJudge) tryProveRefusal(v *Verdict, e *PodEvidence) bool {
	var source string
	switch {
	case len(j.refused) < j.quorum():
		return false
	case spansFailureDomains(j.multiZone, j.refused):
	case j.sourceConfirmingAbsence(e) != "":
		source = j.sourceConfirmingAbsence(e)
	case isSignificantClientLoss(e.DisconnectedClients, e):
		source = sourceBrokenConnections
	case j.localAgentIsOnlyObserver && e.Kernel.ShowsPortClosed(j.controller.Now):
		source = sourceKernel
	default:
		return false
	}
	v.State, v.Reason = Dead, ReasonRefused
	j.setProof(v, e, source, j.refused)
	return true
}

// tryProveOverload finds a process that answers late, with errors, or not at all.
func (j *voteJudge) tryProveOverload(v *Verdict, e *PodEvidence) bool {
	if !v.HasAnsweredProbe {
		return false
	}
	// A full accept queue drops new connections, so observers that can't connect count too.
	if j.doesKernelConfirmHang(e) && e.Kernel.Result == string(wire.ProbeAcceptQueueFull) && len(j.unreachable) > 0 {
		v.State, v.Reason = Overloaded, ReasonNotAnswering
		j.setProof(v, e, sourceKernel, j.hung, j.slow, j.unreachable)
		return true
	}
	if j.slowOrHungCount() == 0 {
		return false
	}
	var source string
	if j.slowOrHungCount() < j.quorum() || !spansFailureDomains(j.multiZone, j.hung, j.slow) {
		source = j.sourceConfirmingOverload(e)
		if source == "" {
			return false
		}
	}
	v.State, v.Reason = Overloaded, j.overloadReason(e)
	j.setProof(v, e, source, j.hung, j.slow)
	return true
}

func (j *voteJudge) overloadReason(e *PodEvidence) string {
	switch {
	case j.reportsNoProgress():
		return ReasonStalled
	case len(j.hung) > 0 && !e.Kernel.ShowsBacklog():
		return ReasonNotAnswering
	case j.answersWithErrors():
		return ReasonAnswersErrors
	}
	return ReasonAnswersLate
}

// tryProveUnreachable finds a pod that no observer gets an answer from. The network may be the cause, so the
// pod's lease or its node must be gone too.
func (j *voteJudge) tryProveUnreachable(v *Verdict, e *PodEvidence) bool {
	source := j.sourceConfirmingAbsence(e)
	if !j.isUnreachable() || source == "" {
		return false
	}
	v.State, v.Reason = Dead, ReasonUnreachable
	j.setProof(v, e, source, j.unreachable, j.refused)
	return true
}

// setProof names the votes and the second source that prove v's state. secondSource may be empty.
func (j *voteJudge) setProof(v *Verdict, e *PodEvidence, secondSource string, votes ...[]vote) {
	v.FailureProven, v.EvidenceSources = true, voterNames(votes...)
	v.Message = j.describeFailures(j.policy)
	if secondSource != "" {
		v.EvidenceSources = append(v.EvidenceSources, secondSource)
		v.Message += "; " + j.describeSource(secondSource, e)
	}
	if v.State == Overloaded && secondSource != sourcePressure && e.Kernel.showsResourcePressure(j.controller.Now) {
		v.Message += "; " + j.describeSource(sourcePressure, e) // the resource pressure may be the cause
	}
}
