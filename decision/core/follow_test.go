package core_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/presence"
	"github.com/rollcall-dev/rollcall/internal/affinity"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// newFollowingCluster is newSeveringCluster with followEndpoints and handovers, also to the last pod.
func newFollowingCluster(t *testing.T, pods int) *restartCluster {
	w := newSeveringCluster(t, pods, v1alpha1.ModeAutomatic)
	w.editPresence(func(p *v1alpha1.Presence) {
		s := p.Spec.Servers
		s.FollowEndpoints, s.Failover.Handover, s.Failover.HandoverToLastPod = &v1alpha1.FollowEndpointsPolicy{}, v1alpha1.HandoverHTTP, true
	})
	return w
}

func (w *restartCluster) editPresence(edit func(*v1alpha1.Presence)) {
	w.presence = w.presence.DeepCopy()
	w.presence.Generation++
	edit(w.presence)
	w.apply(core.ObjectUpdate{Presence: w.presence})
	w.runFor(500 * time.Millisecond)
}

// removeEndpoint shows the first pod as not ready in the EndpointSlice.
func (w *restartCluster) removeEndpoint() {
	slice := &discoveryv1.EndpointSlice{ObjectMeta: shopObject("app")}
	slice.Labels = map[string]string{discoveryv1.LabelServiceName: "app", discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"}
	for i, p := range w.running {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			TargetRef: &corev1.ObjectReference{UID: p.UID}, Conditions: discoveryv1.EndpointConditions{Ready: new(i > 0)},
		})
	}
	w.apply(core.EndpointSliceUpdate{Slice: slice})
}

func TestTheStatusSaysWhetherTheSeverersFollowEndpoints(t *testing.T) {
	for name, c := range map[string]struct {
		edit          func(*v1alpha1.Presence)
		follows       bool
		reason, words string
	}{
		"Automatic":    {func(*v1alpha1.Presence) {}, true, "", "move the clients"},
		"Advise":       {func(p *v1alpha1.Presence) { p.Spec.Servers.Failover.Mode = v1alpha1.ModeAdvise }, false, v1alpha1.ReasonModeAdvise, "isn't Automatic"},
		"observe only": {func(p *v1alpha1.Presence) { p.Spec = cluster.ObserveOnly(p, "system").Spec }, false, v1alpha1.ReasonModeAdvise, "isn't Automatic"},
		"paused":       {func(p *v1alpha1.Presence) { p.Annotations = map[string]string{v1alpha1.PausedAnnotation: ""} }, false, v1alpha1.ReasonPaused, "paused"},
		"no severing":  {func(p *v1alpha1.Presence) { p.Spec.Servers.Failover.Sever.Mode = v1alpha1.SeverOff }, false, v1alpha1.ReasonCannotFollow, "to Paced"},
		"no handover":  {func(p *v1alpha1.Presence) { p.Spec.Servers.Failover.Handover = "" }, true, v1alpha1.ReasonCannotFollow, "closeAfter"},
		"only closeAfter": {func(p *v1alpha1.Presence) {
			p.Spec.Servers.Failover.Handover, p.Spec.Servers.FollowEndpoints.CloseAfter = "", &metav1.Duration{}
		}, true, "", "move the clients"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFollowingCluster(t, 3)
			w.editPresence(c.edit)
			w.wantCondition(c.reason, v1alpha1.ConditionClientsFollow, c.words)
			w.wantFollows(c.follows)
			if presence.UninstalledStatus(w.presence, w.now).FollowsEndpoints {
				t.Error("the severers follow endpoints after an uninstall")
			}
		})
	}
}

func (w *restartCluster) wantFollows(want bool) {
	w.t.Helper()
	if got := w.presence.Status.FollowsEndpoints; got != want {
		w.t.Fatalf("status.followsEndpoints is %v, want %v", got, want)
	}
}

func TestAPauseEndsTheFollowingButNeitherANewLeaderNorTheBrakeDoes(t *testing.T) {
	w := newFollowingCluster(t, 3)
	w.StartController()
	w.runFor(500 * time.Millisecond)
	w.wantFollows(true)
	for _, p := range w.running {
		w.report(p, wire.ProbeHung)
	}
	w.runFor(20 * time.Second)
	w.wantFollows(true)
	w.apply(core.FailoverPauseUpdate{Put: map[string]record.FailoverPause{"": {PausedBy: "a test"}}})
	w.runFor(500 * time.Millisecond)
	w.wantFollows(false)
}

func TestTheStatusSaysThatAnIngressKeepsClients(t *testing.T) {
	w := newFollowingCluster(t, 3)
	w.apply(core.IngressUpdate{Namespace: "shop", Name: "front", Ingress: &affinity.Ingress{Annotation: "cookie", Backends: []affinity.Backend{{Service: "app"}}}})
	w.runFor(time.Second)
	w.wantCondition("", v1alpha1.ConditionClientsFollow, "of Ingress front, so its clients stay")
}

func TestTheStatusKnowsTheLoadBalancerOfAnIngress(t *testing.T) {
	w := newFollowingCluster(t, 3)
	w.apply(core.IngressUpdate{Namespace: "shop", Name: "front", Ingress: affinity.OfIngress(&networkingv1.Ingress{
		Annotations: map[string]string{"alb.ingress.kubernetes.io/target-type": "ip"},
		Spec:        networkingv1.IngressSpec{DefaultBackend: &networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "app"}}},
	})})
	w.runFor(time.Second)
	w.wantCondition("", v1alpha1.ConditionDiverted, "AWS")
}

func TestFollowingEndpointsNeedsASeverer(t *testing.T) {
	w := newRestartCluster(t, restartSetup{pods: 3, changeSpec: func(s *v1alpha1.ServersSpec) {
		s.Failover.Sever.Mode, s.FollowEndpoints = v1alpha1.SeverPaced, &v1alpha1.FollowEndpointsPolicy{CloseAfter: &metav1.Duration{}}
	}})
	w.wantCondition(v1alpha1.ReasonNoSeverer, v1alpha1.ConditionClientsFollow, "no severer")
}

func TestOneOfTwoPodsHandsOverOnlyOnRequest(t *testing.T) {
	w := newFollowingCluster(t, 2)
	w.wantCondition("", v1alpha1.ConditionHealthy, "alive")
	w.report(w.running[0], wire.ProbeHung)
	w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbeInputUnread, Connections: new(10)})
	w.runFor(time.Second)
	w.removeEndpoint()
	w.runFor(time.Second)
	w.wantFailover(v1alpha1.ReasonMoving, "")
	if o := w.failover.Status.Sever; o == nil || !o.Handover.ToLastPod || o.Handover.ReceiverUID != "app-1" || o.Handover.RequestsPerSecond == 0 {
		t.Fatalf("got the order %+v, want a handover to the last pod", o)
	}
	w.editPresence(func(p *v1alpha1.Presence) { p.Spec.Servers.Failover.HandoverToLastPod = false })
	w.wantCondition(v1alpha1.ReasonOverloaded, v1alpha1.ConditionKernelAsked, "handoverToLastPod")
	if o := w.failover.Status.Sever; o.Handover != (v1alpha1.HandoverOrder{}) {
		t.Errorf("got the order %+v, want no handover", o)
	}
}
