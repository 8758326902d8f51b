package presence

import (
	"cmp"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/decision/protection"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// protectionFacts collects what status.protection depends on. It leaves out the pods that start or terminate.
func protectionFacts(in Input, group *assess.MemberGroup, conditions []metav1.Condition) protection.Facts {
	d := &group.Diversion
	f := protection.Facts{
		IsDerived: derivation.IsManaged(group.Presence), IsPaused: group.ControllerState.FailoverPaused, IsProbed: !isKernelOnly(group.Presence),
		Protocol: d.Traffic.Protocol, KeepsEndingPods: d.Traffic.KeepsEndingPods && len(d.DivertableServices) == 0,
		HasAffinity: d.AffinityService != "" || len(d.SessionAffinityServices) > 0,
		HasSessions: d.Traffic.DeclaresWebSockets, HasLoadBalancer: d.UsesAWSLoadBalancer || d.UsesGKELoadBalancer,
	}
	f.Settings, f.OnlyWith = automaticSettings(group.Presence, in.LabelSettings)
	if len(group.BlockedPods()) > 0 {
		f.ProbeProblem = probeProblemsOf(group).worst()
	}
	if canDivert, p := d.DivertedCondition(); !canDivert {
		f.DivertProblem = p
	}
	addPodFacts(&f, in, group)
	addSevererFacts(&f, group)
	f.Obstacle = hangObstacle(in, group, conditions)
	if !f.IsProbed && f.SevererProblem.Exists() && f.SevererProblem.Reason != v1alpha1.ReasonCannotClose {
		f.Obstacle = f.SevererProblem // nothing would notice a hang
	}
	return f
}

// automaticSettings returns the settings that a Presence would have in the mode Automatic. Unless it has that mode, it
// also says what is missing. Pods count among that, because only new ones get a preStop hook and new connections.
func automaticSettings(p *v1alpha1.Presence, ofLabel derivation.Template) (_ *v1alpha1.ServersSpec, onlyWith string) {
	if isAutomaticMode(p) {
		return p.Spec.Servers, ""
	}
	settings, onlyWith := p.Spec.Servers, "the mode Automatic and new pods"
	if derivation.IsManaged(p) {
		settings, onlyWith = ofLabel.AppliedTo(settings), "the label "+v1alpha1.ModeLabel+"=Automatic and new pods"
	}
	if cluster.IsObservedOnly(p) {
		onlyWith = "observeOnly=false, " + onlyWith
	}
	return settings, onlyWith
}

func addPodFacts(f *protection.Facts, in Input, group *assess.MemberGroup) {
	var eligibility v1alpha1.PreStopEligibility
	if from := group.Presence.Status.FromService; from != nil {
		eligibility = from.PreStop
	}
	// Only the label brings the hook, and the Service of a user's Presence may lack it.
	if eligibility == v1alpha1.PreStopEligible && f.IsDerived {
		f.AddedDelay = in.PreStopDelay
	}
	f.Eligibility = eligibility
	f.HasReadinessProbe, f.PreStop = true, protection.PreStopPresent
	podsByNode, podsByPolicies := map[string]int{}, map[uint64]int{}
	for i := range group.Pods {
		p := &group.Pods[i]
		if !serves(p) {
			continue
		}
		f.Pods++
		podsByPolicies[p.PolicyKey]++
		f.HasIdentity, f.HasPinnedCallers = f.HasIdentity || p.HasIdentity, f.HasPinnedCallers || group.PinnedPods[p.UID]
		f.HasReadinessProbe = f.HasReadinessProbe && p.HasReadinessProbe
		f.PreStop, f.Replacement = min(f.PreStop, preStopOf(group, p)), max(f.Replacement, replacementOf(p, eligibility))
		if group.Diversion.LocalPolicyService != "" {
			podsByNode[p.Node]++
		}
	}
	f.LacksLocalPeer = slices.Contains(slices.Collect(maps.Values(podsByNode)), 1)
	f.LacksAlikePeer = slices.Contains(slices.Collect(maps.Values(podsByPolicies)), 1)
	for _, members := range group.Diversion.MembersByService() {
		f.HasLonePod = f.HasLonePod || len(members) == 1
	}
}

func preStopOf(group *assess.MemberGroup, p *cluster.Pod) protection.PreStop {
	switch exited := group.Turnover.EarlyExit; {
	case !p.HasPreStop:
		return protection.PreStopMissing
	case exited != nil && exited.HasPreStop:
		return protection.PreStopTooShort
	}
	return protection.PreStopPresent
}

// replacementOf takes the strategy of a Deployment from the eligibility of its pods, because the core reads no Deployments.
func replacementOf(p *cluster.Pod, eligibility v1alpha1.PreStopEligibility) protection.Replacement {
	switch kind := p.Owner.Kind; {
	case eligibility == v1alpha1.PreStopAllAtOnce:
		return protection.AllAtOnce
	case eligibility == v1alpha1.PreStopOnlyPod, kind == "StatefulSet", kind == "DaemonSet", kind == "":
		return protection.OneByOne
	case eligibility == v1alpha1.PreStopEligible:
		return protection.StartsFirst
	}
	return protection.UnknownReplacement
}

func addSevererFacts(f *protection.Facts, group *assess.MemberGroup) {
	reports := make(map[string]verdict.KernelObservation, f.Pods)
	for i := range group.Pods {
		if p := &group.Pods[i]; serves(p) {
			k := group.Evidence[p.Name].Kernel
			reports[p.Name], f.SevererCannotHandOver = k, f.SevererCannotHandOver || k.CannotHandOver != ""
			f.HasSessions = f.HasSessions || k.HasMostlySessions
		}
	}
	if status, p := severersProblem(reports, f.IsProbed); status == metav1.ConditionFalse && p.Reason != v1alpha1.ReasonCannotHandOver {
		f.SevererProblem = p
	}
	f.AreOriginsUnknown = originsProblem(group, reports).Exists()
	f.HasOldConnections = f.OnlyWith == "" && unmovableProblem(reports).Exists()
}

// hangObstacle returns the limit or the lack of evidence that would keep Rollcall from acting on a hang.
func hangObstacle(in Input, group *assess.MemberGroup, conditions []metav1.Condition) problem.Problem {
	if c := meta.FindStatusCondition(conditions, v1alpha1.ConditionFewObservers); c != nil && c.Reason == v1alpha1.ReasonOneSource {
		return problem.Usual(c.Reason)
	}
	outlook := group.Outlook(in.Result.Controller.Now)
	o := cmp.Or(evictionObstacle(in, group, outlook), outlook.Obstacle)
	if o.Reason == "" || o.Reason == v1alpha1.ReasonOnlyServer {
		return problem.Problem{}
	}
	return problem.Usual(o.Reason).WithFix(cmp.Or(o.Fix, problem.UsualFix(o.Reason)))
}
