// Package networkpolicy computes the NetworkPolicies that let Rollcall's agents probe the pods of a Presence.
// Objects go in, and policies and notes come out. It changes nothing.
//
// A pod accepts all connections until an Ingress policy selects it. From then on, it only accepts what some
// policy allows. A policy for the agents would therefore lock out the clients of a pod that no other policy
// selects. So each policy here only selects pods that an existing policy selects, too.
package networkpolicy

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/probe/progress"
)

// agentsLabel marks the policies that this package has computed. They allow no clients, so they don't make
// another policy for the agents safe.
const agentsLabel = "rollcall.dev/allows-agents"

// State holds the objects from which a Plan is computed.
type State struct {
	// Presence must have spec.servers. Pods and Policies are in its namespace.
	Presence *v1alpha1.Presence
	Pods     []corev1.Pod
	Policies []networkingv1.NetworkPolicy
	// SystemNamespace is the namespace of the Presence's installation, and Agents are the agents' pods there.
	SystemNamespace string
	Agents          []corev1.Pod
	// NodeNetworks are the networks from which agents with hostNetwork connect. Empty: the addresses of Agents.
	NodeNetworks []netip.Prefix
}

// Plan holds the policies to add.
type Plan struct {
	Policies []networkingv1.NetworkPolicy
	// BlocksClients is true if no other policy selects the pods, so that Policies would lock out their clients.
	BlocksClients bool
	// Notes are sentences for the user.
	Notes []string
}

// NewPlan computes the policies that let the agents in.
func NewPlan(s State) (Plan, error) {
	own := &s.Presence.Spec.Servers.Selector
	selector, err := metav1.LabelSelectorAsSelector(own)
	if err != nil {
		return Plan{}, fmt.Errorf("servers.selector of presence/%s isn't valid: %w", s.Presence.Name, err)
	}
	var p Plan
	rule := networkingv1.NetworkPolicyIngressRule{From: p.agentPeers(s), Ports: probedPorts(s.Presence.Spec.Servers)}
	rule.Ports = append(rule.Ports, sidecarPortNumbers(rule.Ports, s.Pods, selector)...)
	existing := ingressPolicies(s.Policies)
	if slices.ContainsFunc(existing, func(e ingressPolicy) bool { return implies(selector, e.selector) }) {
		p.Policies = append(p.Policies, newPolicy(s.Presence, "", *own, rule))
		return p, nil
	}
	open := slices.DeleteFunc(slices.Clone(s.Pods), func(pod corev1.Pod) bool { return pods.IsFinished(&pod) || !selector.Matches(labels.Set(pod.Labels)) })
	for _, e := range existing {
		before := len(open)
		open = slices.DeleteFunc(open, func(pod corev1.Pod) bool { return e.selector.Matches(labels.Set(pod.Labels)) })
		if len(open) < before {
			p.Policies = append(p.Policies, newPolicy(s.Presence, e.Name, intersect(own, &e.Spec.PodSelector), rule))
		}
	}
	switch {
	case len(p.Policies) == 0:
		p.Policies, p.BlocksClients = append(p.Policies, newPolicy(s.Presence, "", *own, rule)), true
	case len(open) > 0:
		p.Notes = append(p.Notes, fmt.Sprintf("The output leaves out pods that no NetworkPolicy selects, such as %s. They accept all connections.",
			open[0].Name))
	}
	return p, nil
}

// ingressPolicy is an existing policy that restricts connections to the pods that it selects.
type ingressPolicy struct {
	*networkingv1.NetworkPolicy
	selector labels.Selector
}

func ingressPolicies(all []networkingv1.NetworkPolicy) (found []ingressPolicy) {
	for i := range all {
		p := &all[i]
		selector, err := metav1.LabelSelectorAsSelector(&p.Spec.PodSelector)
		isIngress := len(p.Spec.PolicyTypes) == 0 || slices.Contains(p.Spec.PolicyTypes, networkingv1.PolicyTypeIngress)
		if err == nil && isIngress && p.Labels[agentsLabel] == "" && p.DeletionTimestamp == nil {
			found = append(found, ingressPolicy{p, selector})
		}
	}
	return found
}

// implies reports whether narrow has all requirements of wide. Then wide also selects each future pod that
// narrow selects.
func implies(narrow, wide labels.Selector) bool {
	has, _ := narrow.Requirements()
	needs, _ := wide.Requirements()
	return !slices.ContainsFunc(needs, func(r labels.Requirement) bool { return !slices.ContainsFunc(has, r.Equal) })
}

// intersect returns a selector for the pods that both selectors select. Some pod must match both, so that
// their matchLabels don't contradict each other.
func intersect(a, b *metav1.LabelSelector) metav1.LabelSelector {
	both := map[string]string{}
	maps.Copy(both, a.MatchLabels)
	maps.Copy(both, b.MatchLabels)
	return metav1.LabelSelector{MatchLabels: both, MatchExpressions: slices.Concat(a.MatchExpressions, b.MatchExpressions)}
}

