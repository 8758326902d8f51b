package chart

import (
	"cmp"
	"maps"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// Services and probes name only ports that the pods have. NetworkPolicies allow exactly those, by number.
func TestServicesProbesAndNetworkPoliciesMatchThePortsOfPods(t *testing.T) {
	t.Parallel()
	sets := maps.Clone(valueSets)
	sets["other ports"] = `{agent: {gossip: {hostNetwork: true, port: 7000, httpPort: 17000}}, endpointSlices: {webhookPort: 8444}}`
	for name, values := range sets {
		t.Run(name, func(t *testing.T) {
			r := renderChart(t, "--values", writeValuesFile(t, values))
			policies := decodeKind[networkingv1.NetworkPolicy](t, r, "NetworkPolicy")
			services := decodeKind[corev1.Service](t, r, "Service")
			for _, policy := range policies {
				checkPortsAreNumbers(t, policy)
			}
			for _, o := range r {
				pod := podTemplate(t, o)
				if pod == nil {
					continue
				}
				pod.Name = o.GetName()
				checkProbedPorts(t, pod)
				checkTargetPorts(t, pod, services)
				checkAllowedPorts(t, pod, policies)
			}
		})
	}
}

// Cilium doesn't resolve the names of a sidecar's ports, and then blocks them.
func checkPortsAreNumbers(t *testing.T, policy *networkingv1.NetworkPolicy) {
	t.Helper()
	ports := ingressPorts(policy)
	for _, rule := range policy.Spec.Egress {
		ports = append(ports, rule.Ports...)
	}
	for _, p := range ports {
		if p.Port.Type != intstr.Int {
			t.Errorf("NetworkPolicy %s names the port %s: write its number", policy.Name, p.Port)
		}
	}
}

func checkProbedPorts(t *testing.T, pod *corev1.PodTemplateSpec) {
	t.Helper()
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, p := range []*corev1.Probe{c.StartupProbe, c.LivenessProbe, c.ReadinessProbe} {
			if p != nil && p.HTTPGet != nil && !slices.ContainsFunc(c.Ports, isPort(p.HTTPGet.Port, corev1.ProtocolTCP)) {
				t.Errorf("%s is probed on %s, which it doesn't have", pod.Name, &p.HTTPGet.Port)
			}
		}
	}
}

func checkTargetPorts(t *testing.T, pod *corev1.PodTemplateSpec, services []*corev1.Service) {
	t.Helper()
	for _, service := range services {
		selector := maps.Clone(service.Spec.Selector)
		delete(selector, "statefulset.kubernetes.io/pod-name")
		if !labels.SelectorFromSet(selector).Matches(labels.Set(pod.Labels)) {
			continue
		}
		for _, p := range service.Spec.Ports {
			if !slices.ContainsFunc(podPorts(pod), isPort(p.TargetPort, p.Protocol)) {
				t.Errorf("Service %s routes to port %s, which %s doesn't have", service.Name, &p.TargetPort, pod.Name)
			}
		}
	}
}

func checkAllowedPorts(t *testing.T, pod *corev1.PodTemplateSpec, policies []*networkingv1.NetworkPolicy) {
	t.Helper()
	isRestricted := false
	blocked := podPorts(pod)
	for _, policy := range policies {
		selector, err := metav1.LabelSelectorAsSelector(&policy.Spec.PodSelector)
		if err != nil {
			t.Fatal(err)
		}
		if !selector.Matches(labels.Set(pod.Labels)) {
			continue
		}
		isRestricted = true
		for _, p := range ingressPorts(policy) {
			protocol := cmp.Or(p.Protocol, new(corev1.ProtocolTCP))
			isAllowed := isPort(*p.Port, *protocol)
			if !slices.ContainsFunc(podPorts(pod), isAllowed) {
				t.Errorf("NetworkPolicy %s allows port %s/%s, which %s doesn't have", policy.Name, p.Port, *protocol, pod.Name)
			}
			blocked = slices.DeleteFunc(blocked, isAllowed)
		}
	}
	if isRestricted && len(blocked) > 0 {
		t.Errorf("no NetworkPolicy allows the ports %v of %s", blocked, pod.Name)
	}
}

// isPort returns a function that recognises a port by its protocol, and by its name or number.
func isPort(port intstr.IntOrString, protocol corev1.Protocol) func(corev1.ContainerPort) bool {
	return func(p corev1.ContainerPort) bool {
		if cmp.Or(p.Protocol, corev1.ProtocolTCP) != cmp.Or(protocol, corev1.ProtocolTCP) {
			return false
		}
		return port == intstr.FromString(p.Name) || port == intstr.FromInt32(p.ContainerPort)
	}
}

func podPorts(pod *corev1.PodTemplateSpec) (ports []corev1.ContainerPort) {
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		ports = append(ports, c.Ports...)
	}
	return ports
}

func ingressPorts(policy *networkingv1.NetworkPolicy) (ports []networkingv1.NetworkPolicyPort) {
	for _, rule := range policy.Spec.Ingress {
		ports = append(ports, rule.Ports...)
	}
	return ports
}

func decodeKind[T any](t *testing.T, r renderedObjects, kind string) (all []*T) {
	t.Helper()
	for _, o := range r {
		if o.GetKind() == kind {
			all = append(all, decodeObject[T](t, o))
		}
	}
	return all
}
