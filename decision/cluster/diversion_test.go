package cluster

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestLabelModeNeedsServicesThatSelectLabel(t *testing.T) {
	pod := func(name, accepting string) corev1.Pod {
		p := corev1.Pod{
			Namespace: "shop", Name: name, Labels: map[string]string{"app": "web"},
			Spec: corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{
				{Name: "web", ContainerPort: 8080}, {Name: "metrics", ContainerPort: 9090},
			}}}},
		}
		if accepting != "" {
			p.Labels[v1alpha1.AcceptingLabel] = accepting
		}
		return p
	}
	service := func(name string, selectsLabel bool, target intstr.IntOrString) corev1.Service {
		s := corev1.Service{Name: name, Spec: corev1.ServiceSpec{
			ClusterIP: "10.96.0.7", Selector: map[string]string{"app": "web"},
			Ports: []corev1.ServicePort{{Port: 8080, TargetPort: target}},
		}}
		if selectsLabel {
			s.Spec.Selector[v1alpha1.AcceptingLabel] = "true"
		}
		return s
	}
	web, metrics := intstr.FromString("web"), intstr.FromString("metrics")
	headless, other, external := service("web-pods", false, web), service("shop", true, web), service("outside", false, web)
	headless.Spec.ClusterIP = corev1.ClusterIPNone
	followingPods := service("web-pods", true, web)
	followingPods.Spec.ClusterIP = corev1.ClusterIPNone
	other.Spec.Selector["app"] = "shop"
	external.Spec.Selector = nil
	both := []corev1.Pod{pod("web-0", "true"), pod("web-1", "false")}
	for _, c := range []struct {
		name      string
		pods      []corev1.Pod
		services  []corev1.Service
		canDivert bool // whether clients can be moved off pods with the label
		reason    string
	}{
		{"the Service selects the label", both, []corev1.Service{service("web", true, web)}, true, v1alpha1.ReasonDiverted},
		{"the Service uses the number of the port", both, []corev1.Service{service("web", true, intstr.FromInt32(8080))}, true, v1alpha1.ReasonDiverted},
		{"the Service has no target port", both, []corev1.Service{service("web", true, intstr.IntOrString{})}, true, v1alpha1.ReasonDiverted},
		{"there is no Service", both, nil, false, v1alpha1.ReasonNoService},
		{"the Services have no selector or route to other pods", both, []corev1.Service{other, external}, false, v1alpha1.ReasonNoService},
		{"the Service routes to another port", both, []corev1.Service{service("web", true, metrics)}, false, v1alpha1.ReasonNoService},
		{"one of two Services doesn't select the label", both, []corev1.Service{service("web", true, web), service("old", false, web)}, false, v1alpha1.ReasonNotFollowing},
		{"a Service that doesn't select the label routes to another port", both, []corev1.Service{service("web", true, web), service("metrics", false, metrics)}, true, v1alpha1.ReasonOtherPortNotDiverted},
		{"a headless Service doesn't select the label", both, []corev1.Service{service("web", true, web), headless}, true, v1alpha1.ReasonHeadlessService},
		{"there is only a headless Service", both, []corev1.Service{headless}, false, v1alpha1.ReasonNoService},
		{"a headless Service selects the label", both, []corev1.Service{followingPods}, true, v1alpha1.ReasonDiverted},
		{"the Service selects the label, and no pod has it", []corev1.Pod{pod("web-0", ""), pod("web-1", "")}, []corev1.Service{service("web", true, web)}, true, v1alpha1.ReasonNoEndpoints},
		{"a Service for another port selects the label, and no pod has it", []corev1.Pod{pod("web-0", ""), pod("web-1", "")}, []corev1.Service{service("web", false, web), service("metrics", true, metrics)}, false, v1alpha1.ReasonNoEndpoints},
		{"the only pod with the label is out of service", []corev1.Pod{pod("web-0", "false"), pod("web-1", "")}, []corev1.Service{service("web", true, web)}, true, v1alpha1.ReasonNoEndpoints},
		{"all pods are out of service", []corev1.Pod{pod("web-0", "false"), pod("web-1", "false")}, []corev1.Service{service("web", true, web)}, true, v1alpha1.ReasonDiverted},
		{"a pod doesn't have the label", []corev1.Pod{pod("web-0", "true"), pod("web-1", "")}, []corev1.Service{service("web", true, web)}, true, v1alpha1.ReasonNotLabelled},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := diversionForMode(v1alpha1.DivertLabel, pointersTo(c.pods), pointersTo(c.services), web)
			if _, reason, message := divertedCondition(d); d.CanDivert() != c.canDivert || reason != c.reason || message == "" {
				t.Errorf("got possible %v with %s: %s; want %v with %s", d.CanDivert(), reason, message, c.canDivert, c.reason)
			}
			if c.reason == v1alpha1.ReasonNotLabelled && !slices.Equal(d.PodsMissingLabelOrGate, []string{"web-1"}) {
				t.Errorf("got pods without the label %v, want web-1", d.PodsMissingLabelOrGate)
			}
		})
	}
}

