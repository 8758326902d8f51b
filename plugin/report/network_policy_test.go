package report

import (
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func webState() PolicyState {
	pod := func(name, track string) corev1.Pod {
		return corev1.Pod{Name: name, Labels: map[string]string{"app": "web", "track": track}}
	}
	return PolicyState{SystemNamespace: "rollcall-system", Pods: []corev1.Pod{pod("web-0", "stable"), pod("web-1", "canary")}, Presence: &v1alpha1.Presence{
		Namespace: "shop", Name: "web",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}, Port: intstr.FromInt32(8080), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
		}},
	}}
}

func mustPlan(t *testing.T, s PolicyState) PolicyPlan {
	t.Helper()
	p, err := NewPolicyPlan(s)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPoliciesSelectOnlyPodsThatAreIsolatedAlready(t *testing.T) {
	policy := func(name string, selector labels.Set, types ...networkingv1.PolicyType) []networkingv1.NetworkPolicy {
		return []networkingv1.NetworkPolicy{{Name: name, Spec: networkingv1.NetworkPolicySpec{PodSelector: metav1.LabelSelector{MatchLabels: selector}, PolicyTypes: types}}}
	}
	const whole = "rollcall-agents-web app=web"
	stable, canary := policy("a", labels.Set{"track": "stable"}), policy("b", labels.Set{"track": "canary"})
	for _, tt := range []struct {
		name          string
		existing      []networkingv1.NetworkPolicy
		want          string
		blocksClients bool
		notes         int
	}{
		{"a policy selects the whole namespace", policy("deny", nil), whole, false, 0},
		{"a policy has the selector of the Presence", policy("web", labels.Set{"app": "web"}), whole, false, 0},
		{"a policy selects some pods", stable, "rollcall-agents-web-a app=web,track=stable", false, 1},
		{"two policies select all of today's pods", append(stable, canary...), "rollcall-agents-web-a app=web,track=stable; rollcall-agents-web-b app=web,track=canary", false, 0},
		{"there is no policy", nil, "", true, 0},
		{"a policy selects other pods", policy("db", labels.Set{"app": "db"}), "", true, 0},
		{"a policy only restricts egress", policy("out", nil, networkingv1.PolicyTypeEgress), "", true, 0},
		{"only an earlier output selects the pods", mustPlan(t, webState()).Unsafe, "", true, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := webState()
			s.Policies = tt.existing
			p := mustPlan(t, s)
			var all []string
			for _, n := range p.Policies {
				all = append(all, n.Name+" "+metav1.FormatLabelSelector(&n.Spec.PodSelector))
			}
			if got := strings.Join(all, "; "); got != tt.want || (p.Unsafe != nil) != tt.blocksClients || len(p.Notes) != tt.notes {
				t.Errorf("got %q, Unsafe %v, notes %q", got, p.Unsafe, p.Notes)
			}
		})
	}
}

func TestRuleAllowsTheAgentsOnTheProbedPorts(t *testing.T) {
	probe := func(p v1alpha1.ProbeSpec) func(*PolicyState) {
		return func(s *PolicyState) { s.Presence.Spec.Servers.Probe = p }
	}
	http, metrics := &v1alpha1.HTTPProbe{}, &v1alpha1.ProgressProbe{Port: new(intstr.FromInt32(9090))}
	hostAgent := func(s *PolicyState) {
		s.Agents = []corev1.Pod{{Spec: corev1.PodSpec{HostNetwork: true}, Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: "192.0.2.1"}, {IP: "2001:db8::1"}}}}}
	}
	for _, tt := range []struct {
		name   string
		change func(*PolicyState)
		want   string
	}{
		{"the probe uses the port of the clients", func(*PolicyState) {}, "8080"},
		{"health check and metrics have their own ports", probe(v1alpha1.ProbeSpec{HTTP: http, Port: new(intstr.FromString("health")), Progress: metrics}), "health 9090"},
		{"health check and metrics share a port", probe(v1alpha1.ProbeSpec{HTTP: http, Progress: &v1alpha1.ProgressProbe{}}), "8080"},
		{"the named port of a sidecar also gets its number", func(s *PolicyState) {
			s.Presence.Spec.Servers.Port = intstr.FromString("proxy")
			for i := range s.Pods {
				s.Pods[i].Spec.InitContainers = []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "proxy", ContainerPort: 8443}, {ContainerPort: 9901}}}}
			}
		}, "proxy 8443"},
		{"there is no health check", probe(v1alpha1.ProbeSpec{Progress: metrics}), "9090"},
		{"the agents use hostNetwork", hostAgent, "8080 192.0.2.1/32 2001:db8::1/128"},
		{"the user names the network of the nodes", func(s *PolicyState) {
			hostAgent(s)
			s.NodeNetworks = []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24")}
		}, "8080 192.0.2.0/24"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := webState()
			tt.change(&s)
			rule := mustPlan(t, s).Unsafe[0].Spec.Ingress[0]
			var all []string
			for _, p := range rule.Ports {
				all = append(all, p.Port.String())
			}
			for _, peer := range rule.From[1:] {
				all = append(all, peer.IPBlock.CIDR)
			}
			if got := strings.Join(all, " "); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
