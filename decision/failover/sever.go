package failover

import (
	"math"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/policy"
)

// severOrderRenewInterval is how often the controller renews the order to close connections in a Failover's status. An
// order that isn't renewed expires after v1alpha1.SeverOrderGood.
const severOrderRenewInterval = v1alpha1.SeverOrderGood / 3

// SeverInput holds the inputs for deciding whether the severer on a pod's node may close the pod's
// connections. With the zero value, no connections are closed.
type SeverInput struct {
	Policy v1alpha1.SeverPolicy
	// InstallationNamespace is the namespace of this installation.
	InstallationNamespace string
	// Port is the pod's port that clients connect to. Node and PodUID identify the pod.
	Port   intstr.IntOrString
	Node   string
	PodUID types.UID
	// OtherPorts are the other ports that Services route to.
	OtherPorts []int32
	// DivertMode is how the pod is taken out of service. An empty value means the Label mode.
	DivertMode v1alpha1.DivertMode
	// PodOutOfService is true if the Services have stopped routing new clients to the pod, or are about to
	// stop.
	PodOutOfService bool
	// SeverAfter is how long the pod may be stalled before its connections are closed. StalledSince is
	// when the pod stopped answering, or zero while it answers.
	SeverAfter   time.Duration
	StalledSince time.Time
	// MetricsShowStall is true if the pod's own metrics show that it finishes no work.
	MetricsShowStall bool
	// HasHungProcess is true if one process of the pod hangs while others work, and the severer reports that it can
	// close the connections that wait for this process.
	HasHungProcess bool
	// SeveringReason is the reason of the severer's condition, or empty.
	SeveringReason string
	// SevererMessage is the severer's explanation of why it closes no connections, or empty.
	SevererMessage string
	// NodeFailed is true if the pod's node has failed. No order to close connections is given then,
	// because the node's severer would act on the stale order if the node returned.
	NodeFailed bool
	// PodRestartEnabled is true if a pod that stays Overloaded is evicted after its Failover has ended.
	PodRestartEnabled bool
	// Handover says which pod receives the unread requests. A handover fails no request, so it doesn't wait for
	// SeverAfter.
	Handover v1alpha1.HandoverStatus
	// HandsOverToLastPod is true if the receiver may be the last ready pod of a Service.
	HandsOverToLastPod bool
	// Rule is the rule that says whether the pod gets clients. Some keep it in its Services: see isHeld.
	Rule plan.Rule
	// Allows is that of the same ruling.
	Allows plan.Means
	// IsInterchangeable and RoutedServices tell the severer which callers may move, although they have picked the pod.
	IsInterchangeable bool
	RoutedServices    []string
	// DrainsConnections is true if the severer may tell HTTP clients to send their next requests elsewhere. Like a
	// handover, this fails no request.
	DrainsConnections bool
	// AnswersWithErrors is true if the pod has failed for its errors, so it can answer each last request itself. If it
	// FailsNearlyAll, its clients have nothing to lose, and move even while too few pods work for a handover.
	AnswersWithErrors, FailsNearlyAll bool
	Sessions                          SessionInput
}

// SeveringReason returns the reason of a Failover's condition Severing, or "".
func SeveringReason(fo *v1alpha1.Failover) string {
	if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionSevering); c != nil {
		return c.Reason
	}
	return ""
}

// SparesAllRemaining reports whether a reason of the condition Severing says that the severer leaves all remaining
// connections open on purpose.
func SparesAllRemaining(severingReason string) bool {
	return severingReason == v1alpha1.ReasonRequestsRunning || severingReason == v1alpha1.ReasonCallersPickedPod
}

// SevererMessage returns the severer's explanation of why it closes no connections for a Failover, or "".
func SevererMessage(fo *v1alpha1.Failover) string {
	if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionSevering); c != nil && c.Status == metav1.ConditionFalse && c.Reason != v1alpha1.ReasonNoneLeft {
		return c.Message
	}
	return ""
}

func (s SeverInput) pod() policy.FailedPod {
	return policy.FailedPod{Limits: LimitsOf(s.SeverAfter, s.Policy), StalledSince: s.StalledSince, MetricsShowStall: s.MetricsShowStall}
}

// LimitsOf returns the limits of a pod with the given deadline.
func LimitsOf(deadline time.Duration, p v1alpha1.SeverPolicy) policy.Limits {
	if p.RunningRequestsAfter == nil {
		return policy.Limits{Deadline: deadline, Running: policy.DefaultRunningLimit}
	}
	return policy.Limits{Deadline: deadline, Running: p.RunningRequestsAfter.Duration, ResetsWrites: true}
}

