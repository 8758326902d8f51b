package controllers

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/client_golang/prometheus/testutil"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/monitoring"
)

// createTenant creates a namespace with the Service and the Presence "web". It returns the Service's healthy pods.
func (env *testEnv) createTenant(namespace string, mode v1alpha1.FailoverMode) (pods []*fakeServer) {
	env.t.Helper()
	err := env.api.Create(env.t.Context(), &corev1.Namespace{Name: namespace})
	tenant := &testEnv{t: env.t, api: env.api, namespace: namespace}
	if err == nil {
		tenant.createServiceWithAcceptingLabel()
	} else if client.IgnoreAlreadyExists(err) != nil { // both stay on a borrowed control plane
		env.t.Fatal(err)
	}
	env.t.Cleanup(tenant.deleteTestObjects)
	for i := range 4 {
		node := fmt.Sprintf("%s-%d", namespace, i)
		pods = append(pods, tenant.createServicePod(fmt.Sprintf("web-%d", i), node))
		env.reportFromZones(pods[i], wire.ProbeOK, agentZones...)
		env.reportFromSeverer(node, 1, pods[i], wire.ProbeOK, 100)
	}
	tenant.createWebPresence(func(p *v1alpha1.FailoverPolicy) { p.Mode = mode })
	return pods
}

// Prometheus sees no value from before the Failovers, and never scrapes the first leader.
func TestTheFirstFailoverReachesTheOwnersChat(t *testing.T) {
	env := newTestEnv(t, 0)
	shop, blog, wiki := env.createTenant("shop", v1alpha1.ModeAutomatic), env.createTenant("blog", v1alpha1.ModeAdvise), env.createTenant("wiki", v1alpha1.ModeAutomatic)
	first, stopFirst := env.startController("one")
	env.eventually("the first controller leads", first.Leading)
	second, _ := env.startController("two")
	env.waitUntilReady(second)
	for _, namespace := range []string{"shop", "blog", "wiki"} {
		env.eventually("all pods are Alive", func() bool { return areAllMembersAlive(env.getPresenceIn(namespace, "web")) })
	}

	// The wiki has a rollout: a pod is deleted, and closes its port.
	if err := env.api.Delete(t.Context(), wiki[0].pod); err != nil {
		t.Fatal(err)
	}
	for _, c := range []*Controllers{first, second} {
		env.eventually("the controller sees the deletion", func() bool {
			x, _ := c.Explain(wiki[0].name())
			return x.Evidence.Terminating
		})
	}
	env.reportFromZones(wiki[0], wire.ProbeRefused, agentZones...)

	env.reportFromZones(blog[1], wire.ProbeHung, agentZones...)
	blog[1].env.waitForOutcome("web-1", v1alpha1.FailoverOverloaded, v1alpha1.ReasonAdvised)
	stopFirst()
	env.reportFromZones(shop[1], wire.ProbeHung, agentZones...)
	shop[1].env.waitForOutcome("web-1", v1alpha1.FailoverOverloaded, v1alpha1.ReasonMoving)

	chat := monitoring.Start(t, promhttp.HandlerFor(second.cfg.Registerer.(prometheus.Gatherer), promhttp.HandlerOpts{}))
	env.eventually("both channels have a message", func() bool { return len(chat.Messages("shop")) > 0 && len(chat.Messages("platform")) > 0 })
	if got, want := chat.Messages("shop")[0], monitoring.DocumentedBlock(t, "text"); got != want {
		t.Errorf("the shop's team reads %q, but the manual shows %q", got, want)
	}
	isUnexpected := func(message string) bool {
		return !strings.HasPrefix(message, "RollcallFailoverAdvised\nA server of blog/web has failed")
	}
	if got := chat.Messages("platform"); slices.ContainsFunc(got, isUnexpected) {
		t.Errorf("the platform's team reads %q, want only the advice for the blog", got)
	}

	for _, namespace := range []string{"shop", "blog"} {
		if err := env.api.Delete(t.Context(), env.getPresenceIn(namespace, "web")); err != nil {
			t.Fatal(err)
		}
	}
	env.eventually("neither the deleted Presences nor the rollout have a series", func() bool {
		return testutil.CollectAndCount(second.loop.metrics.presences, "rollcall_last_failover_timestamp_seconds") == 0
	})
}
