package adoption

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// canFailOverWithoutLabel reports whether Rollcall takes the pods out of service by their readiness gate or in
// their EndpointSlices, so that the Service doesn't need the accepting label. It returns an error if pods
// lack the readiness gate. The plan doesn't add the gate, because that would restart all pods.
func (p *planner) canFailOverWithoutLabel() (bool, error) {
	presence := p.findPresence()
	if presence == nil || p.serviceSelectsAcceptingLabel() && slices.ContainsFunc(p.livePods,
		func(pod *corev1.Pod) bool { return pod.Labels[acceptingLabelKey] == "" }) {
		return false, nil // the Service already selects the label, so unlabelled pods need it
	}
	lacksGate := func(pod *corev1.Pod) bool { return !v1alpha1.Gated(pod) }
	switch presence.Spec.Servers.Failover.Divert {
	case v1alpha1.DivertReadinessGate:
	case v1alpha1.DivertEndpointSlice:
		p.addNote("Presence %s has failover.divert: %s. The Service doesn't need the label.", presence.Name, v1alpha1.DivertEndpointSlice)
		return true, nil
	case "":
		if p.ReplaceLivenessProbe && !p.serviceSelectsAcceptingLabel() &&
			apimeta.IsStatusConditionTrue(presence.Status.Conditions, v1alpha1.ConditionDiverted) {
			return true, nil // pods can already be taken out of service, so only the liveness probe changes
		}
		if p.serviceSelectsAcceptingLabel() || p.Service.Spec.PublishNotReadyAddresses || slices.ContainsFunc(p.livePods, lacksGate) {
			return false, nil
		}
		p.addNote("Every pod has the readiness gate %s, so Rollcall can take it out of service. The Service doesn't need the label.", v1alpha1.AcceptingGate)
		return true, nil
	case v1alpha1.DivertNone:
		if p.ReplaceLivenessProbe {
			return true, nil // Rollcall restarts the pods while they are in service, and would never change the label
		}
		p.addNote("Presence %s has failover.divert: %s, so Rollcall moves no clients. Set it to %s.", presence.Name, v1alpha1.DivertNone, v1alpha1.DivertLabel)
		return false, nil
	default:
		return false, nil
	}
	if p.Service.Spec.PublishNotReadyAddresses {
		return true, fmt.Errorf("presence/%s has failover.divert: %s, but service/%s also routes to pods that aren't ready. "+
			"Remove publishNotReadyAddresses from the Service, or set failover.divert to %s and run this command again",
			presence.Name, v1alpha1.DivertReadinessGate, p.Service.Name, v1alpha1.DivertLabel)
	}
	for _, pod := range p.livePods {
		if lacksGate(pod) {
			return true, fmt.Errorf("presence/%s has failover.divert: %s, but pod/%s has no readiness gate. "+
				"Add conditionType: %s to spec.readinessGates in the pod template of %s, which restarts its pods, "+
				"or set failover.divert to %s and run this command again",
				presence.Name, v1alpha1.DivertReadinessGate, pod.Name, v1alpha1.AcceptingGate, p.describeTopOwner(pod), v1alpha1.DivertLabel)
		}
	}
	p.addNote("Presence %s has failover.divert: %s, and every pod has the readiness gate %s. The Service doesn't need the label.",
		presence.Name, v1alpha1.DivertReadinessGate, v1alpha1.AcceptingGate)
	return true, nil
}

// findPresence returns the oldest Presence that selects one of the pods, or nil.
func (p *planner) findPresence() *v1alpha1.Presence {
	for i := range p.Presences {
		presence := &p.Presences[i]
		if presence.Spec.Servers == nil || apimeta.IsStatusConditionFalse(presence.Status.Conditions, v1alpha1.ConditionAccepted) {
			continue
		}
		selector, err := metav1.LabelSelectorAsSelector(&presence.Spec.Servers.Selector)
		if err != nil {
			continue // an invalid selector selects nothing
		}
		for _, pod := range p.livePods {
			if selector.Matches(labels.Set(pod.Labels)) {
				return presence
			}
		}
	}
	return nil
}

// describeTopOwner returns the kind and name of the workload that creates a pod, for messages.
func (p *planner) describeTopOwner(pod *corev1.Pod) string {
	ref := p.topOwner(pod)
	if ref == nil {
		return "the manifest that creates it"
	}
	return ref.Kind + " " + ref.Name
}
