package chart

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
)

func TestSeverersReachTheControllersDirectory(t *testing.T) {
	t.Parallel()
	for profile, want := range map[string]struct {
		component string
		port      int32
	}{"small": {"server", 8090}, "full": {"controller", 8080}} {
		r := renderChart(t, "--values", writeValuesFile(t, "{profile: "+profile+", networkPolicies: {http: [{ipBlock: {cidr: 10.0.0.0/24}}]}}"))
		service := decodeObject[corev1.Service](t, r.mustFind(t, "Service", "rollcall-controller")).Spec
		if service.Selector["app.kubernetes.io/component"] != want.component || service.Ports[0].Port != 8080 || service.PublishNotReadyAddresses {
			t.Errorf("%s: the Service is %+v", profile, service)
		}
		rule := decodeObject[networkingv1.NetworkPolicy](t, r.mustFind(t, "NetworkPolicy", "rollcall-controller")).Spec.Ingress[0]
		if rule.Ports[0].Port.IntVal != want.port || !slices.ContainsFunc(rule.From, func(p networkingv1.NetworkPolicyPeer) bool {
			return p.PodSelector != nil && p.PodSelector.MatchLabels["app.kubernetes.io/component"] == "sever"
		}) {
			t.Errorf("%s: the NetworkPolicy admits %+v", profile, rule)
		}
	}
}
