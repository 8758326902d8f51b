package cluster

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/decision/presence"
)

// PodPresences returns the Presences that select pods, in the order of their claim to a pod. They are
// resolved, so don't write them back.
func PodPresences(all *v1alpha1.PresenceList) []v1alpha1.Presence {
	presences := slices.DeleteFunc(all.Items, func(p v1alpha1.Presence) bool { return p.Spec.Servers == nil || p.ServiceProblem() != "" })
	slices.SortFunc(Resolve(presences), func(a, b v1alpha1.Presence) int { return v1alpha1.ComparePrecedence(&a, &b) })
	return presences
}

// Resolve gives each Presence the settings that are in effect, and returns the same slice.
func Resolve(presences []v1alpha1.Presence) []v1alpha1.Presence {
	for i := range presences {
		presences[i] = *presences[i].Resolved()
	}
	return presences
}

// SelectsPod reports whether a Presence of pods selects a pod.
func SelectsPod(p *v1alpha1.Presence, pod *corev1.Pod) bool {
	s, err := metav1.LabelSelectorAsSelector(&p.Spec.Servers.Selector)
	return err == nil && s.Matches(labels.Set(pod.Labels))
}

// IsPresenceAccepted reports whether Rollcall applies a Presence. A Presence without the condition Accepted counts as
// accepted.
func IsPresenceAccepted(p *v1alpha1.Presence) bool {
	return !meta.IsStatusConditionFalse(p.Status.Conditions, v1alpha1.ConditionAccepted)
}

// PresenceForPod returns the oldest accepted Presence that selects a pod. If only rejected Presences select
// the pod, it returns the oldest of those. If none selects it, it returns nil.
func PresenceForPod(presences []v1alpha1.Presence, pod *corev1.Pod) *v1alpha1.Presence {
	var refused *v1alpha1.Presence
	for i := range presences {
		switch {
		case !SelectsPod(&presences[i], pod):
		case IsPresenceAccepted(&presences[i]):
			return &presences[i]
		case refused == nil:
			refused = &presences[i]
		}
	}
	return refused
}

// BlockingDivertCondition returns the Presence's Diverted condition if that condition shows that Rollcall
// can't take the pod out of its Services. Otherwise it returns nil.
func BlockingDivertCondition(presence *v1alpha1.Presence, pod *corev1.Pod) *metav1.Condition {
	c := meta.FindStatusCondition(presence.Status.Conditions, v1alpha1.ConditionDiverted)
	if c == nil || c.Status != metav1.ConditionFalse {
		return nil
	}
	// The reasons NotLabelled and NotGated only concern pods that lack the label or the readiness gate.
	switch _, labelled := pod.Labels[v1alpha1.AcceptingLabel]; {
	case c.Reason == v1alpha1.ReasonNotLabelled && labelled, c.Reason == v1alpha1.ReasonNotGated && v1alpha1.Gated(pod):
		return nil
	}
	return c
}

// DerivedFrom returns the Service of a derived Presence, and "" for other Presences.
func DerivedFrom(p *v1alpha1.Presence) string {
	if !derivation.IsManaged(p) || p.Spec.Servers == nil {
		return ""
	}
	return p.Spec.Servers.Service
}

// PartlyDivertedCondition returns the condition Diverted if it says that some clients would reconnect to a failed
// pod. Otherwise it returns nil.
func PartlyDivertedCondition(p *v1alpha1.Presence) *metav1.Condition {
	if c := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionDiverted); c != nil && presence.IsPartlyDiverted(c.Reason) {
		return c
	}
	return nil
}

// IsPresenceReady reports whether Rollcall watches the members of a Presence now.
func IsPresenceReady(p *v1alpha1.Presence) bool {
	return meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionReady)
}
