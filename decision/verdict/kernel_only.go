package verdict

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// vote returns the only vote on a pod that gets no probes.
func (k KernelObservation) vote() vote {
	return vote{Name: sourceKernel, firstSeenAt: k.FirstSeenAt}
}

// setNotReading sets the state of a pod while the kernel shows a hang that no probe can confirm.
func (j *podJudge) setNotReading(v *Verdict, e *PodEvidence, prevState State) {
	j.hung = append(j.hung, e.Kernel.vote())
	v.EvidenceSources, v.Message = []string{sourceKernel}, "Its kernel says that "+e.Kernel.Detail
	if e.Kernel.showsResourcePressure(j.controller.Now) {
		v.Message += "; " + j.describeSource(sourcePressure, e)
	}
	switch {
	case v.FailureProven:
		v.State, v.Reason = Overloaded, ReasonNotReading
	case prevState.IsFailed():
		v.State, v.Reason = prevState, ReasonNotRecovered
	default:
		v.State, v.Reason = Suspect, ReasonInsufficientEvidence
	}
}

// judgeByKernel sets the state of a pod without probes while the kernel shows no hang.
func (j *podJudge) judgeByKernel(v *Verdict, e *PodEvidence, prevState State, last Verdict) {
	now, k := j.controller.Now, e.Kernel
	switch {
	case k.showsServing(now):
		j.ok = append(j.ok, k.vote())
		if prevState.IsFailed() && !j.hasRecovered(v, prevState, last) {
			v.Message = fmt.Sprintf("Its kernel no longer shows a hang. It has recovered once that has lasted for %v", j.policy.RecoveryPeriod)
			return
		}
		v.State, v.Reason, v.Message = Alive, ReasonReading, "Its kernel shows no hang"
	case last.State == Alive && k.ObserverOnline && k.Result == string(wire.ProbeOK):
		// The report isn't usable, because the severer has just started or was held up. That often happens for a moment
		// on a busy node, and says nothing against the pod.
		v.State, v.Reason, v.Message = Alive, ReasonReading, last.Message
	case prevState.IsFailed():
		v.State, v.Reason = prevState, ReasonNoUsableReports
		v.Message = fmt.Sprintf("It was %s when last seen, and Rollcall takes no new action. %s", prevState, k.describeMissingEvidence(now))
	default:
		v.State, v.Reason, v.Message = Unknown, ReasonNoUsableReports, k.describeMissingEvidence(now)
	}
}

// describeMissingEvidence says why the kernel shows neither a hang nor a working pod.
func (k KernelObservation) describeMissingEvidence(now time.Time) string {
	switch {
	case !k.ObserverOnline || k.Result == "":
		return "It gets no probes, and no severer reports on it. Run the severer on its node (Helm value agent.sever.enabled=true), or set servers.probe"
	case !k.isUsable(now):
		return "It gets no probes, and the severer on its node has just started or was held up"
	case k.Result == string(wire.ProbePortClosed):
		return "Nothing listens on servers.port, as far as the node's kernel sees. That isn't a hang"
	}
	return "It gets no probes, and the severer can't read its connections: " + k.Detail
}
