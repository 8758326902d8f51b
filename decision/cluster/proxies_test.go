package cluster

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestEndpointSlicesAreTheDefaultWhereTheyWork(t *testing.T) {
	const inSlices, byGate = v1alpha1.DivertEndpointSlice, v1alpha1.DivertReadinessGate
	type change = func(*corev1.Pod, *corev1.Service)
	gated := func(p *corev1.Pod, _ *corev1.Service) {
		p.Spec.ReadinessGates = append(p.Spec.ReadinessGates, corev1.PodReadinessGate{ConditionType: v1alpha1.AcceptingGate})
	}
	aws := func(p *corev1.Pod, _ *corev1.Service) {
		p.Spec.ReadinessGates = append(p.Spec.ReadinessGates, corev1.PodReadinessGate{ConditionType: "target-health.elbv2.k8s.aws/web"})
	}
	ambient := func(p *corev1.Pod, _ *corev1.Service) {
		p.Annotations = map[string]string{istioAmbientAnnotation: "enabled"}
	}
	headless := func(_ *corev1.Pod, s *corev1.Service) { s.Spec.ClusterIP = corev1.ClusterIPNone }
	for _, c := range []struct {
		name                string
		changes             []change
		mode                v1alpha1.DivertMode
		reason, wantMessage string
	}{
		{"an ordinary Service", nil, inSlices, v1alpha1.ReasonDiverted, "its endpoints aren't ready"},
		{"all pods have the readiness gate", []change{gated}, byGate, v1alpha1.ReasonDiverted, ""},
		{"a new pod doesn't have it", []change{func(p *corev1.Pod, s *corev1.Service) {
			if p.Name == "web-0" {
				gated(p, s)
			}
		}}, inSlices, v1alpha1.ReasonDiverted, ""},
		{"a Service that selects the label", []change{func(_ *corev1.Pod, s *corev1.Service) { *s = newService("web", true) }}, v1alpha1.DivertLabel, v1alpha1.ReasonDiverted, ""},
		{"a headless Service", []change{headless}, inSlices, v1alpha1.ReasonDiverted, ""},
		{"a headless Service that gives pods their names", []change{headless, func(p *corev1.Pod, _ *corev1.Service) { p.Spec.Hostname, p.Spec.Subdomain = p.Name, "web" }},
			inSlices, v1alpha1.ReasonNoService, "DNS names"},
		{"a Service that publishes all addresses", []change{func(_ *corev1.Pod, s *corev1.Service) { s.Spec.PublishNotReadyAddresses = true }},
			inSlices, v1alpha1.ReasonNotFollowing, "publishNotReadyAddresses"},
		{"a node-local Service", []change{func(_ *corev1.Pod, s *corev1.Service) {
			s.Spec.InternalTrafficPolicy = new(corev1.ServiceInternalTrafficPolicyLocal)
		}}, inSlices, v1alpha1.ReasonNotFollowing, "internalTrafficPolicy"},
		{"Istio's ambient mode", []change{ambient}, inSlices, v1alpha1.ReasonNotFollowing, "ReadinessGate"},
		{"targets of AWS", []change{aws}, inSlices, v1alpha1.ReasonDiverted, "divert to Label"},
		{"targets of AWS with the readiness gate", []change{aws, gated}, byGate, v1alpha1.ReasonLoadBalancerNotDiverted, "EndpointSlice or Label"},
		{"targets of GKE with the readiness gate", []change{gated, func(_ *corev1.Pod, s *corev1.Service) { s.Annotations = map[string]string{negStatusAnnotation: "{}"} }},
			byGate, v1alpha1.ReasonLoadBalancerNotDiverted, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			service := newService("web", false)
			var pods []*corev1.Pod
			for _, pod := range pointersTo(workloadWithTwoPods("")) {
				for _, change := range c.changes {
					change(pod, &service)
				}
				pods = append(pods, slimPod(pod))
			}
			d := chooseOutOfServiceMethod(&v1alpha1.ServersSpec{Port: intstr.FromInt32(80)}, AdmissionFeatures{HasEndpointSliceAdmission: true, InjectsReadinessGate: true}, pods, []*corev1.Service{slimService(&service)})
			canDivert, reason, message := divertedCondition(d)
			if d.DivertMode != c.mode || reason != c.reason || !strings.Contains(message, c.wantMessage) || canDivert != d.CanDivert() {
				t.Errorf("got %s, %s, %t: %s; want %s, %s, and %q", d.DivertMode, reason, canDivert, message, c.mode, c.reason, c.wantMessage)
			}
		})
	}
}

func TestEndpointSlicesNeedAdmission(t *testing.T) {
	spec := &v1alpha1.ServersSpec{Port: intstr.FromInt32(80), Failover: v1alpha1.FailoverPolicy{Divert: v1alpha1.DivertEndpointSlice}}
	d := chooseOutOfServiceMethod(spec, AdmissionFeatures{}, pointersTo(workloadWithTwoPods("")), pointersTo([]corev1.Service{newService("web", false)}))
	if _, reason, message := divertedCondition(d); d.CanDivert() || reason != v1alpha1.ReasonNoAdmission || !strings.Contains(message, "endpointSlices.admission") {
		t.Errorf("got %s: %s", reason, message)
	}
}

func TestServicesThatKeepClientsNearbyAreRecognized(t *testing.T) {
	for _, c := range []struct {
		distribution, topologyMode string
		wantZone, wantNode         bool
	}{
		{},
		{topologyMode: "Disabled"},
		{topologyMode: "Auto", wantZone: true},
		{distribution: corev1.ServiceTrafficDistributionPreferSameZone, wantZone: true},
		{distribution: corev1.ServiceTrafficDistributionPreferSameNode, wantZone: true, wantNode: true},
	} {
		s := newService("web", false)
		s.Annotations, s.Spec.TrafficDistribution = map[string]string{corev1.AnnotationTopologyMode: c.topologyMode}, &c.distribution
		d := diversionForMode(v1alpha1.DivertEndpointSlice, pointersTo(workloadWithTwoPods("")), []*corev1.Service{slimService(&s)}, intstr.FromInt32(80))
		if (d.TopologyAwareService == "web") != c.wantZone || d.PrefersSameNode != c.wantNode {
			t.Errorf("%+v: got the Service %q, and PrefersSameNode %t", c, d.TopologyAwareService, d.PrefersSameNode)
		}
	}
}
