package report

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

	"github.com/rollcall-dev/rollcall/agent/progress"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// This file computes the NetworkPolicies that the pods of a Presence need: Rollcall's agents must probe
// them. Objects go in, and policies and notes come out.
//
// A pod accepts all connections until an ingress policy selects it. From then on it is isolated, and only accepts what
// some policy allows. A first policy would therefore cut the pod off from its clients. So each policy here only selects
// pods that are already isolated.

// These labels mark the policies that NewPolicyPlan has computed. They allow no clients, so they don't make
// another such policy safe. Only the policies from releases up to 0.7 have peersLabel.
const (
	agentsLabel = "rollcall.dev/allows-agents"
	peersLabel  = "rollcall.dev/allows-peers"
)

// PolicyState holds the objects from which a PolicyPlan is computed.
type PolicyState struct {
	// Presence must be resolved, and have spec.servers. Pods and Policies are in its namespace.
	Presence *v1alpha1.Presence
	Pods     []corev1.Pod
	Policies []networkingv1.NetworkPolicy
	// SystemNamespace is the namespace of the Presence's installation, and Agents are the agents' pods there.
	SystemNamespace string
	Agents          []corev1.Pod
	// NodeNetworks are the networks from which agents with hostNetwork connect. Empty: the addresses of Agents.
	NodeNetworks []netip.Prefix
}

// PolicyPlan holds the policies to add.
type PolicyPlan struct {
	Policies []networkingv1.NetworkPolicy
	// Unsafe has the ingress policies for probed pods if none of them is isolated. They would lock out the clients.
	Unsafe []networkingv1.NetworkPolicy
	// Notes are sentences for the user.
	Notes []string
}

// NewPolicyPlan computes the policies for the probes of a Presence.
func NewPolicyPlan(state PolicyState) (PolicyPlan, error) {
	s, err := newPolicyPods(state)
	if err != nil {
		return PolicyPlan{}, err
	}
	var p PolicyPlan
	if s.Presence.Spec.Servers.Probe.Kernel == nil {
		p.admitAgents(s)
	}
	return p, nil
}

func (p *PolicyPlan) admitAgents(s policyPods) {
	ports := probedPorts(s.Presence.Spec.Servers)
	policy := s.newPolicy()
	policy.Spec.Ingress = []networkingv1.NetworkPolicyIngressRule{{From: p.agentPeers(s.PolicyState), Ports: append(ports, sidecarPortNumbers(ports, s.members)...)}}
	safe, open := s.narrowToIsolatedPods(policy)
	p.Policies = append(p.Policies, safe...)
	switch {
	case len(safe) == 0:
		p.Unsafe = append(p.Unsafe, policy)
	case len(open) > 0:
		p.Notes = append(p.Notes, fmt.Sprintf("The output leaves out pods that no NetworkPolicy selects, such as %s. They accept all connections.",
			open[0].Name))
	}
}

// policyPods is a PolicyState with the pods that its Presence selects.
type policyPods struct {
	PolicyState
	selector labels.Selector
	members  []corev1.Pod
}

func newPolicyPods(s PolicyState) (policyPods, error) {
	selector, err := metav1.LabelSelectorAsSelector(&s.Presence.Spec.Servers.Selector)
	if err != nil {
		return policyPods{}, fmt.Errorf("servers.selector of presence/%s isn't valid: %w", s.Presence.Name, err)
	}
	isOther := func(pod corev1.Pod) bool { return pods.IsFinished(&pod) || !selector.Matches(labels.Set(pod.Labels)) }
	return policyPods{s, selector, slices.DeleteFunc(slices.Clone(s.Pods), isOther)}, nil
}

// narrowToIsolatedPods turns a policy for all pods into policies that isolate no further pod, now or later. open has
// the pods that they leave out.
func (s policyPods) narrowToIsolatedPods(policy networkingv1.NetworkPolicy) (safe []networkingv1.NetworkPolicy, open []corev1.Pod) {
	existing := isolatingPolicies(s.Policies)
	if slices.ContainsFunc(existing, func(e isolatingPolicy) bool { return implies(s.selector, e.selector) }) {
		return []networkingv1.NetworkPolicy{policy}, nil
	}
	open = slices.Clone(s.members)
	for _, e := range existing {
		before := len(open)
		open = slices.DeleteFunc(open, func(pod corev1.Pod) bool { return e.selector.Matches(labels.Set(pod.Labels)) })
		if len(open) < before {
			part := policy
			part.Name, part.Spec.PodSelector = truncateName(policy.Name+"-"+e.Name), intersect(&policy.Spec.PodSelector, &e.Spec.PodSelector)
			safe = append(safe, part)
		}
	}
	return safe, open
}

// isolatingPolicy is a user's policy that restricts the connections to the pods that it selects.
type isolatingPolicy struct {
	*networkingv1.NetworkPolicy
	selector labels.Selector
}

func isolatingPolicies(all []networkingv1.NetworkPolicy) (found []isolatingPolicy) {
	for i := range all {
		p := &all[i]
		selector, err := metav1.LabelSelectorAsSelector(&p.Spec.PodSelector)
		isComputed := p.Labels[agentsLabel] != "" || p.Labels[peersLabel] != ""
		if err == nil && restrictsIngress(&p.Spec) && !isComputed && p.DeletionTimestamp == nil {
			found = append(found, isolatingPolicy{p, selector})
		}
	}
	return found
}

func restrictsIngress(spec *networkingv1.NetworkPolicySpec) bool {
	return len(spec.PolicyTypes) == 0 || slices.Contains(spec.PolicyTypes, networkingv1.PolicyTypeIngress)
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

// newPolicy returns a policy without rules for all pods.
func (s policyPods) newPolicy() networkingv1.NetworkPolicy {
	return networkingv1.NetworkPolicy{
		APIVersion: networkingv1.SchemeGroupVersion.String(), Kind: "NetworkPolicy",
		Namespace: s.Presence.Namespace, Name: truncateName("rollcall-agents-" + s.Presence.Name), Labels: map[string]string{agentsLabel: "true"},
		Spec: networkingv1.NetworkPolicySpec{PodSelector: s.Presence.Spec.Servers.Selector, PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}},
	}
}

func truncateName(name string) string {
	return strings.TrimRight(name[:min(len(name), validation.DNS1123SubdomainMaxLength)], "-.")
}

func tcpPort(port intstr.IntOrString) networkingv1.NetworkPolicyPort {
	return networkingv1.NetworkPolicyPort{Protocol: new(corev1.ProtocolTCP), Port: &port}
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
		ports = append(ports, tcpPort(port))
	}
	return ports
}

// sidecarPortNumbers returns the numbers of the named ports that belong to sidecars of the selected pods.
// Cilium doesn't resolve these names.
func sidecarPortNumbers(ports []networkingv1.NetworkPolicyPort, selected []corev1.Pod) (numbered []networkingv1.NetworkPolicyPort) {
	var declared []corev1.ContainerPort
	for _, pod := range selected {
		for _, sidecar := range pod.Spec.InitContainers {
			declared = append(declared, sidecar.Ports...)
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
		numbered = append(numbered, tcpPort(intstr.FromInt32(number)))
	}
	return numbered
}

// agentPeers returns the sources of the probes.
func (p *PolicyPlan) agentPeers(s PolicyState) []networkingv1.NetworkPolicyPeer {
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
