package chart

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
)

func TestLoadBalancerGetsItsOwnListener(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set", "server.balanced.enabled=true,server.balanced.trusted={10.1.0.0/24,2001:db8::/64}")
	args := r.containerArgs(t, "StatefulSet", "rollcall-server")
	if flagValue(t, args, "balanced-listen") != ":8885" || flagValue(t, args, "proxy-trusted") != "10.1.0.0/24,2001:db8::/64" {
		t.Errorf("the flags are %v", args)
	}
	balanced := decodeObject[corev1.Service](t, r.mustFind(t, "Service", "rollcall-balanced"))
	if p := balanced.Spec.Ports; balanced.Spec.Type != corev1.ServiceTypeLoadBalancer || len(p) != 1 || p[0].Port != 8883 || p[0].TargetPort.StrVal != "mqtt-balanced" ||
		balanced.Spec.ExternalTrafficPolicy != corev1.ServiceExternalTrafficPolicyLocal {
		t.Errorf("got Service %+v", balanced.Spec)
	}
	if p := decodeObject[corev1.Service](t, r.mustFind(t, "Service", "rollcall")).Spec.Ports; p[0].TargetPort.StrVal != "mqtt" {
		t.Errorf("the Service for agents uses the port for load balancers: %+v", p)
	}
	policy := decodeObject[networkingv1.NetworkPolicy](t, r.mustFind(t, "NetworkPolicy", "rollcall-server"))
	if !slices.ContainsFunc(policy.Spec.Ingress, func(i networkingv1.NetworkPolicyIngressRule) bool {
		return i.Ports[0].Port.IntVal == 8885 && len(i.From) == 2 && i.From[0].IPBlock.CIDR == "10.1.0.0/24"
	}) {
		t.Errorf("the NetworkPolicy doesn't allow the load balancers: %+v", policy.Spec.Ingress)
	}
}

func TestLoadBalancerMayPreserveClientAddresses(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set", "server.balanced.enabled=true,server.balanced.trusted={10.1.0.0/24},server.balanced.preservesClientAddress=true")
	if args := r.containerArgs(t, "StatefulSet", "rollcall-server"); !slices.Contains(args, "--proxy-preserves-address") {
		t.Errorf("The flags are %v", args)
	}
	policy := decodeObject[networkingv1.NetworkPolicy](t, r.mustFind(t, "NetworkPolicy", "rollcall-server"))
	if !slices.ContainsFunc(policy.Spec.Ingress, func(i networkingv1.NetworkPolicyIngressRule) bool {
		return i.Ports[0].Port.IntVal == 8885 && len(i.From) == 0
	}) {
		t.Errorf("Clients aren't let in under their own addresses: %+v", policy.Spec.Ingress)
	}
	r = renderChart(t, "--set", "server.service.type=LoadBalancer,server.service.externalTrafficPolicy=Local")
	if s := decodeObject[corev1.Service](t, r.mustFind(t, "Service", "rollcall")); s.Spec.ExternalTrafficPolicy != corev1.ServiceExternalTrafficPolicyLocal {
		t.Errorf("The Service is %+v", s.Spec)
	}
}

func decodeObject[T any](t *testing.T, o *unstructured.Unstructured) *T {
	t.Helper()
	into := new(T)
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, into); err != nil {
		t.Fatal(err)
	}
	return into
}
