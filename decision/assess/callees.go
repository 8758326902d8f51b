package assess

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// Each group is judged by itself, but a chain of calls spans several. So Evaluate ends by tracing the blame, and the next
// call applies the findings. A pod stands out for seconds before it fails, so they arrive in time.

// moveTime is how long the clients of a pod that still answers need to move. If some remain, they can't be moved.
const moveTime = 15 * time.Second

// traceBlame sets the findings of a result. A group that wasn't judged is quiet, and has no pod that stands out.
func (j *Judge) traceBlame(r *Result, in Input, judged []*MemberGroup) {
	var suspects []tracedPod
	for _, g := range judged {
		for i := 0; g.hasServicePods() && !g.isQuiet && i < len(g.Pods); i++ {
			if p := r.describeForBlame(g, i); p.StandsOut && (p.Symptom != verdict.SymptomDead || g.hasJustDied(r.Controller.Now, i)) {
				suspects = append(suspects, p)
			}
		}
	}
	r.findings = traceCalls(r.Controller.Now, j.lastResult.findings, suspects, func(ip string) *tracedPod {
		for _, pod := range in.PodsWithIP(ip) {
			name := pods.NamespacedName(pod)
			if !r.IsServicePod(name) || pod.Spec.HostNetwork || pods.IsFinished(pod) {
				continue
			}
			g := r.GroupOfPod(name)
			if i, found := slices.BinarySearch(g.Members, name); found {
				return new(r.describeForBlame(g, i))
			}
		}
		return nil
	})
}

// hasJustDied reports whether the last callers of a Dead pod may still wait for it. Their list is never renewed.
func (g *MemberGroup) hasJustDied(now time.Time, i int) bool {
	s := &g.PlanPodStates[i]
	return g.Evidence[s.Name].Kernel.Callers != "" && now.Sub(s.Verdict.Since) < moveTime
}

// describeForBlame describes the pod with an index in Pods.
func (r *Result) describeForBlame(g *MemberGroup, i int) tracedPod {
	now, s := r.Controller.Now, &g.PlanPodStates[i]
	e := g.Evidence[s.Name]
	p := tracedPod{Name: s.Name, Presence: r.Inventory.PresenceByPod[s.Name], Peers: len(g.Pods) - 1, Trouble: g.troubleOf(now, s, &e), Callers: e.Kernel.Callers}
	p.CanLeave = g.mayMoveClients() && !s.ServiceLacksAcceptingLabel
	if !p.StandsOut || !p.CanLeave {
		return p
	}
	isMoving := slices.ContainsFunc(g.PlanDecision.Moves, func(m plan.ClientMove) bool { return m.Pod == s.Name }) ||
		slices.ContainsFunc(g.ActiveFailovers, func(a plan.ActiveFailover) bool {
			return a.Pod == s.Name && (p.Symptom == verdict.SymptomHangs || now.Sub(a.StartedAt) < moveTime) // a hang has its own deadline
		})
	p.GetsHelp = isMoving || !p.IsConfirmed || s.Move.Reason != "" && now.Sub(s.Move.BeganAt) < moveTime
	return p
}

func (g *MemberGroup) mayMoveClients() bool {
	return g.Presence.Spec.Servers.Failover.Mode == v1alpha1.ModeAutomatic && !g.ControllerState.FailoverPaused
}

func (g *MemberGroup) mayDrainClients() bool {
	return g.mayMoveClients() && g.HandsOver() && g.serviceWithAffinity() == ""
}

// troubleOf adds to the verdict what the group knows. A pod on trial has no clients to show that it is slow. A pod is no
// longer suspected once its slowness has followed a client. If all pods have become slow, none differs from its peers.
func (g *MemberGroup) troubleOf(now time.Time, s *plan.PodState, e *verdict.PodEvidence) verdict.Trouble {
	t := verdict.TroubleOf(now, &s.Verdict, e)
	switch {
	case t.IsConfirmed:
	case s.Move.Reason == plan.ReasonSlow:
		t.Symptom, t.StandsOut, t.IsConfirmed = verdict.SymptomSlow, true, true
	case t.Symptom == verdict.SymptomSlow && s.Verdict.Slowness.NeedsExperiment && g.Policy.HasExperimentFailed:
		t.StandsOut = false
	case t.Symptom == verdict.SymptomSlow && !t.StandsOut && g.hasSlowedDown(now, e):
		t.StandsOut, t.IsConfirmed = true, true
	}
	return t
}

// hasSlowedDown reports whether a pod is part of a slowdown of all pods.
func (g *MemberGroup) hasSlowedDown(now time.Time, e *verdict.PodEvidence) bool {
	return g.Judgement.WaitHistory.HasSlowedDown(now, e.Kernel.Requests.Times)
}

// calleeOf returns the callee that explains a pod's trouble, or nil. It names no pod of another namespace, because the
// owner of this one may not be allowed to view that.
func (r *Result) calleeOf(pod string) *v1alpha1.Callee {
	name := r.findings[pod].Callee
	if name == "" {
		return nil
	}
	g := r.GroupOfPod(name)
	if g == nil {
		return nil
	}
	c := &v1alpha1.Callee{Namespace: g.Presence.Namespace, Presence: g.Presence.Name, Service: g.Presence.Spec.Servers.Service}
	if services := slices.Concat(g.Diversion.DivertableServices, g.Diversion.UndivertableServices); c.Service == "" && len(services) > 0 {
		c.Service = services[0]
	}
	if strings.HasPrefix(pod, c.Namespace+"/") {
		c.Pod = strings.TrimPrefix(name, c.Namespace+"/")
	}
	return c
}

// describeCallee completes "it waits for".
func describeCallee(c *v1alpha1.Callee) string {
	owner := "the Service " + c.Service
	if c.Service == "" {
		owner = "the Presence " + c.Presence
	}
	if c.Pod == "" {
		return owner + " in namespace " + c.Namespace
	}
	return "the pod " + c.Pod + " of " + owner
}

// calleeEvidence returns verdict.PodEvidence.Callee.
func (r *Result) calleeEvidence(pod string) verdict.Callee {
	f := r.findings[pod]
	if f.Callee == "" {
		return verdict.Callee{}
	}
	// The callee's pod can be deleted, which doesn't end the aftermath.
	c := verdict.Callee{Description: "a pod that has gone", ExcusesUntil: f.ExcusedUntil}
	if callee := r.calleeOf(pod); callee != nil {
		c.Description = describeCallee(callee)
	}
	return c
}

// calleeAsCause returns the cause of a pod that waits for a callee, or nil.
func (r *Result) calleeAsCause(pod string) *v1alpha1.HangCause {
	c := r.calleeOf(pod)
	if c == nil {
		return nil
	}
	return &v1alpha1.HangCause{Reason: v1alpha1.CauseWaitsForPeer, Message: "The pod waits for " + describeCallee(c) + ".", Callee: *c}
}
