package failover

import (
	"cmp"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
)

// StuckConnections is what the controller knows about the connections that wait for one hung process of a
// pod.
type StuckConnections struct {
	// Count is the number of these connections, according to the severer on the pod's node. It is negative if
	// the severer doesn't report.
	Count int
	// BlockedReason says why the connections must not be closed now. It is empty if they may be closed.
	BlockedReason string
}

// trackStuckConnections reconciles a Failover with the reason Stuck, which closes only the connections of one hung
// process. The pod stays in service. So the Failover writes no directive, and needs no other pod with free
// capacity.
func (s Step) trackStuckConnections(fo *v1alpha1.Failover, in StepInput) Step {
	if reason, message := s.whyStuckFailoverMustEnd(fo, in); reason != "" {
		return s.finish(fo, in, reason, message)
	}
	closed, left := in.severedConnections(), in.Stuck.Count
	hasReport := in.SevererReport != nil && in.SevererReport.Port != 0
	if hasReport {
		left = max(left, int(in.SevererReport.Remaining))
	}
	c := &s.Progress.Connections
	// Restart the timeout if the severer has closed more connections. Also restart it while Rollcall waits on
	// purpose: closing is blocked, or the severer spares the remaining connections.
	if !c.Initialized || closed > int(s.Status.Moved) || in.Stuck.BlockedReason != "" || in.Stuck.Count >= 0 && left > 0 && SparesAllRemaining(in.Sever.SeveringReason) {
		c.Initialized, c.LastProgressAt = true, in.Now
	}
	isCounted := in.Stuck.Count >= 0
	left = max(left, 0)
	if left > 0 || !isCounted || closed > int(s.Status.Moved) || c.NoConnectionsSince.IsZero() {
		c.NoConnectionsSince = in.Now
	}
	if closed > 0 && s.Status.FirstMovedAt == nil {
		s.Status.FirstMovedAt = new(cluster.APIMicroTime(in.Now))
	}
	s.Status.Moved, s.Status.MovedBy.Severed, s.Status.Pending = int32(closed), int32(closed), int32(left)

	isSettled := in.Now.Sub(c.NoConnectionsSince) >= minTimeWithoutConnections
	isOverdue := in.Now.Sub(c.LastProgressAt) >= in.Sever.SeverAfter+MinMoveTimeout
	switch {
	case isSettled && closed > 0:
		return s.finish(fo, in, v1alpha1.ReasonMoved, fmt.Sprintf("The severer closed %s of a hung process, and no other waits for it.%s The pod stays in service.",
			countConnections(closed), s.describeLosslessMoves(in)))
	case isSettled:
		return s.finish(fo, in, v1alpha1.ReasonRecovered, "No connection waits for the process any more, so the severer closed none.")
	case isOverdue && !isCounted:
		return s.finish(fo, in, v1alpha1.ReasonNotCounted, "The severer on the server's node has stopped reporting, so clients may still wait.")
	case isOverdue && !hasReport:
		return s.finish(fo, in, v1alpha1.ReasonNotCounted, "No connections were closed. "+cmp.Or(in.Sever.SevererMessage, "The severer on the server's node hasn't reported."))
	case isOverdue:
		return s.finish(fo, in, v1alpha1.ReasonTimedOut, fmt.Sprintf("Connections left: %d. %s", left, cmp.Or(in.Sever.SevererMessage, "The process still hangs.")))
	case in.Stuck.BlockedReason != "":
		s.Status.Sever = nil
		return s.waitToStart(fo, in, v1alpha1.ReasonPending, in.Stuck.BlockedReason)
	}
	s.setState(fo, in, v1alpha1.ReasonMoving, fmt.Sprintf("One process of the pod hangs. Rollcall closes only its connections, after they have waited for at least %v.", in.Sever.SeverAfter))
	s.RequeueAfter = failoverRecheckInterval
	order := v1alpha1.SeverOrder{ClientsPerSecond: int32(max(1, in.ClientsPerSecond)), StuckAfter: &metav1.Duration{Duration: in.Sever.SeverAfter}}
	if limit := in.Sever.Policy.ClientsPerSecond; limit != nil {
		order.ClientsPerSecond = min(order.ClientsPerSecond, *limit)
	}
	order.Handover = in.Sever.handoverOrder(order.ClientsPerSecond)
	return s.setSeverOrder(in, order)
}

// whyStuckFailoverMustEnd returns the reason and the message with which a Failover with the reason Stuck must
// end. Both are empty if it may go on.
func (s Step) whyStuckFailoverMustEnd(fo *v1alpha1.Failover, in StepInput) (reason, message string) {
	switch {
	case in.CancelReason != "":
		return v1alpha1.ReasonCancelled, in.CancelReason
	case onlyAdvises(fo, in):
		return v1alpha1.ReasonAdvised, advisedMessageOf(fo, in)
	case in.FailoverMode != v1alpha1.ModeAutomatic || !in.Sever.Policy.Severs():
		return v1alpha1.ReasonCancelled, "The Presence doesn't allow Rollcall to close connections."
	case in.Sever.PodUID == "" || !s.isSameInstance(in):
		return v1alpha1.ReasonCancelled, "The pod is gone, or is being deleted."
	case in.PodState.IsFailed():
		return v1alpha1.ReasonCancelled, "The server has become " + string(in.PodState) + ". If its clients can move, another Failover moves them all."
	}
	return "", ""
}