func TestServicesWithSessionAffinityAreFound(t *testing.T) {
	pod := corev1.Pod{Namespace: "shop", Name: "web-0", Labels: map[string]string{"app": "web"}}
	pod.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{{ContainerPort: 8080}, {ContainerPort: 9090}}}}
	var all []corev1.Service
	for name, port := range map[string]int32{"web": 8080, "metrics": 9090, "plain": 8080} {
		s := corev1.Service{Name: name}
		s.Spec.Selector, s.Spec.Ports = map[string]string{"app": "web"}, []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(port)}}
		if name != "plain" {
			s.Spec.SessionAffinity = corev1.ServiceAffinityClientIP
		}
		all = append(all, s)
	}
	for _, mode := range []v1alpha1.DivertMode{v1alpha1.DivertLabel, v1alpha1.DivertReadinessGate, v1alpha1.DivertNone} {
		d := diversionForMode(mode, []*corev1.Pod{&pod}, pointersTo(all), intstr.FromInt32(8080))
		d.detectAffinities([]*corev1.Pod{&pod}, pointersTo(all), intstr.FromInt32(8080), newLabelIndex(NewObjectCache()).findAffinity)
		if !slices.Equal(d.SessionAffinityServices, []string{"web"}) {
			t.Errorf("%s: %v", mode, d.SessionAffinityServices)
		}
	}
}

