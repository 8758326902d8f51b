package presence

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// maxEvidenceBytes is the maximum length of the explanation of a pod's state in a Kubernetes Event.
const maxEvidenceBytes = 900

// stateChanges compares a Presence's pods with the last result. It returns an effect for each pod that has
// changed its state or become slow.
func stateChanges(last, current *assess.Result, group *assess.MemberGroup) (effects []effect.Effect) {
	if group.MemberKind != v1alpha1.SubjectServers {
		return nil
	}
	before := last.Groups[group.Key()]
	if before == nil {
		return nil
	}
	for name, v := range group.Judgement.Verdicts {
		previous, known := before.Judgement.Verdicts[name]
		if v.Slowness.IsSlow && !previous.Slowness.IsSlow && !v.State.IsFailed() {
			if pod, ok := current.Pod(name); ok && !pod.Terminating {
				effects = append(effects, slowAnswersEvent(group.Presence, podRef(pod), v))
			}
		}
		if !known || previous.State == v.State {
			continue
		}
		e := effect.StateChanged{
			Presence: group.Key().String(),
			Pod:      name,
			OldState: string(previous.State),
			NewState: string(v.State),
			Reason:   v.Reason,
			Evidence: v.Message,
		}
		if pod, ok := current.Pod(name); ok {
			e.Event = stateChangeEvent(group.Presence, podRef(pod), previous, v)
		}
		effects = append(effects, e)
	}
	return append(effects, serviceChanges(before, group, current)...)
}

// serviceChanges returns an Event on each pod that has left its Services, or has returned. The pods of a failed node
// get none, because thousands can fail at once.
func serviceChanges(before, group *assess.MemberGroup, current *assess.Result) (effects []effect.Effect) {
	wasOut := map[string]bool{}
	for i := range before.PlanPodStates {
		if s := &before.PlanPodStates[i]; before.IsOutOfService(s) {
			wasOut[s.Name] = true
		}
	}
	for i := range group.PlanPodStates {
		s := &group.PlanPodStates[i]
		isOut := group.IsOutOfService(s)
		if isOut == wasOut[s.Name] || s.Terminating || group.Evidence[s.Name].NodeFailed {
			continue
		}
		if old, isKnown := before.Evidence[s.Name]; !isKnown || old.NodeFailed || old.Incarnation != s.Incarnation {
			continue
		}
		e := effect.Event{Regarding: podRef(group.Pods[i]), Related: effect.RefOf("Presence", group.Presence), Type: corev1.EventTypeNormal, Action: "Failover"}
		e.Reason, e.Note = v1alpha1.EventBackInService, "Rollcall has put the pod back in service."
		if isOut {
			_, name, _ := strings.Cut(current.Directives[s.Name].Failover, "/")
			e.Reason = v1alpha1.EventOutOfService
			e.Note = fmt.Sprintf("Failover %s keeps new clients away from the pod. To see why: kubectl presence why %s -n %s", name, e.Regarding.Name, e.Regarding.Namespace)
		}
		effects = append(effects, e)
	}
	return effects
}

// stateChangeEvent returns a Kubernetes Event if a pod has become Overloaded or Dead, or has recovered.
// For other state changes it returns nil.
func stateChangeEvent(presence *v1alpha1.Presence, pod effect.ObjectRef, previous, v verdict.Verdict) *effect.Event {
	e := effect.Event{Regarding: effect.RefOf("Presence", presence), Related: pod, Type: corev1.EventTypeWarning, Action: "Judge"}
	var phrase string
	switch {
	case v.State == verdict.Overloaded:
		e.Reason, phrase = v1alpha1.EventServerOverloaded, "is overloaded"
	case v.State == verdict.Dead:
		e.Reason, phrase = v1alpha1.EventServerDead, "is dead"
	case v.State == verdict.Alive && previous.State.IsFailed():
		e.Type, e.Reason, phrase = corev1.EventTypeNormal, v1alpha1.EventServerRecovered, "answers again"
	default:
		return nil
	}
	why := v.Message
	if len(why) > maxEvidenceBytes {
		why = strings.ToValidUTF8(why[:maxEvidenceBytes], "")
	}
	e.Note = fmt.Sprintf("%s %s: %s", pod.Name, phrase, why)
	return &e
}

// slowAnswersEvent is no warning if the pod's peers are idle. The pod may only be busy then, and the newest pod of each
// rollout is idle at first. Nor is it one if the pod's only client may be the cause.
func slowAnswersEvent(presence *v1alpha1.Presence, pod effect.ObjectRef, v verdict.Verdict) effect.Event {
	eventType, finding := corev1.EventTypeWarning, " is slow: "
	if v.Slowness.ArePeersIdle || v.Slowness.NeedsExperiment {
		eventType, finding = corev1.EventTypeNormal, " may be slow: "
	}
	return effect.Event{
		Regarding: effect.RefOf("Presence", presence), Related: pod, Type: eventType, Reason: v1alpha1.EventSlowAnswers, Action: "Judge",
		Note: pod.Name + finding + v.DescribeSlowness(),
	}
}

func podRef(pod cluster.Pod) effect.ObjectRef {
	namespace, name, _ := strings.Cut(pod.Name, "/")
	return effect.ObjectRef{Kind: "Pod", Namespace: namespace, Name: name, UID: pod.UID}
}
