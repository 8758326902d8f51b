package controllers

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// startSecondInstallation starts another installation in the same cluster, with its own etcd and controller. It
// uses only Presences whose label assigns them to it.
func (env *testEnv) startSecondInstallation(namespace string) *Controllers {
	env.t.Helper()
	etcd := storetest.Start(env.t)
	s, err := store.Open(env.t.Context(), store.Config{Endpoints: etcd.Endpoints(), Registerer: prometheus.NewRegistry()})
	if err != nil {
		env.t.Fatal(err)
	}
	env.t.Cleanup(func() { _ = s.Close() })
	c, err := New(Config{
		Store: s, RestConfig: env.controlPlane.AdminConfig(), Namespace: namespace, LabelledOnly: true, ID: "second",
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		env.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(env.t.Context())
	var done sync.WaitGroup
	done.Go(func() {
		if err := c.Run(ctx); err != nil {
			env.t.Errorf("the second installation: %v", err)
		}
	})
	env.t.Cleanup(func() { cancel(); done.Wait() })
	return c
}

func TestTwoInstallationsDoNotDisturbEachOther(t *testing.T) {
	env := newTestEnv(t, 3)
	ours := env.createServersPresence(v1alpha1.ModeAutomatic) // This Presence has no label, so it belongs to the default installation.
	other := env.controlPlane.CreateNamespace(t, "rollcall-b")
	tenant := env.controlPlane.CreateNamespace(t, "tenant")
	t.Cleanup(func() {
		for _, namespace := range []string{other, tenant} {
			for _, o := range []client.Object{&v1alpha1.Presence{}, &v1alpha1.Failover{}} {
				_ = env.api.DeleteAllOf(context.Background(), o, client.InNamespace(namespace))
			}
		}
	})
	theirs := &v1alpha1.Presence{
		Namespace: tenant, Name: "apps", Labels: map[string]string{v1alpha1.InstallationLabel: other},
		Spec: v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{}},
	}
	env.create(theirs)
	rival := ours.DeepCopy() // This Presence belongs to the second installation, but selects servers of the first.
	rival.ObjectMeta = metav1.ObjectMeta{Namespace: env.namespace, Name: "theirs", Labels: theirs.Labels}
	env.create(rival)

	c, _ := env.startController("one")
	b := env.startSecondInstallation(other)
	env.waitUntilReady(c)
	env.waitUntilReady(b)
	env.eventually("each installation has updated its own Presences", func() bool {
		return hasCondition(env.getPresence("servers"), v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive) &&
			hasCondition(env.getPresenceIn(tenant, "apps"), v1alpha1.ConditionAccepted, "True", v1alpha1.ReasonHonoured) &&
			hasCondition(env.getPresenceIn(other, "nodes"), v1alpha1.ConditionAccepted, "True", v1alpha1.ReasonHonoured) &&
			hasCondition(env.getPresenceIn(env.namespace, "nodes"), v1alpha1.ConditionAccepted, "True", v1alpha1.ReasonHonoured)
	})
	env.eventually("the newer of two Presences for the same servers is refused", func() bool {
		return hasCondition(env.getPresence("theirs"), v1alpha1.ConditionAccepted, "False", v1alpha1.ReasonConflict)
	})
	if r := c.loop.loadLatestJudgement(); r.Group(tenant, "apps") != nil || r.Group(env.namespace, "theirs") != nil || r.Group(other, "nodes") != nil {
		t.Error("the first installation uses a Presence of the second")
	}
	if r := b.loop.loadLatestJudgement(); r.Group(env.namespace, "servers") != nil || r.Group(env.namespace, "nodes") != nil || len(r.Groups) != 4 {
		t.Errorf("the second installation uses %d Presences, want only its own four", len(r.Groups))
	}
	versions := func() (all []string) {
		for _, p := range []*v1alpha1.Presence{env.getPresence("servers"), env.getPresenceIn(tenant, "apps"), env.getPresenceIn(other, "nodes")} {
			all = append(all, p.ResourceVersion)
		}
		return all
	}
	before := versions()
	env.consistently("no installation changes a status of the other", 2*time.Second, func() bool {
		now := versions()
		return now[0] == before[0] && now[1] == before[1] && now[2] == before[2]
	})

	// The installations ignore each other's Failovers.
	env.reportFromZones(env.serversByPod["server-2"], wire.ProbeHung, "a", "b", "c")
	fo := env.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonMoving)
	drain := &v1alpha1.Failover{
		Namespace: env.namespace, Name: "theirs-1",
		Spec: v1alpha1.FailoverSpec{Presence: "theirs", Server: "server-0"},
	}
	env.create(drain)
	env.eventually("the second installation cancels its Failover, because it has no such server", func() bool {
		var now v1alpha1.Failover
		return env.api.Get(t.Context(), client.ObjectKeyFromObject(drain), &now) == nil && failover.ProcessingReason(&now) == v1alpha1.ReasonCancelled
	})
	if env.acceptingLabel("server-0") != "true" || env.currentDirective("server-0") != nil {
		t.Error("a Failover of the second installation moves clients of the first")
	}
	env.consistently("the first installation continues its Failover", 500*time.Millisecond, func() bool {
		var now v1alpha1.Failover
		return env.api.Get(t.Context(), client.ObjectKeyFromObject(fo), &now) == nil && failover.ProcessingReason(&now) == v1alpha1.ReasonMoving
	})

	// If a Presence is reassigned to the second installation, the first one undoes its changes.
	change := client.MergeFrom(ours.DeepCopy())
	ours.Labels = map[string]string{v1alpha1.InstallationLabel: other}
	if err := env.api.Patch(t.Context(), ours, change); err != nil {
		t.Fatal(err)
	}
	env.eventually("the server is back in service", func() bool {
		return env.currentDirective("server-2") == nil && env.acceptingLabel("server-2") == "true"
	})
	env.eventually("the second installation uses the Presence", func() bool { return b.loop.loadLatestJudgement().Group(env.namespace, "servers") != nil })
}