func TestReadinessGateModeNeedsGatesAndServices(t *testing.T) {
	pod := func(name, kind string, gated bool) corev1.Pod {
		p := corev1.Pod{
			Namespace: "shop", Name: name, Labels: map[string]string{"app": "web", "kind": kind},
			Spec: corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{
				{Name: "web", ContainerPort: 8080}, {Name: "metrics", ContainerPort: 9090},
			}}}},
		}
		if gated {
			p.Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: "else.where/ready"}, {ConditionType: v1alpha1.AcceptingGate}}
		}
		return p
	}
	service := func(name string, selector map[string]string, target string) corev1.Service {
		return corev1.Service{Name: name, Spec: corev1.ServiceSpec{
			ClusterIP: "10.96.0.7", Selector: selector, Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromString(target)}},
		}}
	}
	app := map[string]string{"app": "web"}
	web, metrics, blue := service("web", app, "web"), service("metrics", app, "metrics"), service("blue", map[string]string{"app": "web", "kind": "blue"}, "web")
	following := service("following", map[string]string{"app": "web", v1alpha1.AcceptingLabel: "true"}, "web")
	unready, peers, unreadyMetrics := service("unready", app, "web"), service("peers", app, "web"), service("unready-metrics", app, "metrics")
	unready.Spec.PublishNotReadyAddresses, peers.Spec.PublishNotReadyAddresses, unreadyMetrics.Spec.PublishNotReadyAddresses = true, true, true
	peers.Spec.ClusterIP = corev1.ClusterIPNone
	both := []corev1.Pod{pod("web-0", "blue", true), pod("web-1", "green", true)}
	labelled := pod("web-3", "green", true)
	labelled.Labels[v1alpha1.AcceptingLabel] = "true"
	ended := pod("web-2", "green", false)
	ended.Status.Phase = corev1.PodSucceeded
	for _, c := range []struct {
		name      string
		mode      v1alpha1.DivertMode
		forbidden bool
		pods      []corev1.Pod
		services  []corev1.Service
		canDivert bool // whether clients can be moved off pods with the gate
		reason    string
	}{
		{"all Services use the readiness of pods", v1alpha1.DivertReadinessGate, false, both, []corev1.Service{web, blue}, true, v1alpha1.ReasonDiverted},
		{"a Service selects the label, and the pods have it", v1alpha1.DivertReadinessGate, false, []corev1.Pod{labelled}, []corev1.Service{following}, true, v1alpha1.ReasonDiverted},
		{"a Service selects the label, and the pods don't have it", v1alpha1.DivertReadinessGate, false, both, []corev1.Service{following}, false, v1alpha1.ReasonNoEndpoints},
		{"a pod without the gate has ended", v1alpha1.DivertReadinessGate, false, append([]corev1.Pod{ended}, both...), []corev1.Service{web}, true, v1alpha1.ReasonDiverted},
		{"there is no Service", v1alpha1.DivertReadinessGate, false, both, nil, false, v1alpha1.ReasonNoService},
		{"the Service routes to another port", v1alpha1.DivertReadinessGate, false, both, []corev1.Service{metrics}, false, v1alpha1.ReasonNoService},
		{"a Service publishes pods that aren't Ready", v1alpha1.DivertReadinessGate, false, both, []corev1.Service{web, unready}, false, v1alpha1.ReasonNotFollowing},
		{"a headless Service publishes pods that aren't Ready", v1alpha1.DivertReadinessGate, false, both, []corev1.Service{web, peers}, true, v1alpha1.ReasonHeadlessService},
		{"a Service for another port publishes pods that aren't Ready", v1alpha1.DivertReadinessGate, false, both, []corev1.Service{web, unreadyMetrics}, true, v1alpha1.ReasonOtherPortNotDiverted},
		{"a pod doesn't have the gate", v1alpha1.DivertReadinessGate, false, []corev1.Pod{both[0], pod("web-1", "green", false)}, []corev1.Service{web}, true, v1alpha1.ReasonNotGated},
		{"the controller has no permission to set gates", v1alpha1.DivertReadinessGate, true, both, []corev1.Service{web}, false, v1alpha1.ReasonMayNotSetGates},
		{"the mode is None", v1alpha1.DivertNone, false, both, []corev1.Service{web}, false, v1alpha1.ReasonNotAsked},
		{"the mode is None, and a Service has no endpoints", v1alpha1.DivertNone, false, both, []corev1.Service{web, following}, false, v1alpha1.ReasonNoEndpoints},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := diversionForMode(c.mode, pointersTo(c.pods), pointersTo(c.services), intstr.FromString("web"))
			d.ModeUnavailable = c.forbidden
			diverted, reason, message := divertedCondition(d)
			if d.CanDivert() != c.canDivert || reason != c.reason || message == "" || diverted != (reason == v1alpha1.ReasonDiverted || reason == v1alpha1.ReasonHeadlessService || reason == v1alpha1.ReasonOtherPortNotDiverted) {
				t.Errorf("got possible %v with %s: %s; want %v with %s", d.CanDivert(), reason, message, c.canDivert, c.reason)
			}
			if c.reason == v1alpha1.ReasonNotGated && !slices.Equal(d.PodsMissingLabelOrGate, []string{"web-1"}) {
				t.Errorf("got pods without the gate %v, want web-1", d.PodsMissingLabelOrGate)
			}
		})
	}
	d := diversionForMode(v1alpha1.DivertReadinessGate, pointersTo(append(both, labelled)), pointersTo([]corev1.Service{web, metrics, blue, unready, following}), intstr.FromString("web"))
	three := []string{"shop/web-0", "shop/web-1", "shop/web-3"}
	want := map[string][]string{"web": three, "metrics": three, "blue": {"shop/web-0"}, "following": {"shop/web-3"}}
	if diff := cmp.Diff(want, d.PodsByService); diff != "" {
		t.Errorf("wrong pods per Service while they are Ready: %s", diff)
	}
}

