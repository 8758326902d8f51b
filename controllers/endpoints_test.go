package controllers

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/webhook"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// createPlainService creates three pods, a Service that knows nothing of Rollcall, and its EndpointSlice.
func (w *testEnv) createPlainService() (pods []*fakeServer, read func() *discoveryv1.EndpointSlice) {
	w.t.Helper()
	w.divertsInSlices = true
	w.createServiceSelecting("web", map[string]string{"app": "web"})
	slice := &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4, ObjectMeta: metav1.ObjectMeta{
		Namespace: w.namespace, Name: "web-abc",
		Labels: map[string]string{discoveryv1.LabelServiceName: "web", discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"},
	}}
	for i := range 3 {
		node := fmt.Sprintf("far-%d", i)
		pods = append(pods, w.createServicePod(fmt.Sprintf("web-%d", i), node))
		w.reportFromZones(pods[i], wire.ProbeOK, agentZones...)
		w.reportFromSeverer(node, 1, pods[i], wire.ProbeOK, 100)
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{fmt.Sprintf("10.1.0.%d", i+1)}, TargetRef: &corev1.ObjectReference{UID: pods[i].pod.UID},
		})
	}
	w.create(slice)
	return pods, func() *discoveryv1.EndpointSlice {
		var now discoveryv1.EndpointSlice
		if err := w.api.Get(w.t.Context(), client.ObjectKeyFromObject(slice), &now); err != nil {
			w.t.Fatal(err)
		}
		return &now
	}
}

// This API server has no admission for EndpointSlices, so the test marks the endpoints itself.
func TestConnectionsAreClosedOnlyAfterTheEndpointIsOut(t *testing.T) {
	w := newTestEnv(t, 0)
	pods, slice := w.createPlainService()
	w.createWebPresence(func(p *v1alpha1.FailoverPolicy) { p.Sever.After = &metav1.Duration{} })
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	w.eventually("the status says that admission doesn't work", func() bool {
		return hasCondition(w.getPresence("web"), v1alpha1.ConditionDiverted, "False", v1alpha1.ReasonNoAdmission)
	})
	annotation := v1alpha1.OutOfServiceAnnotation(w.namespace)
	if s := slice(); s.Annotations[annotation] != "" {
		t.Fatalf("the test of admission has changed the slice: %v", s.Annotations)
	}
	ordered := func() bool {
		all := w.listFailovers()
		return len(all) == 1 && all[0].Status.Sever != nil && all[0].Status.Sever.Divert == v1alpha1.DivertEndpointSlice
	}
	w.reportFromZones(pods[1], wire.ProbeHung, agentZones...)
	w.eventually("the slice names the pod", func() bool { return slice().Annotations[annotation] == string(pods[1].pod.UID) })
	w.consistently("the severer gets no order while the endpoint is ready", time.Second, func() bool { return !ordered() })
	w.eventually("admission marks the endpoint", func() bool {
		return w.api.Update(t.Context(), webhook.MarkOutOfService(slice(), w.namespace)) == nil
	})
	w.eventually("the severer gets an order", ordered)
	if w.acceptingLabel("web-1") != "true" {
		t.Error("the pod's label has changed, too")
	}
	w.reportFromZones(pods[1], wire.ProbeOK, agentZones...)
	w.eventually("Kubernetes is asked to restore the endpoint", func() bool {
		s := slice()
		return len(s.Annotations) == 0 && s.Labels[v1alpha1.ResyncLabel] != ""
	})
}

func TestALearnedPauseSurvivesARestart(t *testing.T) {
	w := newTestEnv(t, 0)
	pods, _ := w.createPlainService()
	w.createWebPresence(func(p *v1alpha1.FailoverPolicy) { p.Mode = v1alpha1.ModeAdvise })
	c, stop := w.startController("one")
	w.waitUntilReady(c)
	after := func() time.Duration {
		if s := w.getPresence("web").Status.Sever; s != nil {
			return s.After.Duration
		}
		return -1
	}
	w.eventually("the status shows the default", func() bool { return after() == 4*time.Second })
	w.reportFromZones(pods[1], wire.ProbeHung, agentZones...)
	w.eventually("the pod is Overloaded", func() bool { return len(w.listFailovers()) == 1 })
	w.consistently("nothing is learned before the pause ends", 4*time.Second, func() bool { return after() == 4*time.Second })
	w.reportFromZones(pods[1], wire.ProbeOK, agentZones...)
	w.eventually("the status shows a longer time", func() bool { return after() >= 7*time.Second })
	learned := after()

	stop()
	c, _ = w.startController("two")
	w.waitUntilReady(c)
	w.reportFromZones(pods[2], wire.ProbeHung, "a")
	w.eventually("the next controller has written the status", func() bool { return w.getPresence("web").Status.Counts.Suspect == 1 })
	if after() != learned {
		t.Errorf("the next controller waits for %v, want %v", after(), learned)
	}
	patch := []byte(`{"spec": {"servers": {"failover": {"sever": {"after": "2s"}}}}}`)
	if err := w.api.Patch(t.Context(), w.getPresence("web"), client.RawPatch("application/merge-patch+json", patch)); err != nil {
		t.Fatal(err)
	}
	w.eventually("the spec replaces what was learned", func() bool {
		return after() == 2*time.Second && w.getPresence("web").Status.Sever.LearnedAt == nil
	})
}
