package assess

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// A failed zone leaves thousands of dead nodes, and dead pods in nearly every group. This file finds the
// verdicts that can't change without new input, so that the Judge can reuse them.

// deadNode is proven to be dead. Its sessions and reports haven't changed since.
type deadNode struct {
	// kubelet is compared in each decision, because evidence.Changes doesn't cover Leases.
	kubelet verdict.NodeReport
	// validUntil is when the failure becomes old. It is zero if the failure is old already.
	validUntil time.Time
}

// rememberIfDead notes a node that has just been judged, if its verdict can be reused. The node must have no heartbeat
// server, because the probes of these servers are evidence too.
func (j *Judge) rememberIfDead(now time.Time, e *verdict.NodeEvidence, verdicts map[string]verdict.Verdict) {
	isUnsteady := func(o verdict.Observer) bool { return !j.cfg.Evidence.AreSessionsSteady(now, o.Name) }
	if !verdicts[e.Name].FailureProven || !j.isNodeEvidenceSteady(now, e) || slices.ContainsFunc(e.Reporters, isUnsteady) {
		return
	}
	var n deadNode
	n.kubelet, _ = j.cfg.Evidence.KubeletReport(now, e.Name)
	if v := verdicts[e.Name]; !v.IsOldFailure {
		n.validUntil = v.FailedAt.Add(verdict.FailureTTL)
	}
	j.shortcuts.deadNodes[e.Name] = n
}

// isStillDead reports whether judging a dead node again would only repeat the verdict.
func (j *Judge) isStillDead(now time.Time, name string) bool {
	n, known := j.shortcuts.deadNodes[name]
	if !known || !n.validUntil.IsZero() && !now.Before(n.validUntil) {
		return false
	}
	kubelet, _ := j.cfg.Evidence.KubeletReport(now, name)
	return kubelet == n.kubelet
}

// isLostWithNode reports whether a pod has died with its node, and the last two judgements of it agree. i is its index in
// Pods.
func (g *MemberGroup) isLostWithNode(r *Result, before *MemberGroup, i int) bool {
	p, v := &g.Pods[i], g.PlanPodStates[i].Verdict
	if r.NodeJudgement.Verdicts[p.Node].State != verdict.Dead || p.Terminating ||
		!v.FailureProven || v.Reason != verdict.ReasonUnreachable || g.Evidence[p.Name].Kernel.ObserverOnline {
		return false
	}
	if r.Controller.Now.Before(g.PlanPodStates[i].KeepsSessionsUntil) { // that time depends on the node's outage
		return false
	}
	if last := before.Judgement.Verdicts[p.Name]; v.State != last.State || v.Reason != last.Reason {
		return false
	}
	// traceBlame skips quiet groups. That is harmless while failover is stopped, because no caller needs an excuse then.
	if g.hasJustDied(r.Controller.Now, i) && !r.nodeBrakeForClients().FailoverStopped {
		return false
	}
	v.DetectedAt, v.FailedAt, v.StalledSince = time.Time{}, time.Time{}, time.Time{}
	v.EvidenceSources, v.FailureProven, v.IsOldFailure, v.IsUnresponsive, v.HasStalled = nil, false, false, false, false
	return isPlain(&v)
}

// staysOut reports whether one of the group's own Failovers has taken a pod out of service, and the planner keeps it out.
func (g *MemberGroup) staysOut(r *Result, pod string) bool {
	d := r.Directives[pod]
	return d.Drain && g.PlanDecision.Rulings[pod].Rule == plan.RuleOutOfService && g.owns(r.Failover(d.Failover))
}

// onlyMovesLostPods reports whether each unfinished Failover of the group exists already, and is for the death of one of
// the lost pods. The planner uses no clock for such a Failover.
func (g *MemberGroup) onlyMovesLostPods(failovers []*v1alpha1.Failover, lost map[string]bool) bool {
	return !slices.ContainsFunc(g.ActiveFailovers, func(a plan.ActiveFailover) bool { return a.Name == "" }) &&
		!slices.ContainsFunc(failovers, func(fo *v1alpha1.Failover) bool {
			return !failover.IsFinished(fo) && (fo.Spec.Reason != v1alpha1.FailoverDead || !lost[fo.Namespace+"/"+fo.Spec.Server])
		})
}
