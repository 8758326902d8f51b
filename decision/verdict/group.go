package verdict

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// judgeGroup gets a verdict on each pod from judgeOne, and then sets the brake. judgeOne must leave the pod's
// votes in j, because judgeGroup reads them afterwards.
//
// If you pass the result back as last, with the same time and evidence, heartbeat servers get the same verdicts again.
// The pods of a Service may get different ones, because each pod is compared with the last verdicts on its peers.
func judgeGroup(j *voteJudge, judgeOne func(e *PodEvidence, last Verdict, isKnown bool) Verdict, all []PodEvidence, last Judgement) Judgement {
	result := Judgement{Verdicts: make(map[string]Verdict, len(all))}
	health := groupHealth{memberKind: "servers", failedNodes: map[string]bool{}}
	for i := range all {
		e := &all[i]
		lastVerdict, isKnown := last.Verdicts[e.Name]
		v := judgeOne(e, lastVerdict, isKnown)
		result.Verdicts[e.Name] = v
		if !e.IsKernelOnly && countAgents(e.AssignedObservers) < j.policy.ObserversPerPod {
			result.PodsLackingObservers = append(result.PodsLackingObservers, e.Name)
		}
		if !v.RecoveringSince.IsZero() {
			j.recheckAt = timing.Earliest(j.recheckAt, v.RecoveringSince.Add(j.policy.RecoveryPeriod))
		}
		health.add(e, &v, &j.voteTally)
	}
	result.RecheckAt = j.recheckAt
	slices.Sort(result.PodsLackingObservers)
	health.applyLimits(&result, j.controller, j.policy, last.Brake)
	return result
}

// groupHealth counts the pods of a Presence for the brake.
type groupHealth struct {
	memberCounts
	failures []memberFailure
	// slow counts the failed pods that still serve their clients.
	slow            int
	hasUnresponsive bool
	// These hold the Verdict.DetectedAt of Suspect pods. suspectedSince has the pods with any vote for a failure,
	// and unreachableSince those that most observers can't reach.
	suspectedSince, unreachableSince []time.Time
	// failedNodes has the failed nodes of which one pod has been counted. All pods of such a node are one
	// failure.
	failedNodes map[string]bool
}

func (h *groupHealth) add(e *PodEvidence, v *Verdict, votes *voteTally) {
	if e.Starting || e.Terminating && !v.State.IsFailed() {
		return
	}
	if e.NodeFailed && v.State != Alive {
		if h.failedNodes[e.Node] {
			return
		}
		h.failedNodes[e.Node] = true
	}
	h.total++
	h.hasUnresponsive = h.hasUnresponsive || v.AddsNoCapacity()
	if v.isOnlySlow() {
		h.slow++
	}
	if v.State == Suspect && votes.failureCount() > 0 {
		h.suspectedSince = append(h.suspectedSince, v.DetectedAt)
	}
	if v.State == Suspect && votes.isUnreachable() {
		h.unreachableSince = append(h.unreachableSince, v.DetectedAt)
	}
	switch {
	case !v.FailedAt.IsZero():
		h.failures = append(h.failures, memberFailure{
			name: e.Name, failedAt: v.FailedAt, clientsMoved: e.ClientsMoved,
			unreachable: v.Reason == ReasonUnreachable, hasNoCapacity: v.AddsNoCapacity(),
		})
	case v.FailsWithItsRevision(): // it is neither failed nor healthy
	case v.State == Alive, v.State == Suspect && len(votes.ok) >= votes.quorum():
		h.healthy++
	case v.Reason == ReasonCannotProbe: // the probe has a problem, and not the pod
		h.healthy++
	case v.Reason == ReasonUsualStall, v.Reason == ReasonWaitsForCallee, v.Reason == ReasonUnreadyWithSessions:
		h.healthy++ // as an unhealthy pod, it could stop the failover of a real hang
	}
}

// applyLimits sets the brake of a result.
func (h *groupHealth) applyLimits(result *Judgement, controller ControllerState, p PodPolicy, last Brake) {
	h.maxFailed, h.minHealthy = p.FailureLimit(h.total), p.HealthyLimit(h.total)
	doHalfAnswer := 2*(h.healthy+h.slow) >= h.total
	h.countsOnlyCapacity = doHalfAnswer && p.MaxFailed == nil
	result.updateBrake(controller, last, &h.memberCounts, h.failures)
	if h.hasUnresponsive {
		result.Brake.applyToUnresponsive(p, doHalfAnswer)
	}
	// Delay failover while many pods are Suspect. If a whole zone fails, some of its pods are proven
	// Dead seconds before the others.
	result.Brake.DelayFailoverUntil = timing.Latest(
		h.failoverDelayedUntil(h.suspectedSince, h.failed, MassSuspectFailoverDelay),
		h.failoverDelayedUntil(h.unreachableSince, h.unreachableFailures(), MassUnreachableDelay),
	)
}
