package adoption

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

// checkPodDNSNames returns an error if pods would lose their DNS names while they are out of service. The
// members of a database use these names to find each other, even then.
func (p *planner) checkPodDNSNames() error {
	i := slices.IndexFunc(p.livePods, func(pod *corev1.Pod) bool { return pods.ServiceGivesDNSName(&p.Service, pod) })
	if i < 0 || p.serviceSelectsLabel() {
		return nil
	}
	name := p.livePods[i].Spec.Hostname + "." + p.Service.Name
	if p.DropPodNames {
		p.addNote("While a pod is out of service, its DNS name (such as %s) doesn't resolve.", name)
		return nil
	}
	return fmt.Errorf("service/%s gives its pods DNS names such as %s, and a name wouldn't resolve while its pod is out of service. "+
		"Create another headless Service for the clients that use all pods, and adopt that one. If nothing uses the names of single pods, add --drop-pod-names",
		p.Service.Name, name)
}

// otherServices returns the other Services that route to any of the pods, or would do so if the pods had the
// accepting label.
func (p *planner) otherServices() []*corev1.Service {
	var services []*corev1.Service
	for i := range p.Services {
		s := &p.Services[i]
		if s.Name == p.Service.Name || len(s.Spec.Selector) == 0 || s.Spec.Type == corev1.ServiceTypeExternalName {
			continue
		}
		selector := labels.SelectorFromSet(BaseSelector(s))
		if slices.ContainsFunc(p.livePods, func(pod *corev1.Pod) bool { return selector.Matches(labels.Set(pod.Labels)) }) {
			services = append(services, s)
		}
	}
	return services
}

// noteOtherServices adds notes about other Services through which clients can still reach a failed pod.
func (p *planner) noteOtherServices() {
	for _, s := range p.otherServices() {
		if s.Spec.Selector[labelKey] == labelTrue {
			continue
		}
		if slices.ContainsFunc(p.livePods, func(pod *corev1.Pod) bool { return pods.ServiceGivesDNSName(s, pod) }) {
			p.addNote("Headless Service %s gives these pods their DNS names, and is best left as it is. Clients that use it to find all pods reconnect to a failed pod: give them another headless Service, and adopt that one.", s.Name)
			continue
		}
		p.addNote("Service %s routes to these pods too, and doesn't select the label. Its clients reconnect to a failed pod. Run: kubectl presence adopt %s -n %s", s.Name, s.Name, s.Namespace)
	}
}

// noteDependents adds notes about other objects that select the accepting label. A pod that is out of service
// doesn't match them any more.
func (p *planner) noteDependents() {
	usesLabel := func(s *metav1.LabelSelector) bool {
		selector := parseSelector(s)
		return selector != nil && DependsOnLabel(selector) && slices.ContainsFunc(p.livePods, func(pod *corev1.Pod) bool {
			podLabels := labels.Merge(pod.Labels, labels.Set{labelKey: labelTrue})
			return selector.Matches(podLabels)
		})
	}
	var budgets, isolatingPolicies, peerPolicies []string
	for i := range p.DisruptionBudgets {
		if b := &p.DisruptionBudgets[i]; usesLabel(b.Spec.Selector) {
			budgets = append(budgets, b.Name)
		}
	}
	for i := range p.NetworkPolicies {
		n := &p.NetworkPolicies[i]
		if usesLabel(&n.Spec.PodSelector) {
			isolatingPolicies = append(isolatingPolicies, n.Name)
		}
		var peerSelectors []*metav1.LabelSelector
		for _, rule := range n.Spec.Ingress {
			for _, peer := range rule.From {
				peerSelectors = append(peerSelectors, peer.PodSelector)
			}
		}
		for _, rule := range n.Spec.Egress {
			for _, peer := range rule.To {
				peerSelectors = append(peerSelectors, peer.PodSelector)
			}
		}
		if slices.ContainsFunc(peerSelectors, usesLabel) {
			peerPolicies = append(peerPolicies, n.Name)
		}
	}
	if len(budgets) > 0 {
		p.addNote("PodDisruptionBudget %s selects the label %s, so it doesn't protect a pod that is out of service. Remove the label from its spec.selector.", strings.Join(budgets, ", "), labelKey)
	}
	if len(isolatingPolicies) > 0 {
		p.addNote("NetworkPolicy %s selects the label %s, so it doesn't apply to a pod that is out of service. If other policies then block Rollcall's probes, the pod never returns to service. Remove the label from its spec.podSelector.", strings.Join(isolatingPolicies, ", "), labelKey)
	}
	if len(peerPolicies) > 0 {
		p.addNote("NetworkPolicy %s allows traffic of pods with the label %s, so it blocks a pod that is out of service. Remove the label from its rules.", strings.Join(peerPolicies, ", "), labelKey)
	}
	for _, pod := range p.livePods {
		if slices.ContainsFunc(pod.Spec.TopologySpreadConstraints, func(c corev1.TopologySpreadConstraint) bool { return usesLabel(c.LabelSelector) }) {
			p.addNote("The topology spread constraints of pod %s select the label %s, so the scheduler doesn't count a pod that is out of service. Remove the label from their labelSelector.", pod.Name, labelKey)
			break
		}
	}
}