func TestMessageNamesPortThatNoPodHas(t *testing.T) {
	named := corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: 80}}}}}}
	for _, mode := range []v1alpha1.DivertMode{"", v1alpha1.DivertLabel, v1alpha1.DivertReadinessGate} {
		for port, wantNamed := range map[string]bool{"web": false, "wbe": true} {
			_, reason, message := divertedCondition(diversionForMode(mode, []*corev1.Pod{&named, {}}, nil, intstr.FromString(port)))
			if (reason == v1alpha1.ReasonNoPort) != wantNamed || strings.Contains(message, strconv.Quote(port)) != wantNamed {
				t.Errorf("mode %s, port %s: got %s: %s", mode, port, reason, message)
			}
		}
	}
}

func TestPodsLeaveServiceByLabelOrReadinessGate(t *testing.T) {
	label := Diversion{DivertMode: v1alpha1.DivertLabel, DivertableServices: []string{"web"}}
	gate, none, unset := label, label, label
	gate.DivertMode, none.DivertMode, unset.DivertMode = v1alpha1.DivertReadinessGate, v1alpha1.DivertNone, ""
	forbidden := gate
	forbidden.ModeUnavailable = true
	in := Pod{HasAcceptingLabel: true, AcceptingLabelValue: "true", HasReadinessGate: true, ReadinessGateStatus: corev1.ConditionTrue}
	byLabel, byGate, neither := in, in, in
	byLabel.AcceptingLabelValue, byGate.ReadinessGateStatus = "false", corev1.ConditionFalse
	neither.HasAcceptingLabel, neither.AcceptingLabelValue, neither.HasReadinessGate, neither.ReadinessGateStatus = false, "", false, ""
	for _, c := range []struct {
		name                                  string
		d                                     Diversion
		pod                                   Pod
		canDivertFrom, outOfService, routable bool
	}{
		{"mode Label, in service", label, in, true, false, true},
		{"mode Label, out of service", label, byLabel, true, true, true},
		{"mode Label, with a gate that is false", label, byGate, true, false, true},
		{"mode Label, without the label", label, neither, false, false, false},
		{"without a mode, out of service by its label", unset, byLabel, true, true, true},
		{"mode ReadinessGate, in service", gate, in, true, false, true},
		{"mode ReadinessGate, out of service", gate, byGate, true, true, true},
		{"mode ReadinessGate, with a label that is false", gate, byLabel, true, false, true},
		{"mode ReadinessGate, without the gate", gate, neither, false, false, true},
		{"mode ReadinessGate, without the permission", forbidden, byGate, false, false, true},
		{"mode None, with a label that is false", none, byLabel, false, false, true},
		{"mode None, without the label", none, neither, false, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			if canDivertFrom, outOfService, routable := c.d.CanDivertFrom(c.pod), c.d.IsOutOfService(c.pod, NewEndpointSlices()), c.d.IsRoutable(c.pod); canDivertFrom != c.canDivertFrom || outOfService != c.outOfService || routable != c.routable {
				t.Errorf("got CanDivertFrom %v, IsOutOfService %v, IsRoutable %v", canDivertFrom, outOfService, routable)
			}
		})
	}
}
