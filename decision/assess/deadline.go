package assess

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// SeverAfter returns how long a pod may answer no client before its connections are closed.
func (g *MemberGroup) SeverAfter() time.Duration {
	switch spec := g.Presence.Spec.Servers; {
	case spec.Failover.Sever.After != nil:
		return spec.Failover.Sever.After.Duration
	case spec.Probe.Heartbeats(): // no delay is needed, because closing a heartbeat connection aborts no requests
		return 0
	}
	return policy.DefaultDeadline
}

// keepsSessionsUntil returns until when a failed pod stays in its Services, because of session affinity or pinned callers.
// Once the pod leaves, these clients are bound to other pods, which lack their sessions. It returns zero if there is
// nothing to wait for. outage is that of the pod's node, or the zero value.
func (g *MemberGroup) keepsSessionsUntil(s *plan.PodState, outage verdict.Outage) time.Time {
	v := &s.Verdict
	if !s.HasAffinity && !s.PinnedCallers.Exist || !v.State.IsFailed() || hasProcessEnded(v) {
		return time.Time{}
	}
	pod := policy.FailedPod{Deadline: g.SeverAfter(), FailedAt: v.FailedAt, StalledSince: v.StalledSince}
	return timing.Earliest(pod.LosesSessionsAt(), outage.LosesSessionsAt(pod.Deadline))
}

// isOverloadedPastDeadline reports whether a pod is Overloaded, and has stalled or failed for SeverAfter.
func (g *MemberGroup) isOverloadedPastDeadline(name string) bool {
	v, now := g.Judgement.Verdicts[name], g.ControllerState.Now
	pod := policy.FailedPod{Deadline: g.SeverAfter(), StalledSince: v.StalledSince}
	return v.State == verdict.Overloaded && (pod.MayLoseConns(now) || now.Sub(v.FailedAt) >= pod.Deadline)
}

func hasProcessEnded(v *verdict.Verdict) bool {
	return v.State == verdict.Dead && v.Reason == verdict.ReasonRefused
}
