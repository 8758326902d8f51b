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
func (env *testEnv) createPlainService() (pods []*fakeServer, read func() *discoveryv1.EndpointSlice) {
	env.t.Helper()
	env.divertsInSlices = true
	env.createServiceSelecting("web", map[string]string{"app": "web"})
	slice := &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4,
		Namespace: env.namespace, Name: "web-abc",
		Labels: map[string]string{discoveryv1.LabelServiceName: "web", discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"}}
	for i := range 3 {
		node := fmt.Sprintf("far-%d", i)
		pods = append(pods, env.createServicePod(fmt.Sprintf("web-%d", i), node))
		env.reportFromZones(pods[i], wire.ProbeOK, agentZones...)
		env.reportFromSeverer(node, 1, pods[i], wire.ProbeOK, 100)
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{fmt.Sprintf("10.1.0.%d", i+1)}, TargetRef: &corev1.ObjectReference{UID: pods[i].pod.UID},
		})
	}
	env.create(slice)
	return pods, func() *discoveryv1.EndpointSlice {
		var now discoveryv1.EndpointSlice
		if err := env.api.Get(env.t.Context(), client.ObjectKeyFromObject(slice), &now); err != nil {
			env.t.Fatal(err)
		}
		return &now
	}
}

// This API server has no admission for EndpointSlices, so the test marks the endpoints itself.
func TestConnectionsAreClosedOnlyAfterTheEndpointIsOut(t *testing.T) {
	env := newTestEnv(t, 0)
	pods, slice := env.createPlainService()
	env.createWebPresence(func(p *v1alpha1.FailoverPolicy) { p.Sever.After = &metav1.Duration{} })
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("the status says that admission doesn't work", func() bool {
		return hasCondition(env.getPresence("web"), v1alpha1.ConditionDiverted, "False", v1alpha1.ReasonNoAdmission)
	})
	annotation := v1alpha1.OutOfServiceAnnotation(env.namespace)
	if s := slice(); s.Annotations[annotation] != "" {
		t.Fatalf("the test of admission has changed the slice: %v", s.Annotations)
	}
	ordered := func() bool {
		all := env.listFailovers()
		return len(all) == 1 && all[0].Status.Sever != nil && all[0].Status.Sever.Divert == v1alpha1.DivertEndpointSlice
	}
	env.reportFromZones(pods[1], wire.ProbeHung, agentZones...)
	env.eventually("the slice names the pod", func() bool { return slice().Annotations[annotation] == string(pods[1].pod.UID) })
	env.consistently("the severer gets no order while the endpoint is ready", time.Second, func() bool { return !ordered() })
	env.eventually("admission marks the endpoint", func() bool {
		return env.api.Update(t.Context(), webhook.MarkOutOfService(slice(), env.namespace)) == nil
	})
	env.eventually("the severer gets an order", ordered)
	if env.acceptingLabel("web-1") != "true" {
		t.Error("the pod's label has changed, too")
	}
	env.reportFromZones(pods[1], wire.ProbeOK, agentZones...)
	env.eventually("Kubernetes is asked to restore the endpoint", func() bool {
		s := slice()
		return len(s.Annotations) == 0 && s.Labels[v1alpha1.ResyncLabel] != ""
	})
}

func TestTheStatusShowsTheDeadline(t *testing.T) {
	env := newTestEnv(t, 0)
	env.createPlainService()
	env.createWebPresence(func(p *v1alpha1.FailoverPolicy) { p.Mode = v1alpha1.ModeAdvise })
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	after := func() time.Duration {
		if s := env.getPresence("web").Status.Sever; s != nil {
			return s.After.Duration
		}
		return -1
	}
	env.eventually("the status shows the default", func() bool { return after() == 30*time.Second })
	patch := []byte(`{"spec": {"servers": {"failover": {"sever": {"after": "2s"}}}}}`)
	if err := env.api.Patch(t.Context(), env.getPresence("web"), client.RawPatch("application/merge-patch+json", patch)); err != nil {
		t.Fatal(err)
	}
	env.eventually("the spec replaces the default", func() bool { return after() == 2*time.Second })
}