// handoverOrder returns the order to hand unread requests over to the chosen receiver. The order is empty if there is
// no receiver, or if something blocks handovers.
func (s SeverInput) handoverOrder(rate int32) v1alpha1.HandoverOrder {
	if s.Handover.ReceiverUID == "" || s.Handover.Message != "" {
		return v1alpha1.HandoverOrder{}
	}
	return v1alpha1.HandoverOrder{ReceiverUID: s.Handover.ReceiverUID, RequestsPerSecond: rate, ToLastPod: s.HandsOverToLastPod}
}

// recordHandover updates status.handover. If h is empty, for example because the pod is gone, the status keeps its
// last value.
func (s *Step) recordHandover(h v1alpha1.HandoverStatus) {
	if h != (v1alpha1.HandoverStatus{}) {
		s.Status.Handover = h
	}
}

// changesHandover reports whether status.handover has changed. Such a change must be written at once. If the
// receiver has stalled, the severer keeps sending it requests until it sees the new status.
func changesHandover(old, updated v1alpha1.FailoverStatus) bool {
	return old.Handover != updated.Handover
}

// allowsOrder reports whether the conditions hold that every order for all connections of a pod needs. The Presence
// must allow it, the Failover's directive must be in etcd, and the pod's node must work.
func (in StepInput) allowsOrder(fo *v1alpha1.Failover) bool {
	return in.Sever.Policy.Severs() && in.Sever.Node != "" && in.Sever.PodUID != "" && !in.Sever.NodeFailed && DrainsPod(fo) && in.hasDirectiveOf(fo)
}

// allowsSevering reports whether connections may close. Their clients would reconnect to a pod that is still in service.
func (in StepInput) allowsSevering(fo *v1alpha1.Failover) bool {
	return in.allowsOrder(fo) && in.Sever.PodOutOfService
}

func (in StepInput) hasProvenFailure() bool { return in.PodStateProven && in.PodState.IsFailed() }

// moveRate returns how many clients move per second. It is zero while the Failover is held.
func (s Step) moveRate(fo *v1alpha1.Failover, in StepInput) float64 {
	if s.Progress.Pace.AdjustedAt.IsZero() && in.hasDirectiveOf(fo) {
		return in.Directive.ClientsPerSecond // a previous leader wrote the directive
	}
	return s.Progress.Pace.Rate
}

// newSeverOrder returns the order to close connections at the rate of the move, as far as the Presence allows.
func (in StepInput) newSeverOrder(rate float64) v1alpha1.SeverOrder {
	if limit := in.Sever.Policy.ClientsPerSecond; limit != nil {
		rate = min(rate, float64(*limit))
	}
	return v1alpha1.SeverOrder{ClientsPerSecond: int32(max(1, math.Round(rate))), FirstWave: int32(in.Directive.FirstWaveSize)}
}

func (s Step) withdrawSeverOrder() Step {
	s.Status.Sever = nil
	return s
}

func (s Step) postponeSeverOrder(wait time.Duration) Step {
	s.RequeueAfter = min(s.RequeueAfter, wait)
	return s.withdrawSeverOrder()
}

// setSeverOrder writes an order to close connections into the Failover's status, where the severer reads it.
// The caller sets the order's rate. setSeverOrder fills in the pod and the ports, and refreshes the renewal
// time when that is due.
func (s Step) setSeverOrder(in StepInput, order v1alpha1.SeverOrder) Step {
	order.Installation, order.Node, order.PodUID = in.Sever.InstallationNamespace, in.Sever.Node, in.Sever.PodUID
	order.Port, order.OtherPorts, order.Divert = in.Sever.Port, in.Sever.OtherPorts, in.Sever.DivertMode
	order.Interchangeable, order.RoutedServices = in.Sever.IsInterchangeable, in.Sever.RoutedServices
	if limit := int32(in.Check.DrainsPerSecond); limit > 0 {
		order.Drain.ConnectionsPerSecond = min(order.Drain.ConnectionsPerSecond, limit)
		order.Sessions.PerSecond = min(order.Sessions.PerSecond, limit)
	}
	order.RunningRequestsAfter = in.Sever.Policy.RunningRequestsAfter
	if last := s.Status.Sever; last != nil && in.Now.Sub(last.RenewedAt.Time) < severOrderRenewInterval && !last.RenewedAt.After(in.Now) {
		order.RenewedAt = last.RenewedAt
	} else {
		order.RenewedAt = cluster.APIMicroTime(in.Now)
	}
	s.Status.Sever = &order
	s.RequeueAfter = min(s.RequeueAfter, order.RenewedAt.Add(severOrderRenewInterval).Sub(in.Now))
	return s
}
