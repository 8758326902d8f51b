package sever

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestFindsServicesThatMustStopRoutingToPod(t *testing.T) {
	service := func(name string, selector map[string]string) corev1.Service {
		return corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{Selector: selector}}
	}
	app := map[string]string{"app": "broker"}
	unready := service("unready", app)
	unready.Spec.PublishNotReadyAddresses = true
	all := []corev1.Service{
		service("plain", app), unready, service("others", map[string]string{"app": "web"}), service("outside", nil),
		service("following", map[string]string{"app": "broker", v1alpha1.AcceptingLabel: "true"}),
	}
	for _, c := range []struct {
		mode   v1alpha1.DivertMode
		labels map[string]string
		want   []string
	}{
		{"", newTestPod().Labels, []string{"following"}},
		{v1alpha1.DivertLabel, newTestPod().Labels, []string{"following"}},
		{v1alpha1.DivertReadinessGate, app, []string{"plain"}},
		{v1alpha1.DivertReadinessGate, map[string]string{"app": "broker", v1alpha1.AcceptingLabel: "true"}, []string{"plain", "following"}},
		{v1alpha1.DivertReadinessGate, nil, nil},
	} {
		pod := newTestPod()
		pod.Labels = c.labels
		if got := servicesThatExcludePod(pod, all, c.mode); !slices.Equal(got, c.want) {
			t.Errorf("mode %q, pod with labels %v: got Services %v, want %v", c.mode, c.labels, got, c.want)
		}
	}
}

func TestEndpointSlicesRoutingToPodAreDetected(t *testing.T) {
	slice := func(uid string, ready *bool) []discoveryv1.EndpointSlice {
		return []discoveryv1.EndpointSlice{{Endpoints: []discoveryv1.Endpoint{
			{Addresses: []string{"10.0.0.9"}},
			{TargetRef: &corev1.ObjectReference{UID: types.UID(uid)}, Conditions: discoveryv1.EndpointConditions{Ready: ready}},
		}}}
	}
	for _, c := range []struct {
		name            string
		slices          []discoveryv1.EndpointSlice
		byLabel, byGate bool
	}{
		{"no EndpointSlice", nil, false, false},
		{"an endpoint of another pod", slice("pod-2", nil), false, false},
		{"an endpoint without conditions", slice("pod-1", nil), true, true},
		{"a ready endpoint", slice("pod-1", new(true)), true, true},
		{"an endpoint that isn't ready", slice("pod-1", new(false)), true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if endpointsRouteTo(c.slices, newTestPod(), "") != c.byLabel || endpointsRouteTo(c.slices, newTestPod(), v1alpha1.DivertReadinessGate) != c.byGate {
				t.Errorf("want routed by label %v, by readiness gate %v; at least one of them is wrong", c.byLabel, c.byGate)
			}
		})
	}
}
