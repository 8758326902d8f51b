package sever

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/severer/routes"
)

func TestFindsServicesThatMustStopRoutingToPod(t *testing.T) {
	service := func(name string, selector map[string]string) routes.Service {
		return routes.Service{Service: &corev1.Service{Name: name, Spec: corev1.ServiceSpec{Selector: selector}}}
	}
	app := map[string]string{"app": "broker"}
	unready := service("unready", app)
	unready.Spec.PublishNotReadyAddresses = true
	all := []routes.Service{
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
		var got []string
		for _, s := range servicesThatExcludePod(pod, all, c.mode) {
			got = append(got, s.Name)
		}
		if !slices.Equal(got, c.want) {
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
			s := routes.Service{Slices: c.slices}
			if stillRoutesTo(s, newTestPod(), "") != c.byLabel || stillRoutesTo(s, newTestPod(), v1alpha1.DivertReadinessGate) != c.byGate {
				t.Errorf("want routed by label %v, by readiness gate %v; at least one of them is wrong", c.byLabel, c.byGate)
			}
		})
	}
}

func TestClientsStayUnlessTheirServiceHasAnotherPod(t *testing.T) {
	pod := newTestPod()
	service := func(port int32, isPeerReady bool, changes ...func(*corev1.ServiceSpec)) routes.Service {
		s := &corev1.Service{Spec: corev1.ServiceSpec{Selector: map[string]string{"app": pod.Labels["app"]}, Ports: []corev1.ServicePort{{Port: port}}}}
		for _, change := range changes {
			change(&s.Spec)
		}
		return routes.Service{Service: s, Slices: []discoveryv1.EndpointSlice{{Ports: []discoveryv1.EndpointPort{{Port: &port}}, Endpoints: []discoveryv1.Endpoint{
			{Addresses: []string{"10.0.0.1"}, TargetRef: &corev1.ObjectReference{UID: pod.UID}, Conditions: discoveryv1.EndpointConditions{Ready: new(false)}},
			{Addresses: []string{"10.0.0.2"}, NodeName: new("another node"), Conditions: discoveryv1.EndpointConditions{Ready: &isPeerReady}},
		}}}}
	}
	internalLocal := func(s *corev1.ServiceSpec) { s.InternalTrafficPolicy = new(corev1.ServiceInternalTrafficPolicyLocal) }
	externalLocal := func(s *corev1.ServiceSpec) { s.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal }
	ofOtherPods := func(s *corev1.ServiceSpec) { s.Selector = map[string]string{"app": "another"} }
	order := &v1alpha1.SeverOrder{After: &metav1.Duration{Duration: time.Second}, Divert: v1alpha1.DivertEndpointSlice}
	for _, c := range []struct {
		name     string
		other    routes.Service
		wantStay bool
	}{
		{"a second Service with a ready pod", service(1883, true), false},
		{"a Service for the primary alone", service(1883, false), true},
		{"such a Service for another port", service(9090, false), false},
		{"such a Service that no longer selects the pod", service(1883, false, ofOtherPods), false},
		{"a Service that keeps its clients on their node", service(1883, true, internalLocal), true},
		{"a load balancer that chooses another node", service(1883, true, externalLocal), false},
	} {
		c.other.Name = "other"
		obstacle := findObstacles(pod, []routes.Service{service(1883, true), c.other}, nil, order)[routeKey{"other", 1883}]
		if stays := obstacle != ""; stays != c.wantStay {
			t.Errorf("%s: got the obstacle %q, want one: %t", c.name, obstacle, c.wantStay)
		}
	}
	if obstacles := findObstacles(pod, []routes.Service{service(1883, false)}, nil, &v1alpha1.SeverOrder{Divert: order.Divert}); len(obstacles) > 0 {
		t.Errorf("a heartbeat server's own Service keeps its clients: %v", obstacles)
	}
}

func TestAPrimaryWhoseOperatorWritesItsEndpointKeepsItsClients(t *testing.T) {
	pod := newTestPod()
	pod.Status.PodIPs = []corev1.PodIP{{IP: "10.0.0.1"}}
	slice := func(service, manager string, port int32, addresses ...string) *discoveryv1.EndpointSlice {
		s := &discoveryv1.EndpointSlice{Ports: []discoveryv1.EndpointPort{{Port: &port}}}
		s.Namespace, s.Name, s.Labels = pod.Namespace, service, map[string]string{discoveryv1.LabelServiceName: service, discoveryv1.LabelManagedBy: manager}
		for _, a := range addresses {
			s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{Addresses: []string{a}})
		}
		return s
	}
	k := &kubeCluster{api: &kube.API{Client: fake.NewClientBuilder().WithObjects(
		slice("primary", "an-operator", 5432, "10.0.0.1"), slice("all", "an-operator", 8008, "10.0.0.1", "10.0.0.2"),
		slice("another", "an-operator", 9090, "10.0.0.2"), slice("selecting", "endpointslice-controller.k8s.io", 9187, "10.0.0.1"),
	).Build()}}
	services, err := k.readServicesWithoutSelector(t.Context(), pod)
	obstacles := findObstacles(pod, services, nil, &v1alpha1.SeverOrder{After: &metav1.Duration{}})
	if err != nil || len(obstacles) != 1 || obstacles[routeKey{"primary", 5432}] == "" {
		t.Errorf("got the obstacles %v and the error %v, want one for the primary's port", obstacles, err)
	}
}
