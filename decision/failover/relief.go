package failover

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// maxDrainGap ends the move of a slow pod's surplus if no connection has been drained for that long. The others may
// never be drainable, and the controller can't try anything else while the move lasts.
const maxDrainGap = 10 * time.Second

const trialMessage = "The server is out of service on trial. It keeps the connections that can't be drained."

// IsTrial reports whether a Failover takes a slow pod out of service on trial. It resets only sessions.
func IsTrial(fo *v1alpha1.Failover) bool { return fo.Spec.Reason == v1alpha1.FailoverSlow }

// IsRelief reports whether a Failover moves clients only because their pod is slow or busy.
func IsRelief(fo *v1alpha1.Failover) bool {
	return IsTrial(fo) || fo.Spec.Reason == v1alpha1.FailoverSurplus
}

// endTrialOfHungPod doesn't cancel the Failover, because its pod must stay out of service.
func (s Step) endTrialOfHungPod(fo *v1alpha1.Failover, in StepInput) Step {
	reason := v1alpha1.ReasonMoved
	if s.Status.Pending > 0 {
		reason = v1alpha1.ReasonTimedOut
	}
	return s.finish(fo, in, reason, "The server has stopped answering. If its remaining clients can move, another Failover moves them.")
}

// isSurplusDrained reports whether the move of a slow pod's surplus can end. The severer would then close the
// connections that it holds for their next request, so these get more time.
func (s Step) isSurplusDrained(in StepInput) bool {
	gap := maxDrainGap
	if in.Sever.SeveringReason == v1alpha1.ReasonRequestsRunning {
		gap = MinMoveTimeout
	}
	return in.Now.Sub(s.Progress.LastDisconnectAt) >= gap
}

// endSurplusMove ends the move of a slow pod's surplus.
func (s Step) endSurplusMove(fo *v1alpha1.Failover, in StepInput, drained, left int) Step {
	switch holdReason := s.Progress.Pace.HoldReason; {
	case closedSessions(in.SevererReport) > 0:
		return s.finish(fo, in, v1alpha1.ReasonMoved, fmt.Sprintf("The server has %s left.%s", countConnections(left), s.describeLosslessMoves(in)))
	case drained > 0:
		return s.finish(fo, in, v1alpha1.ReasonMoved, fmt.Sprintf("The severer drained %s, and the server has %d left.", countConnections(drained), left))
	case in.SurplusConnections.ClosedConnections > 0 && left <= int(*fo.Spec.Keep):
		return s.finish(fo, in, v1alpha1.ReasonMoved, fmt.Sprintf("The server has %s, which is no more than its share.", countConnections(left)))
	case holdReason != "":
		return s.finish(fo, in, v1alpha1.ReasonCancelled, "Paused: "+holdReason+".")
	}
	return s.finish(fo, in, v1alpha1.ReasonCancelled, "The severer has drained no connection. "+in.whyNoneMove())
}
