package assess

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// troubleDescriber returns the entry of a pod in status.troubledPods, if it has one.
type troubleDescriber func(*plan.PodState, *verdict.PodEvidence) (_ v1alpha1.TroubledPod, isTroubled bool)

// listTroubledPods sets TroubledPods. all is the evidence in the order of Pods.
func (g *MemberGroup) listTroubledPods(all []verdict.PodEvidence, describe troubleDescriber) {
	var culprits, callers []v1alpha1.TroubledPod
	for i := range all {
		switch p, isTroubled := describe(&g.PlanPodStates[i], &all[i]); {
		case !isTroubled:
		case p.WaitsFor == nil:
			culprits = append(culprits, p)
		default:
			callers = append(callers, p)
		}
	}
	troubled := slices.Concat(culprits, callers)
	g.TroubledPods = troubled[:min(len(troubled), v1alpha1.MaxTroubledPods)]
}

// newTroubledPod returns the part of an entry that a heartbeat server has too.
func (g *MemberGroup) newTroubledPod(s *plan.PodState, symptom verdict.Symptom, since time.Time) v1alpha1.TroubledPod {
	_, name, _ := strings.Cut(s.Name, "/")
	return v1alpha1.TroubledPod{
		Name: name, Symptom: v1alpha1.Symptom(symptom), Since: cluster.APIMicroTime(since), Message: g.DescribeTrouble(s),
		OutOfService: g.IsOutOfService(s), Rule: string(g.PlanDecision.Rulings[s.Name].Rule), HeldBack: g.whyHeldBack(s),
	}
}

// describeTroubledPod gives no account of the clients, because no severer measures how long they wait for a heartbeat
// server. The server's Failover counts the clients.
func (a *heartbeatAssessor) describeTroubledPod(s *plan.PodState, _ *verdict.PodEvidence) (_ v1alpha1.TroubledPod, isTroubled bool) {
	v := &s.Verdict
	symptom := v.SymptomOfFailure()
	if symptom == "" {
		return v1alpha1.TroubledPod{}, false
	}
	return a.group.newTroubledPod(s, symptom, cmp.Or(v.DetectedAt, v.Since)), true
}

func (a *podAssessor) describeTroubledPod(s *plan.PodState, e *verdict.PodEvidence) (_ v1alpha1.TroubledPod, isTroubled bool) {
	now, v := a.input.Now, &s.Verdict
	t, finding := a.group.troubleOf(now, s, e), a.lastResult.findings[s.Name]
	if v.Reason == verdict.ReasonExempt { // Rollcall takes no action for a paused pod, but its clients suffer all the same
		t.Symptom, t.IsConfirmed = v.SymptomOfFailure(), true
	}
	if t.Symptom == "" || !t.IsConfirmed && !finding.IsCertain {
		return v1alpha1.TroubledPod{}, false
	}
	p := a.group.newTroubledPod(s, t.Symptom, cmp.Or(timing.Earliest(v.DetectedAt, v.Slowness.StandsOutSince, finding.Since), now))
	if !t.HasOwnCause {
		p.WaitsFor = a.lastResult.calleeOf(s.Name)
	}
	fo := a.result.Failover(a.result.Directives[s.Name].Failover)
	if s.Move.Reason != "" && fo.Status.Cause != nil && fo.Status.Cause.Callee != (v1alpha1.Callee{}) {
		p.WaitsFor = new(fo.Status.Cause.Callee) // without clients, the pod no longer shows what it waited for
	}
	if p.WaitsFor == nil {
		p.Dependency = a.group.dependencyOf(s, fo)
	}
	p.Clients = a.group.accountOfClients(s, &e.Kernel, fo)
	switch {
	case s.Move.Reason == plan.ReasonSlow && !v.State.IsFailed():
		p.Message = fo.Spec.Evidence
	case t.Symptom == verdict.SymptomSlow && v.State == verdict.Alive && v.Slowness.Own == 0 && a.group.hasSlowedDown(now, e):
		p.Message = e.Kernel.DescribeSlowdown(&a.group.Judgement.WaitHistory)
	case !t.IsConfirmed:
		p.Message = e.Kernel.DescribeClients()
	case t.Symptom == verdict.SymptomHangs && v.State == verdict.Alive:
		p.Message = "Its " + e.Kernel.Stuck.Process
	}
	return p, true
}

// whyHeldBack returns TroubledPod.HeldBack.
func (g *MemberGroup) whyHeldBack(s *plan.PodState) string {
	var p problem.Problem
	switch ruling := g.PlanDecision.Rulings[s.Name]; {
	case ruling.Obstacle != "":
		p = problem.New("", "Rollcall holds back: "+ruling.Obstacle).WithFix(ruling.Fix)
	case ruling.Rule == plan.RuleBadRevision:
		p = problem.New(v1alpha1.ReasonBadRevision, "It stays in service, because its revision may be the cause, and a release gate must see that")
	case s.Verdict.Reason == verdict.ReasonSlowAnswers && !s.OutOfService:
		p = g.explainRelief(p)
	}
	return strings.TrimSpace(p.Message())
}

// DescribeTrouble returns the evidence against a pod. If the pod fails requests and doesn't count as failed, it adds why.
func (g *MemberGroup) DescribeTrouble(s *plan.PodState) string {
	if cause := g.PlanDecision.Rulings[s.Name].Cause; cause != "" && s.Verdict.LooksBroken() {
		return s.Verdict.Message + ". It stays in service, because " + cause
	}
	return s.Verdict.Message
}

// CalleeProblem describes the pods that wait for a callee. It is empty if any pod is troubled for a reason of its own, or
// has left its Services.
func (g *MemberGroup) CalleeProblem() (_ problem.Problem, areClientsServed bool) {
	isOwnProblem := func(p v1alpha1.TroubledPod) bool { return p.WaitsFor == nil || p.OutOfService }
	if len(g.TroubledPods) == 0 || slices.ContainsFunc(g.TroubledPods, isOwnProblem) {
		return problem.Problem{}, false
	}
	first := &g.TroubledPods[0]
	p := problem.Newf(v1alpha1.ReasonWaitsForCallee, "The pod %s waits for %s.", first.Name, describeCallee(first.WaitsFor))
	if len(g.TroubledPods) > 1 {
		p.Cause += " status.troubledPods lists more pods that wait."
	}
	isFailing := func(p v1alpha1.TroubledPod) bool { return p.Symptom != v1alpha1.SymptomSlow }
	return p.WithFix("Find the cause: kubectl presence why -n " + g.Presence.Namespace), !slices.ContainsFunc(g.TroubledPods, isFailing)
}
