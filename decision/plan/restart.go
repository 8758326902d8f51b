package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// RestartWindow is how long a restart counts toward Policy.MaxRestarts.
	RestartWindow = time.Hour
	// DefaultMaxRestarts is the default of Policy.MaxRestarts.
	DefaultMaxRestarts = 3
)

// InServiceRestart is the next restart of a hung pod that can't be taken out of service. The zero value
// means that there is none.
type InServiceRestart struct {
	Pod string
	// DueAt is when the pod will have hung for Policy.RestartOverloadedAfter.
	DueAt time.Time
	// WaitsFor is a pod that must finish starting or ending first. Empty: none.
	WaitsFor string
}

// restartTimeFunc says when a hung pod may be restarted. delayEnd is when it will have hung for
// Policy.RestartOverloadedAfter.
type restartTimeFunc func(s *PodState, delayEnd time.Time) (at time.Time, isAllowed bool)

// planRestart chooses a hung pod to restart. Only one pod restarts at a time, so it chooses none while another
// one is being replaced.
func (d *Decision) planRestart(now time.Time, p Policy, f *fleetState, restartTime restartTimeFunc) {
	if p.Mode != ModeAutomatic || p.RestartOverloadedAfter <= 0 {
		return
	}
	mustWait := f.podBeingReplaced() != ""
	var first time.Time
	for _, s := range f.pods {
		evidence := &s.Verdict.RestartEvidence
		if !hangs(s) || s.ExemptFromFailover || s.Drained || !evidence.AllowsRestart() {
			continue
		}
		if until := p.restartsUsedUpUntil(now); !until.IsZero() {
			d.recheckAt(until)
			return
		}
		switch at, isAllowed := restartTime(s, evidence.DelayStartsAt(s.Verdict.Since).Add(p.RestartOverloadedAfter)); {
		case !isAllowed || mustWait:
		case now.Before(at):
			d.recheckAt(at)
		case first.IsZero() || at.Before(first):
			d.PodToRestart, first = s.Name, at
		}
	}
}

// planPodRestart also restarts the only pod of a Presence, although too few pods are healthy. That stop of failover
// exists to protect the remaining pods, and there are none.
func (p *podPlanner) planPodRestart() {
	p.DependsOnRestart = p.policy.RestartOverloadedAfter > 0 &&
		slices.ContainsFunc(p.pods, func(s *PodState) bool { return isManaged(s) && p.mustStayInService(s) })
	if !p.brake.FailoverStopped || p.brake.Reason == verdict.BrakeTooFewHealthy && !p.policy.NodesStopFailover && p.count(isRunning) == 1 {
		p.planRestart(p.now, p.policy, p.fleetState, p.podRestartTime)
	}
	if p.InServiceRestart.Pod != "" {
		p.InServiceRestart.WaitsFor = p.podBeingReplaced()
	}
}

// podRestartTime allows a restart once failover has done all it can for the clients of a hung pod. The pod is then out
// of service, or has stalled and can't leave.
func (p *podPlanner) podRestartTime(s *PodState, at time.Time) (_ time.Time, isAllowed bool) {
	v, delay := &s.Verdict, p.policy.RestartOverloadedAfter
	if p.isOnTrial(s) {
		// Without clients, only its probes judge a slow pod. They must go unanswered for the whole time.
		if v.StalledSince.IsZero() {
			return at, false
		}
		at = timing.Latest(at, v.StalledSince.Add(delay))
	}
	if !p.cannotLeaveServiceNow(s) {
		r := p.Rulings[s.Name]
		isOut, isNeeded := s.OutOfService && !r.GetsClients, r.Rule == RulePeersAreTooBusy && !v.StalledSince.IsZero()
		return at, (isOut || isNeeded) && p.hasNothingLeftToMove(s)
	}
	uselessSince := v.RestartEvidence.UselessSince(v.StalledSince)
	if uselessSince.IsZero() || s.MayRejectOnlyProbes || s.WhyNotReplaced != "" || s.FailedNode != "" || s.Terminating {
		return at, false
	}
	at = timing.Latest(at, uselessSince.Add(delay), p.brake.DelayFailoverUntil)
	if next := &p.InServiceRestart; next.Pod == "" || at.Before(next.DueAt) {
		next.Pod, next.DueAt = s.Name, at
	}
	return at, true
}

// podBeingReplaced returns the name of a pod that starts or ends, or "".
func (f *fleetState) podBeingReplaced() string {
	if i := slices.IndexFunc(f.pods, func(s *PodState) bool { return s.BeingReplaced }); i >= 0 {
		return f.pods[i].Name
	}
	return ""
}

// hangs reports whether the evidence proves that a pod is Overloaded, or that its process runs but doesn't listen
// any more. A process that has ended doesn't count, because Kubernetes restarts it. Nor does a pod that only fails
// some requests, or is known to be slow for its clients. A restart would fail the requests that it answers. It
// also wouldn't help a pod that waits for a shared dependency.
func hangs(s *PodState) bool {
	v := &s.Verdict
	if s.mayWaitForSharedDependency() || v.Reason == verdict.ReasonRequestsFail || v.Reason == verdict.ReasonAnswersLate && s.HasAnswers {
		return false
	}
	return v.FailureProven && (v.State == verdict.Overloaded || v.State == verdict.Dead && v.Reason == verdict.ReasonRefused && s.ProcessNotRestarted)
}

// hasNothingLeftToMove reports whether a pod has no running Failover, or only connections that the severer spares.
func (f *fleetState) hasNothingLeftToMove(s *PodState) bool {
	return !f.leavingService[s.Name] || slices.Contains(f.withOnlyBegunRequests, s.Name)
}

// cannotLeaveServiceNow reports whether Rollcall can't take a failed pod out of service now. Unlike
// mustStayInService, it is also true while no other pod is able to receive the clients.
func (f *fleetState) cannotLeaveServiceNow(s *PodState) bool {
	return f.mustStayInService(s) || f.isInService(s) && f.receiverCount == 0
}

// mustStayInService reports whether a pod can't be taken out of service, however healthy the others are.
func (f *fleetState) mustStayInService(s *PodState) bool {
	return s.ServiceLacksAcceptingLabel || s.IsLastEndpoint || f.reachableCount == 0 || f.reachableCount == 1 && isPotentialReceiver(s)
}

// restartsUsedUpUntil returns when Policy.MaxRestarts allows the next restart, or zero if it does now.
func (p Policy) restartsUsedUpUntil(now time.Time) time.Time {
	if i := len(p.RecentRestarts) - p.maxRestarts(); i >= 0 {
		if until := p.RecentRestarts[i].Add(RestartWindow); now.Before(until) {
			return until
		}
	}
	return time.Time{}
}

func (p Policy) maxRestarts() int { return cmp.Or(p.MaxRestarts, DefaultMaxRestarts) }
