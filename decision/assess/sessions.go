package assess

import (
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// sessionInput says whether a Failover may close the sessions of its pod. v is the verdict on that pod.
func (s *StepInputs) sessionInput(group *MemberGroup, fo *v1alpha1.Failover, v *verdict.Verdict) failover.SessionInput {
	settings := &group.Presence.Spec.Servers.Failover
	if !settings.MoveSessions || !group.HandsOver() || group.serviceWithAffinity() != "" {
		return failover.SessionInput{}
	}
	presence := types.NamespacedName{Namespace: fo.Namespace, Name: fo.Spec.Presence}
	hasResetClients := func(pod string) bool {
		return pod != fo.Namespace+"/"+fo.Spec.Server && group.Evidence[pod].Kernel.HasRecentResets
	}
	in := failover.SessionInput{
		HaveLeftUnreadyPod: slices.ContainsFunc(group.Members, hasResetClients),
		MayMove:            true, Deadline: settings.Sever.SessionDeadline(),
		IsFarSlower: v.Slowness.IsFarSlower(v.Load) || v.Load.IsOverloaded(), OnlyFailsRequests: v.Reason == verdict.ReasonRequestsFail,
		Fit:      group.PlanDecision.Fits[fo.Namespace+"/"+fo.Spec.Server],
		Siblings: s.judge.cfg.Failovers.Owned(s.result.Controller.Now).ByPresence[presence],
	}
	k := group.Evidence[fo.Namespace+"/"+fo.Spec.Server].Kernel
	if fo.Trims() {
		var targets []wire.AnswerTimes
		for _, t := range fo.Spec.Targets {
			targets = append(targets, group.Evidence[fo.Namespace+"/"+t.Server].Kernel.Requests.Times)
		}
		in.NeedsSample = !in.IsFarSlower && policy.NeedsSample(k.Requests.Times, targets)
		in.Sample = policy.JudgeSample(k.Requests.Times, targets)
	}
	if readsNothing(k) && k.WaitingConnections > 0 && k.FirstSeenAt.Before(v.StalledSince) {
		in.UnreadSince = policy.Kernel{Since: k.FirstSeenAt, IsEarly: k.Waits.IgnoresMany}.StalledSince()
	}
	return in
}
