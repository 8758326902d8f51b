package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/affinity"
)

func TestRoutedServicesFollowIngressesAndRoutes(t *testing.T) {
	b, app := NewInventoryBuilder(NewObjectCache(), v1alpha1.Installation{Namespace: "rc"}, AdmissionFeatures{}), map[string]string{"app": "web"}
	b.Apply(&v1alpha1.Presence{Namespace: "shop", Name: "web", Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: app}, Probe: v1alpha1.ProbeSpec{Kernel: &v1alpha1.KernelProbe{}},
	}}}, false)
	b.Apply(&corev1.Pod{Namespace: "shop", Name: "web-0", Labels: app}, false)
	putService := func(name string, selector, annotations map[string]string) {
		s := slimService(&corev1.Service{Namespace: "shop", Name: name, Annotations: annotations, Spec: corev1.ServiceSpec{Selector: selector}})
		if strings.Contains(fmt.Sprint(s.Annotations), "password") {
			t.Errorf("the cache keeps %v", s.Annotations)
		}
		b.Apply(s, false)
	}
	putService("web", app, nil)
	putService("api", app, nil)
	putService("unwatched", map[string]string{"app": "other"}, nil)
	ingress := func(service string) *affinity.Ingress {
		return &affinity.Ingress{IsPrimary: true, Backends: []affinity.Backend{{Service: service}}}
	}
	setRoute := func(effect affinity.Effect) {
		b.SetGatewayObject(affinity.Ref{Kind: "HTTPRoute", Namespace: "shop", Name: "api"}, &affinity.Object{Links: []affinity.Link{{Target: affinity.ServiceRef("shop", "api"), Effect: effect}}})
	}
	for _, step := range []struct {
		name   string
		change func()
		want   []string
	}{
		{"without routes", func() {}, nil},
		{"with an Ingress", func() { b.SetIngress("shop", "front", ingress("web")) }, []string{"web"}},
		{"with a route too", func() { setRoute(affinity.Balances) }, []string{"api", "web"}},
		{"while Ingresses are denied", func() { b.SetIngressesDenied(true) }, nil},
		{"after that", func() { b.SetIngressesDenied(false) }, []string{"api", "web"}},
		{"if another Service of the pods may be sticky", func() { setRoute(affinity.MayBind) }, nil},
		{"after that", func() { setRoute(affinity.Balances) }, []string{"api", "web"}},
		{"with a snippet on the Service", func() { putService("web", app, map[string]string{"haproxy.org/backend-config-snippet": "password"}) }, nil},
		{"after that", func() { putService("web", app, nil) }, []string{"api", "web"}},
		{"after the Ingress has moved on", func() { b.SetIngress("shop", "front", ingress("unwatched")) }, []string{"api"}},
	} {
		step.change()
		if got := b.Inventory().Presences[0].Diversion.RoutedServices; !slices.Equal(got, step.want) {
			t.Errorf("%s: got %v, want %v", step.name, got, step.want)
		}
	}
	if last := b.Inventory(); b.SetIngress("shop", "front", nil) || b.Inventory() != last {
		t.Error("the Ingress of an unwatched Service changes the inventory")
	}
}

func TestThePolicyKeyCoversOwnLabelsAndTheServiceAccount(t *testing.T) {
	keyOf := func(account string, labels map[string]string) uint64 {
		return PodOf(slimPod(&corev1.Pod{Labels: labels, Spec: corev1.PodSpec{ServiceAccountName: account}})).PolicyKey
	}
	key := keyOf("web", map[string]string{"app": "a", "tier": "b"})
	if keyOf("web", map[string]string{"app": "a", "tier": "b", "pod-template-hash": "1", v1alpha1.AcceptingLabel: "false"}) != key {
		t.Error("generated labels change the key")
	}
	for change, other := range map[string]uint64{
		"another account": keyOf("admin", map[string]string{"app": "a", "tier": "b"}),
		"swapped values":  keyOf("web", map[string]string{"app": "b", "tier": "a"}),
		"an empty label":  keyOf("web", map[string]string{"app": "a", "tier": "b", "canary": ""}),
	} {
		if other == key {
			t.Errorf("%s doesn't change the key", change)
		}
	}
}
