package failover

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
)

// SessionInput says whether a Failover may close the sessions of its pod. With the zero value, it may not.
type SessionInput struct {
	// MayMove is true with failover.moveSessions, unless a Service has session affinity.
	MayMove bool
	// Deadline is how long sessions bear a hang or a lag.
	Deadline time.Duration
	// UnreadSince is since when the pod has left the input of waiting clients unread, or zero.
	UnreadSince time.Time
	// IsFarSlower is true if the pod is overloaded, or if policy.WaitComparison says so.
	IsFarSlower bool
	// NeedsSample is true if a few sessions must move first, to show whether idle peers are quicker.
	NeedsSample bool
	// Sample compares the Failover's targets with its pod.
	Sample policy.SampleResult
	// OnlyFailsRequests is true if the pod has failed for its requests, which says nothing about its waits.
	OnlyFailsRequests bool
	// Fit says whether the peers can take the pod's clients.
	Fit policy.Fit
	// Siblings are the Failovers of the Presence.
	Siblings []*v1alpha1.Failover
	// HaveLeftUnreadyPod is true if a severer has reset the clients of a peer by itself, within policy.SessionMoveMemory.
	HaveLeftUnreadyPod bool
}

// sessionOrder returns the order to close sessions at a rate. It is empty if they must stay.
func (in StepInput) sessionOrder(fo *v1alpha1.Failover, perSecond int32) v1alpha1.SessionOrder {
	sessions, order := in.Sever.Sessions, v1alpha1.SessionOrder{PerSecond: perSecond}
	// A slow pod gets quicker as its sessions leave, which must not end the move halfway. A round is one move.
	hasClosed := closedSessions(in.SevererReport) > 0
	hasBegun := hasClosed
	if fo.Trims() {
		hasBegun = in.SurplusConnections.MovesSessions
	}
	isWorthwhile := hasBegun || sessions.IsFarSlower || hasClosed && sessions.Sample == policy.SampleIsFarQuicker
	if size := in.sampleSize(fo); size > 0 {
		order.SampleSize, isWorthwhile = size, true
	}
	pod := in.podForSessions()
	if sessions.Fit != policy.Fits && fo.Spec.Reason != v1alpha1.FailoverDrain {
		order.PerSecond = min(perSecond, int32(policy.CautiousRate(int(fo.Spec.Clients))))
	}
	switch {
	case !sessions.MayMove, perSecond == 0 && !hasClosed:
		return v1alpha1.SessionOrder{}
	case perSecond == 0: // a pause must not end the wait for a sample
		return v1alpha1.SessionOrder{SampleSize: order.SampleSize}
	case fo.Spec.Reason == v1alpha1.FailoverDrain:
		order.HasStalled = pod.MayLoseConns(in.Now)
		return order
	case !hasBegun && sessions.Fit == policy.DoesNotFit:
		return v1alpha1.SessionOrder{}
	case !hasBegun && !policy.MayMoveSessions(in.Now, sessionMoveOf(fo), sessions.recentMoves(in.Now)):
		return v1alpha1.SessionOrder{}
	case (IsRelief(fo) || sessions.OnlyFailsRequests) && !isWorthwhile:
		return v1alpha1.SessionOrder{}
	case IsRelief(fo):
		order.After = &metav1.Duration{Duration: policy.LagTimeOfSlowPod(sessions.Deadline)}
		return order
	}
	order.After, order.HasStalled = &metav1.Duration{Duration: sessions.Deadline}, pod.MayLoseConns(in.Now)
	return order
}

// sampleSize returns how many sessions a Failover closes in all as a sample. It returns zero if the Failover takes no
// sample, and once the sample has been judged.
func (in StepInput) sampleSize(fo *v1alpha1.Failover) int32 {
	sessions, round, report := in.Sever.Sessions, in.SurplusConnections, in.SevererReport
	size, ordered := policy.SessionSampleSize(fo.Spec.Clients), orderedSessions(fo).SampleSize
	if !fo.Trims() || round.MovesSessions {
		return 0
	}
	if closedSessions(report) == 0 || report.LastAt == nil {
		if ordered > 0 || sessions.NeedsSample || round.AwaitsSample {
			return size
		}
		return 0
	}
	switch age := in.Now.Sub(report.LastAt.Time); {
	case age < policy.SessionSampleTime:
		return ordered
	case ordered > 0 && sessions.Sample == policy.SampleIsMissing && report.Sessions <= size && age < policy.MaxSamples*policy.SessionSampleTime:
		return policy.MaxSamples * size
	}
	return 0
}

// recheckForSessions has the Failover looked at again when its pod has stalled until the deadline of its sessions.
func (s *Step) recheckForSessions(in StepInput) {
	if wait := in.podForSessions().TimeToRecover(in.Now); in.Sever.Sessions.MayMove && wait > 0 {
		s.RequeueAfter = min(s.RequeueAfter, wait)
	}
}

// podForSessions dates a stall by the kernel if that saw it first. Agents that probe rarely begin only after its report.
func (in StepInput) podForSessions() policy.FailedPod {
	pod := policy.FailedPod{Deadline: in.Sever.Sessions.Deadline, StalledSince: in.Sever.StalledSince}
	if since := in.Sever.Sessions.UnreadSince; !since.IsZero() && since.Before(pod.StalledSince) {
		pod.StalledSince = since
	}
	return pod
}

// orderedSessions returns the order in a Failover's status, which may be empty.
func orderedSessions(fo *v1alpha1.Failover) v1alpha1.SessionOrder {
	if fo.Status.Sever == nil {
		return v1alpha1.SessionOrder{}
	}
	return fo.Status.Sever.Sessions
}

func closedSessions(report *v1alpha1.Severed) int32 {
	if report == nil {
		return 0
	}
	return report.Sessions
}

// sessionMoveOf leaves LastClosedAt zero if the Failover has closed no session.
func sessionMoveOf(fo *v1alpha1.Failover) policy.SessionMove {
	m := policy.SessionMove{Reason: string(fo.Spec.Reason), BeganAt: fo.CreationTimestamp.Time}
	if closedSessions(fo.Status.Severed) > 0 && fo.Status.Severed.LastAt != nil {
		m.LastClosedAt = fo.Status.Severed.LastAt.Time
	}
	return m
}

// recentMoves leaves out drains, because a user has asked for these.
func (in SessionInput) recentMoves(now time.Time) (moves []policy.SessionMove) {
	if in.HaveLeftUnreadyPod {
		moves = append(moves, policy.SessionMove{LastClosedAt: now})
	}
	for _, fo := range in.Siblings {
		if m := sessionMoveOf(fo); !m.LastClosedAt.IsZero() && fo.Spec.Reason != v1alpha1.FailoverDrain {
			moves = append(moves, m)
		}
	}
	return moves
}
