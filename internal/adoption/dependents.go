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

// checkPodDNSNames returns an error if the change would make pods lose their DNS names while they are out of
// service. That would break clustered databases, whose members find each other by these names.
func (p *planner) checkPodDNSNames() error {
	i := slices.IndexFunc(p.livePods, func(pod *corev1.Pod) bool { return pods.ServiceGivesDNSName(&p.Service, pod) })
	if i < 0 || p.serviceSelectsAcceptingLabel() {
		return nil
	}
	name := p.livePods[i].Spec.Hostname + "." + p.Service.Name
	if p.AllowLosingPodDNSNames {
		p.addNote("While a pod is out of service, its DNS name (such as %s) doesn't resolve.", name)
		return nil
	}
	return fmt.Errorf("service/%s gives its pods DNS names such as %s, and a name wouldn't resolve while its pod is out of service. "+
		"Create another headless Service for the clients that use all pods, and adopt that one. If nothing uses the names of single pods, add --drop-pod-names",
		p.Service.Name, name)
}

// otherServicesForPods returns the Services, apart from the one being adopted, that select any of its pods.
// The label rollcall.dev/accepting is ignored in their selectors.
func (p *planner) otherServicesForPods() []*corev1.Service {
	var services []*corev1.Service
	for i := range p.NamespaceServices {
		s := &p.NamespaceServices[i]
		if s.Name == p.Service.Name || len(s.Spec.Selector) == 0 || s.Spec.Type == corev1.ServiceTypeExternalName {
			continue
		}
		selector := labels.SelectorFromSet(SelectorWithoutAcceptingLabel(s))
		if slices.ContainsFunc(p.livePods, func(pod *corev1.Pod) bool { return selector.Matches(labels.Set(pod.Labels)) }) {
			services = append(services, s)
		}
	}
	return services
}

// warnAboutOtherServices adds notes about other Services through which clients can still reach a failed pod.
func (p *planner) warnAboutOtherServices() {
	for _, s := range p.otherServicesForPods() {
		if s.Spec.Selector[acceptingLabelKey] == labelValueTrue {
			continue
		}
		if slices.ContainsFunc(p.livePods, func(pod *corev1.Pod) bool { return pods.ServiceGivesDNSName(s, pod) }) {
			p.addNote("Headless Service %s gives these pods their DNS names, and is best left as it is. "+
				"Clients that use it to find all pods reconnect to a failed pod: give them another headless Service, and adopt that one.", s.Name)
			continue
		}
		p.addNote("Service %s routes to these pods too, and doesn't select the label. Its clients reconnect to a failed pod. Run: "+
			"kubectl presence adopt %s -n %s", s.Name, s.Name, s.Namespace)
	}
}

// warnAboutLabelSelectors adds a note to the plan for PodDisruptionBudgets, NetworkPolicies and topology
// spread constraints that select the label rollcall.dev/accepting. Their selectors stop matching a pod while
// it is out of service.
func (p *planner) warnAboutLabelSelectors() {
	usesLabel := func(s *metav1.LabelSelector) bool {
		selector := parseSelector(s)
		return selector != nil && DependsOnAcceptingLabel(selector) && slices.ContainsFunc(p.livePods, func(pod *corev1.Pod) bool {
			podLabels := labels.Merge(pod.Labels, labels.Set{acceptingLabelKey: labelValueTrue})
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
		p.addNote("PodDisruptionBudget %s selects the label %s, so it doesn't protect a pod that is out of service. Remove the label from its spec.selector.",
			strings.Join(budgets, ", "), acceptingLabelKey)
	}
	if len(isolatingPolicies) > 0 {
		p.addNote("NetworkPolicy %s selects the label %s, so it doesn't apply to a pod that is out of service. "+
			"If other policies then block Rollcall's probes, the pod never returns to service. Remove the label from its spec.podSelector.",
			strings.Join(isolatingPolicies, ", "), acceptingLabelKey)
	}
	if len(peerPolicies) > 0 {
		p.addNote("NetworkPolicy %s allows traffic of pods with the label %s, so it blocks a pod that is out of service. Remove the label from its rules.",
			strings.Join(peerPolicies, ", "), acceptingLabelKey)
	}
	for _, pod := range p.livePods {
		if slices.ContainsFunc(pod.Spec.TopologySpreadConstraints, func(c corev1.TopologySpreadConstraint) bool { return usesLabel(c.LabelSelector) }) {
			p.addNote("The topology spread constraints of pod %s select the label %s, so the scheduler doesn't count a pod that is out of service. "+
				"Remove the label from their labelSelector.", pod.Name, acceptingLabelKey)
			break
		}
	}
}