// newPolicy returns a policy for the agents. suffix tells several policies of one Presence apart.
func newPolicy(presence *v1alpha1.Presence, suffix string, selector metav1.LabelSelector, rule networkingv1.NetworkPolicyIngressRule) networkingv1.NetworkPolicy {
	name := "rollcall-agents-" + presence.Name + "-" + suffix
	name = strings.TrimRight(name[:min(len(name), validation.DNS1123SubdomainMaxLength)], "-.")
	return networkingv1.NetworkPolicy{
		TypeMeta:   metav1.TypeMeta{APIVersion: networkingv1.SchemeGroupVersion.String(), Kind: "NetworkPolicy"},
		ObjectMeta: metav1.ObjectMeta{Namespace: presence.Namespace, Name: name, Labels: map[string]string{agentsLabel: "true"}},
		Spec: networkingv1.NetworkPolicySpec{
			PodSelector: selector, PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}, Ingress: []networkingv1.NetworkPolicyIngressRule{rule},
		},
	}
}

// probedPorts returns the ports that agents connect to: that of the health check, and that of the metrics.
func probedPorts(spec *v1alpha1.ServersSpec) (ports []networkingv1.NetworkPolicyPort) {
	var all []intstr.IntOrString
	if !spec.Probe.OnlyProgress() {
		all = append(all, spec.ProbePort())
	}
	switch p := spec.Probe.Progress; {
	case p == nil:
	case p.Port != nil:
		all = append(all, *p.Port)
	case progress.Presets[string(p.Preset)].Port != 0:
		all = append(all, intstr.FromInt32(progress.Presets[string(p.Preset)].Port))
	default:
		all = append(all, spec.Port)
	}
	for _, port := range slices.Compact(all) {
		ports = append(ports, networkingv1.NetworkPolicyPort{Protocol: new(corev1.ProtocolTCP), Port: &port})
	}
	return ports
}

// sidecarPortNumbers returns the numbers of the named ports that belong to sidecars of the selected pods.
// Cilium doesn't resolve these names.
func sidecarPortNumbers(ports []networkingv1.NetworkPolicyPort, all []corev1.Pod, selector labels.Selector) (numbered []networkingv1.NetworkPolicyPort) {
	var declared []corev1.ContainerPort
	for _, pod := range all {
		if selector.Matches(labels.Set(pod.Labels)) {
			for _, sidecar := range pod.Spec.InitContainers {
				declared = append(declared, sidecar.Ports...)
			}
		}
	}
	numbers := map[int32]bool{}
	for _, d := range declared {
		for _, p := range ports {
			if *p.Port == intstr.FromString(d.Name) {
				numbers[d.ContainerPort] = true
			}
		}
	}
	for _, number := range slices.Sorted(maps.Keys(numbers)) {
		numbered = append(numbered, networkingv1.NetworkPolicyPort{Protocol: new(corev1.ProtocolTCP), Port: new(intstr.FromInt32(number))})
	}
	return numbered
}

// agentPeers returns the sources of the probes.
func (p *Plan) agentPeers(s State) []networkingv1.NetworkPolicyPeer {
	observers := &metav1.LabelSelector{MatchLabels: map[string]string{"app.kubernetes.io/name": "rollcall"}}
	if !s.Presence.Spec.Servers.Probe.Heartbeats() { // controllers and heartbeat servers also probe heartbeat servers
		observers.MatchLabels[pods.ComponentLabel] = pods.AgentComponent
	}
	peers := []networkingv1.NetworkPolicyPeer{{
		NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{corev1.LabelMetadataName: s.SystemNamespace}}, PodSelector: observers,
	}}
	networks := s.NodeNetworks
	if len(networks) == 0 && slices.ContainsFunc(s.Agents, func(a corev1.Pod) bool { return a.Spec.HostNetwork }) {
		networks = hostAddresses(s.Agents)
		p.Notes = append(p.Notes, "The agents use hostNetwork, so the policy lists the addresses of today's nodes. "+
			"To cover new nodes and tunnel addresses, set --node-cidr.")
	}
	for _, n := range networks {
		peers = append(peers, networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: n.Masked().String()}})
	}
	return peers
}

// hostAddresses returns the addresses of the agents that use their node's network. Pod selectors don't match
// these agents.
func hostAddresses(agents []corev1.Pod) (all []netip.Prefix) {
	for i := range agents {
		if !agents[i].Spec.HostNetwork {
			continue
		}
		for _, a := range pods.AddressesOf(&agents[i]) {
			all = append(all, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	slices.SortFunc(all, func(a, b netip.Prefix) int { return a.Addr().Compare(b.Addr()) })
	return slices.Compact(all)
}
