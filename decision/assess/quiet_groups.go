package assess

import (
	"maps"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// quietGroup is a group that Evaluate can reuse until one of its inputs changes.
type quietGroup struct {
	group     *MemberGroup
	failovers []*v1alpha1.Failover
	// validUntil is when the group must be judged again even without new input. It is zero if there is no such
	// time.
	validUntil time.Time
}

// IsQuiet reports whether nothing new is planned for the pods of the group. Each is healthy and in service, or has died
// with its node.
// Later results have the same pointer to a quiet group until one of its inputs changes.
func (g *MemberGroup) IsQuiet() bool { return g.isQuiet }

// HasReadinessGates reports whether any pod of the group has Rollcall's readiness gate.
func (g *MemberGroup) HasReadinessGates() bool {
	if g.isQuiet {
		return g.hasReadinessGates
	}
	return slices.ContainsFunc(g.Pods, func(p cluster.Pod) bool { return p.HasReadinessGate })
}

// MayHavePenalties reports whether a pod of the group may have a penalty for its failures.
func (g *MemberGroup) MayHavePenalties() bool { return !g.isQuiet || g.hasPenalties }

// reuseQuietGroups adds the groups to r that were quiet, and have had no input since.
func (j *Judge) reuseQuietGroups(r *Result, in Input, ch *changes, failovers map[types.NamespacedName][]*v1alpha1.Failover) {
	s, now := j.shortcuts, r.Controller.Now
	conditions := groupConditions{r.Controller, r.NodeJudgement.Brake, r.PutBackAt, r.HasLostMinority, in.IsLeader, in.PodStatusWriteForbidden, in.AdmissionProblem}
	conditions.controller.Now = time.Time{}
	if ch.all || conditions != s.conditions || !maps.Equal(in.WorkloadsRequiringLabel, s.requiringLabel) {
		s.conditions, s.requiringLabel = conditions, in.WorkloadsRequiringLabel
		clear(s.quietGroups)
	}
	if len(s.quietGroups) > 0 {
		j.addIndirectChanges(r, ch)
		for pod := range ch.pods {
			delete(s.quietGroups, r.presenceOf(pod))
		}
	}
	for i := range in.Inventory.Presences {
		selection := &in.Inventory.Presences[i]
		key := selection.Key()
		q, isQuiet := s.quietGroups[key]
		if isQuiet && q.group.IsSameVersion(selection) && (q.validUntil.IsZero() || now.Before(q.validUntil)) &&
			slices.Equal(q.failovers, failovers[key]) && len(in.RecentRestarts[selection.Presence.UID]) == 0 && !ch.concerns(selection) {
			r.Groups[key] = q.group
		}
	}
	for key, group := range j.lastResult.Groups {
		if group.isQuiet && r.Groups[key] == nil {
			delete(s.quietGroups, key)
			// The calls that reused the group didn't update lastAliveAt.
			for _, name := range group.Members {
				if group.Judgement.Verdicts[name].State == verdict.Alive {
					j.lastAliveAt[name] = j.lastResult.Controller.Now
				}
			}
		}
	}
}

// addIndirectChanges marks as changed the nodes with an outage, the pods whose Failover is being created, and
// those that wait for a callee. Their groups must be judged again, even if their evidence is the same. The outage of a
// Dead node adds nothing to its state, so such a node is left out.
func (j *Judge) addIndirectChanges(r *Result, ch *changes) {
	for node := range j.lastResult.OutagesByNode {
		if r.NodeJudgement.Verdicts[node].State != verdict.Dead {
			ch.hosts[node] = true
		}
	}
	for _, move := range j.cfg.Failovers.PendingCreations() {
		ch.pods[move.Pod] = true
	}
	for pod := range j.lastResult.findings {
		ch.pods[pod] = true
	}
}

// concerns reports whether the node of one of the selected pods, or one of their Services, has changed.
func (ch *changes) concerns(s *cluster.PresenceSelection) bool {
	for i := 0; len(ch.hosts) > 0 && i < len(s.Pods); i++ {
		if ch.hosts[s.Pods[i].Node] {
			return true
		}
	}
	return len(ch.services) > 0 && slices.ContainsFunc(s.Diversion.DivertableServices, func(name string) bool {
		return ch.services[types.NamespacedName{Namespace: s.Presence.Namespace, Name: name}]
	})
}

// rememberIfQuiet checks whether a group that has just been judged is quiet. If so, it stores the group for reuse.
// failovers are the Failovers of the group's Presence.
func (j *Judge) rememberIfQuiet(r *Result, group *MemberGroup, failovers []*v1alpha1.Failover) {
	if len(group.RecentRestarts) > 0 || group.RejectReason == "" && !j.isGroupQuiet(r, group, failovers) {
		return
	}
	group.isQuiet, group.hasReadinessGates = true, group.HasReadinessGates()
	group.hasPenalties = slices.ContainsFunc(group.Members, func(name string) bool { return group.Judgement.Verdicts[name].FlapPenalty > 0 })
	until := timing.Earliest(group.Judgement.RecheckAt, group.PlanDecision.NextDecisionAt)
	j.shortcuts.quietGroups[group.Key()] = quietGroup{group, failovers, until}
}

// isGroupQuiet reports whether judging a group again would only repeat this judgement.
//
// isPlanIdle and isPlain work on copies of the plan and the verdicts. They clear the fields that are known to be
// harmless, and require all other fields to be zero. If you add a field, the group therefore isn't reused while that
// field is set.
//
// Heartbeat servers and groups that rebalance are never quiet, because their plans depend on the time.
func (j *Judge) isGroupQuiet(r *Result, group *MemberGroup, failovers []*v1alpha1.Failover) bool {
	if !group.hasServicePods() || group.planPolicy.ConnectionRebalance.Mode != "" || !group.Judgement.WaitHistory.SlowerSince.IsZero() {
		return false
	}
	before := j.lastResult.Groups[group.Key()]
	if before == nil || before.Judgement.Brake != group.Judgement.Brake || len(group.Judgement.PodsLackingObservers)+len(group.PodsDoneWithFailback) > 0 {
		return false
	}
	lost := map[string]bool{}
	var scratch verdict.Verdict
	for i, name := range group.Members {
		scratch = group.PlanPodStates[i].Verdict
		switch {
		case scratch.State != verdict.Alive && group.isLostWithNode(r, before, i):
			lost[name] = true
		case scratch.State != verdict.Alive || before.Judgement.Verdicts[name].State != verdict.Alive || !isPlain(&scratch) || !hasOnlyGoodProbes(group.Evidence[name]):
			return false
		}
	}
	if !isPlanIdle(group.PlanDecision, len(lost) > 0 || r.nodeBrakeForClients().FailoverStopped) || !group.onlyMovesLostPods(failovers, lost) {
		return false
	}
	for i := range group.Pods {
		p := &group.Pods[i]
		e := group.Evidence[p.Name]
		isSettled := isInService(r, p) && !e.ClientsMoved
		if lost[p.Name] {
			isSettled = isInService(r, p) || group.staysOut(r, p.Name)
		}
		if !isSettled || !j.isEvidenceQuiet(r, &e) {
			return false
		}
	}
	return true
}

// isPlanIdle reports whether a plan contains no action. It may only name an obstacle if nodes have failed.
func isPlanIdle(d plan.Decision, haveNodesFailed bool) bool {
	if d.History.Rounds.Count > 0 {
		return false
	}
	if haveNodesFailed {
		d.BlockedMessage, d.BlockedFix = "", ""
	}
	d.Fits = nil // it changes only with a report
	// A ruling that leads to an action also sets one of the other fields.
	d.History, d.NextDecisionAt, d.DependsOnRestart, d.Rulings = plan.DecisionHistory{}, time.Time{}, false, nil
	return reflect.ValueOf(&d).Elem().IsZero()
}

// isPlain reports whether a verdict has no sign of a problem apart from its state, and its memory of past failures. It
// clears fields of v, so pass a copy.
func isPlain(v *verdict.Verdict) bool {
	v.State, v.Since, v.Reason, v.Message, v.Incarnation, v.HasAnsweredProbe = "", time.Time{}, "", "", "", false
	v.FlapPenalty, v.PenaltyUpdatedAt = 0, time.Time{}
	v.ShortStallEndedAt = time.Time{} // it matters only once a pod is late or busy, and that takes a new report
	v.IsAway, v.HasBeenRouted, v.ReturnedAt = false, false, time.Time{}
	v.Slowness.Past.Usual, v.CalmAnswers, v.Load = wire.AnswerTimes{}, wire.AnswerTimes{}, policy.Load{}
	return reflect.ValueOf(v).Elem().IsZero()
}

// hasOnlyGoodProbes reports whether a pod answers all its observers, and runs on a working node.
func hasOnlyGoodProbes(e verdict.PodEvidence) bool {
	return !e.NodeFailed && !slices.ContainsFunc(e.Observations, func(o verdict.Observation) bool { return o.Result != string(wire.ProbeOK) })
}

func isInService(r *Result, p *cluster.Pod) bool {
	_, hasDirective := r.Directives[p.Name]
	return !hasDirective && p.AcceptingLabelValue != "false" && p.ReadinessGateStatus != corev1.ConditionFalse
}

// isEvidenceQuiet reports whether the kernel shows no problem of a pod, and its observers are steady.
func (j *Judge) isEvidenceQuiet(r *Result, e *verdict.PodEvidence) bool {
	cache, now := j.cfg.Evidence, r.Controller.Now
	_, needsFallback := r.FallbackAssignments[e.Name]
	if needsFallback || e.Lease != verdict.LeaseUnknown || e.Kernel.Stuck != (wire.StuckConnections{}) {
		return false
	}
	if waits := &e.Kernel.Waits; e.Callee != (verdict.Callee{}) || e.Kernel.MeasuresWaits() && waits.Unanswered >= policy.MinUnanswered || waits.HaveSessionsChanged() {
		return false
	}
	if k := wire.ProbeResult(e.Kernel.Result); k != "" && k != wire.ProbeOK && k != wire.ProbeSocketsUnreadable {
		return false
	}
	for i := range e.Observations {
		if !cache.AreSessionsSteady(now, e.Observations[i].Observer.Name) {
			return false
		}
	}
	return cache.AreSessionsSteady(now, wire.KernelObserverName(e.Node))
}
