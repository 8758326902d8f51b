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

// named returns an error if pods would lose their DNS names while they are out of service. The
// members of a database use these names to find each other, even then.
func (p *planner) named() error {
	i := slices.IndexFunc(p.live, func(pod *corev1.Pod) bool { return pods.GivesName(&p.Service, pod) })
	if i < 0 || p.following() {
		return nil
	}
	name := p.live[i].Spec.Hostname + "." + p.Service.Name
	if p.DropPodNames {
		p.note("While a pod is out of service, its DNS name (such as %s) doesn't resolve.", name)
		return nil
	}
	return fmt.Errorf("service/%s gives its pods DNS names such as %s, and a name wouldn't resolve while its pod is out of service. "+
		"Create another headless Service for the clients that use all pods, and adopt that one. If nothing uses the names of single pods, add --drop-pod-names",
		p.Service.Name, name)
}

// others returns the other Services that route to any of the pods, or would do so if the pods had
// the label.
func (p *planner) others() []*corev1.Service {
	var all []*corev1.Service
	for i := range p.Services {
		s := &p.Services[i]
		if s.Name == p.Service.Name || len(s.Spec.Selector) == 0 || s.Spec.Type == corev1.ServiceTypeExternalName {
			continue
		}
		rest := labels.SelectorFromSet(Selector(s))
		if slices.ContainsFunc(p.live, func(pod *corev1.Pod) bool { return rest.Matches(labels.Set(pod.Labels)) }) {
			all = append(all, s)
		}
	}
	return all
}

// beside adds notes about other Services through which clients can still reach a failed pod.
func (p *planner) beside() {
	for _, s := range p.others() {
		if s.Spec.Selector[key] == on {
			continue
		}
		if slices.ContainsFunc(p.live, func(pod *corev1.Pod) bool { return pods.GivesName(s, pod) }) {
			p.note("Headless Service %s gives these pods their DNS names, and is best left as it is. Clients that use it to find all pods reconnect to a failed pod: give them another headless Service, and adopt that one.", s.Name)
			continue
		}
		p.note("Service %s routes to these pods too, and doesn't select the label. Its clients reconnect to a failed pod. Run: kubectl presence adopt %s -n %s", s.Name, s.Name, s.Namespace)
	}
}

// dependents adds notes about other objects that select the label. A pod that is out of service
// doesn't match them any more.
func (p *planner) dependents() {
	binds := func(s *metav1.LabelSelector) bool {
		selector := selectorOf(s)
		return selector != nil && Binds(selector) && slices.ContainsFunc(p.live, func(pod *corev1.Pod) bool {
			in := labels.Merge(pod.Labels, labels.Set{key: on})
			return selector.Matches(in)
		})
	}
	var budgets, isolated, peers []string
	for i := range p.Budgets {
		if b := &p.Budgets[i]; binds(b.Spec.Selector) {
			budgets = append(budgets, b.Name)
		}
	}
	for i := range p.Policies {
		n := &p.Policies[i]
		if binds(&n.Spec.PodSelector) {
			isolated = append(isolated, n.Name)
		}
		var from []*metav1.LabelSelector
		for _, rule := range n.Spec.Ingress {
			for _, peer := range rule.From {
				from = append(from, peer.PodSelector)
			}
		}
		for _, rule := range n.Spec.Egress {
			for _, peer := range rule.To {
				from = append(from, peer.PodSelector)
			}
		}
		if slices.ContainsFunc(from, binds) {
			peers = append(peers, n.Name)
		}
	}
	if len(budgets) > 0 {
		p.note("PodDisruptionBudget %s selects the label %s, so it doesn't protect a pod that is out of service. Remove the label from its spec.selector.", strings.Join(budgets, ", "), key)
	}
	if len(isolated) > 0 {
		p.note("NetworkPolicy %s selects the label %s, so it doesn't apply to a pod that is out of service. If other policies then block Rollcall's probes, the pod never returns to service. Remove the label from its spec.podSelector.", strings.Join(isolated, ", "), key)
	}
	if len(peers) > 0 {
		p.note("NetworkPolicy %s allows traffic of pods with the label %s, so it blocks a pod that is out of service. Remove the label from its rules.", strings.Join(peers, ", "), key)
	}
	for _, pod := range p.live {
		if slices.ContainsFunc(pod.Spec.TopologySpreadConstraints, func(c corev1.TopologySpreadConstraint) bool { return binds(c.LabelSelector) }) {
			p.note("The topology spread constraints of pod %s select the label %s, so the scheduler doesn't count a pod that is out of service. Remove the label from their labelSelector.", pod.Name, key)
			break
		}
	}
}
