package failover

import (
	"cmp"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// proxyPropagationDelay is how long Rollcall waits for proxies to stop routing to a pod before it closes the pod's
// connections.
const proxyPropagationDelay = 250 * time.Millisecond

// Pod is a pod behind a Service. It never reads its directive, which only records that the pod is out of service. The
// severer moves its clients, and counts its connections.
type Pod struct {
	// Instance has the pod's UID as its incarnation.
	Instance
	Connections ConnectionCounts
	// NodeSweep is set if the pod's node has failed, and the severers of other nodes close its connections.
	NodeSweep NodeSweepStatus
}

func (p *Pod) instance() Instance { return p.Instance }

func (*Pod) restoreCounts(*v1alpha1.Failover, *Progress) {}

func (*Pod) followsDirective(*v1alpha1.Failover) bool { return false }

func (p *Pod) trackMove(s Step, fo *v1alpha1.Failover, in StepInput) Step {
	if fo.Trims() {
		return s.trackSurplusConnections(fo, in)
	}
	return podStep{s, p}.trackConnections(fo, in)
}

// countLastMoves follows the severer's report. The severer works until it learns of the end, and reports after that.
func (*Pod) countLastMoves(s *Step, fo *v1alpha1.Failover, in StepInput) {
	severed := int32(in.severedConnections())
	switch {
	case severed <= s.Status.Moved:
	case fo.Trims():
		s.countSurplusMoves(fo, in)
	case DrainsPod(fo):
		s.Status.Pending = max(0, s.Status.Pending-(severed-s.Status.Moved))
		s.Status.Moved, s.Status.MovedBy = severed, v1alpha1.MovedBy{Severed: severed}
		s.Status.FirstMovedAt = cmp.Or(s.Status.FirstMovedAt, in.SevererReport.FirstAt)
	}
}

// podStep is a step of a Failover that takes a pod out of service.
type podStep struct {
	Step
	pod *Pod
}

// orderSeveringOfPod has the severer move the clients of a pod by the means that its ruling allows. A user's drain
// always moves the sessions.
func (s Step) orderSeveringOfPod(fo *v1alpha1.Failover, in StepInput) Step {
	rate := s.moveRate(fo, in)
	if IsTrial(fo) && rate > 0 {
		s.setState(fo, in, v1alpha1.ReasonMoving, trialMessage)
	}
	s.trackHold(in)
	if in.Sever.isHeld() {
		return s.orderHandoverInService(fo, in, rate)
	}
	mayReset, mayDrain := in.Sever.Allows.Reset, in.Sever.Allows.Drain && in.Sever.DrainsConnections
	movesSessions := !isCreatedByController(fo) && in.Sever.Sessions.MayMove
	if rate <= 0 || !in.allowsSevering(fo) || !mayReset && !mayDrain && !movesSessions || !s.isSameInstance(in) {
		return s.withdrawSeverOrder()
	}
	if wait := timing.Latest(s.Progress.DirectiveWrittenAt, s.Progress.HoldEndedAt).Add(proxyPropagationDelay).Sub(in.Now); wait > 0 && !s.Progress.WasOutOfService {
		return s.postponeSeverOrder(wait)
	}
	order := in.newSeverOrder(rate)
	if mayReset {
		return s.limitSeverOrder(fo, in, order)
	}
	gentle := v1alpha1.SeverOrder{After: &metav1.Duration{Duration: in.Sever.SeverAfter}, Sessions: in.sessionOrder(fo, order.ClientsPerSecond)}
	if mayDrain {
		gentle.Drain = v1alpha1.DrainOrder{ConnectionsPerSecond: order.ClientsPerSecond, ToAnyPod: true}
	}
	return s.setSeverOrder(in, gentle)
}

// limitSeverOrder restricts the order to close the connections of a pod behind a Service, because closing a
// connection aborts its requests. The severer only watches until the pod has stalled for SeverAfter. Then it
// chooses the connections itself: see policy.Stall.FateOf.
func (s Step) limitSeverOrder(fo *v1alpha1.Failover, in StepInput, order v1alpha1.SeverOrder) Step {
	pod := in.Sever.pod()
	if !pod.LosesAllConns(in.Now) {
		order.After, order.StuckAfter = &metav1.Duration{Duration: in.Sever.SeverAfter}, &metav1.Duration{Duration: in.Sever.SeverAfter}
	}
	gentleRate := in.gentleRate(fo, order.ClientsPerSecond)
	if in.Sever.Allows.Handover {
		order.Handover = in.Sever.handoverOrder(gentleRate)
	}
	if in.Sever.Allows.Drain && in.Sever.DrainsConnections {
		order.Drain.ConnectionsPerSecond = gentleRate
		order.Drain.ToAnyPod = in.Sever.AnswersWithErrors && (in.Sever.FailsNearlyAll || order.Handover.ReceiverUID != "")
	}
	if in.Sever.HasHungProcess {
		order.GentlePerSecond = order.ClientsPerSecond
	}
	order.Sessions = in.sessionOrder(fo, order.ClientsPerSecond)
	s.recheckForSessions(in)
	message, wait := movingMessage, pod.TimeToRecover(in.Now)
	if wait > 0 {
		s.RequeueAfter = min(s.RequeueAfter, wait)
	}
	if !pod.MayLoseConns(in.Now) {
		order.ClientsPerSecond, order.FirstWave = 0, 0
	}
	if order.ClientsPerSecond == 0 || in.Sever.SeveringReason == v1alpha1.ReasonServerProgresses {
		message = fmt.Sprintf("The server is out of service. Rollcall closes its connections if it answers no client for %v.", in.Sever.SeverAfter)
		if after := order.Sessions.After; after != nil {
			message += fmt.Sprintf(" Sessions close if it hangs or lags for %v.", after.Duration)
		}
	}
	if in.Sever.SeveringReason == v1alpha1.ReasonCallersPickedPod {
		message = "The server is out of service. Its remaining callers have picked it by its address, so their connections stay open. " +
			"If the pods hold no sessions or shards, set servers.interchangeable."
	}
	s.setState(fo, in, v1alpha1.ReasonMoving, message)
	return s.setSeverOrder(in, order)
}

// gentleRate returns the rate of handovers and drains. All clients of a stalled pod may move within a second, because they
// only bring the requests that the Service would have served anyway. The severer limits how many of these run at once.
func (in StepInput) gentleRate(fo *v1alpha1.Failover, usual int32) int32 {
	if in.Sever.StalledSince.IsZero() || policy.IsPacedByUser(int32(in.ClientsPerSecond), in.Sever.Policy.ClientsPerSecond) {
		return usual
	}
	return max(usual, fo.Spec.Clients)
}

// keepsConnectionsOpen reports whether Rollcall leaves the pod's connections open on purpose. The Failover must
// not time out meanwhile. The exception is a pod that still answers, if restarts are enabled. Its Failover times
// out as usual, because the pod is only evicted after the Failover has ended.
func (s Step) keepsConnectionsOpen(in StepInput) bool {
	switch reason := in.Sever.SeveringReason; {
	case s.Status.Sever == nil, s.Status.Sever.Drain.ToAnyPod && !in.Sever.AnswersWithErrors:
		return false
	case reason == v1alpha1.ReasonServerProgresses, reason == v1alpha1.ReasonWaiting && in.Sever.StalledSince.IsZero():
		return !in.Sever.PodRestartEnabled
	default:
		return reason == v1alpha1.ReasonWaiting || SparesAllRemaining(reason) || in.Sever.pod().TimeToRecover(in.Now) > 0
	}
}
