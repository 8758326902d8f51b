package failover

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/plan"
)

// holdMessages has the rules that keep a pod in its Services while its Failover runs.
var holdMessages = map[plan.Rule]string{
	plan.RuleBlockedByRequest: "A request may have blocked the pod, and its repeats would block the others. " +
		"So the pod stays in service until its deadline. Its other requests are handed over while a receiver works.",
	plan.RulePinnedCallers: "Callers pick the pod by its address, and it may have their sessions. So the pod stays in service until its deadline. " +
		"The cleartext HTTP/1.x requests of its other clients are handed over while a receiver works. " +
		"If the pods hold no sessions or shards, set servers.interchangeable.",
}

// isHeld reports whether the pod stays in its Services for now, so that it still gets new connections.
func (s SeverInput) isHeld() bool { return holdMessages[s.Rule] != "" }

// trackHold records when a held pod begins to leave its Services.
func (s *Step) trackHold(in StepInput) {
	if s.Progress.IsHeld && !in.Sever.isHeld() {
		s.Progress.HoldEndedAt = in.Now
	}
	s.Progress.IsHeld = in.Sever.isHeld()
}

// orderHandoverInService has the severer hand over the requests of a hung pod that is held.
func (s Step) orderHandoverInService(fo *v1alpha1.Failover, in StepInput, rate float64) Step {
	s.setState(fo, in, v1alpha1.ReasonMoving, holdMessages[in.Sever.Rule])
	if rate <= 0 || !in.allowsOrder(fo) || !in.Sever.Allows.Handover || !s.isSameInstance(in) {
		return s.withdrawSeverOrder()
	}
	rateOfHandovers := in.gentleRate(fo, in.newSeverOrder(rate).ClientsPerSecond)
	order := v1alpha1.SeverOrder{After: &metav1.Duration{Duration: in.Sever.SeverAfter}, Handover: in.Sever.handoverOrder(rateOfHandovers)}
	if order.Handover.ReceiverUID == "" {
		return s.withdrawSeverOrder()
	}
	order.Handover.InService = true
	return s.setSeverOrder(in, order)
}
