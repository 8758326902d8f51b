package controllers

import (
	"context"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// A server that fails often is back in service, and should get clients back. Then all controllers are lost.
// The next one finds both facts in etcd: the server's penalty, and its pending failback.
func TestNewControllerRestoresPenaltiesAndReturningClients(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	back := env.serversByPod["server-2"]
	back.setClientCount(0)
	env.serversByPod["server-0"].setClientCount(150)
	env.serversByPod["server-1"].setClientCount(150)

	earlier := env.openStoreWithLeaderTTL(storetest.LongLeaderTTL)
	term, err := earlier.Campaign(t.Context(), "earlier")
	if err != nil {
		t.Fatal(err)
	}
	failed := time.Now().Add(-time.Minute)
	for what, err := range map[string]error{
		"the directive": term.PutDirective(t.Context(), back.name(), record.Directive{
			Failover: env.namespace + "/earlier", Incarnation: back.record.Incarnation, Drain: true, ClientsPerSecond: 10,
		}),
		"the penalty": term.PutFlapPenalty(t.Context(), back.name(), record.FlapPenalty{
			Incarnation: back.record.Incarnation, Value: 5500, FailedAt: failed,
		}),
	} {
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	if err := term.DeleteDirective(t.Context(), back.name(), env.namespace+"/earlier"); err != nil {
		t.Fatal(err)
	}
	if err := term.Resign(t.Context()); err != nil {
		t.Fatal(err)
	}

	c, _ := env.startController("later")
	env.waitUntilReady(c)
	judged := func() verdict.Verdict {
		p := c.loop.loadLatestJudgement().Groups[types.NamespacedName{Namespace: env.namespace, Name: "servers"}]
		if p == nil {
			return verdict.Verdict{}
		}
		return p.Judgement.Verdicts[back.name()]
	}
	env.eventually("the new controller knows the server's penalty", func() bool { v := judged(); return v.FlapPenalty == 5500 && v.PenaltyUpdatedAt.Equal(failed) })
	env.eventually("the server gets clients back", func() bool {
		for _, fo := range env.listFailovers() {
			if fo.Spec.Reason == v1alpha1.FailoverReturned && fo.Spec.Targets[0].Server == "server-2" {
				return true
			}
		}
		return false
	})
	env.eventually("no clients are due any more", func() bool { return len(firstWatchSnapshot(t, env.store.WatchPendingFailbacks)) == 0 })

	// The next failure adds to the old penalty. The new penalty is stored in etcd, too.
	env.reportFromZones(back, wire.ProbeHung, "a", "b", "c")
	env.eventually("the server is kept out of service because of its penalty", func() bool {
		p := firstWatchSnapshot(t, env.store.WatchFlapPenalties)[back.name()]
		return p.Value > 6000 && p.Value < 6500 && p.SuppressedUntil.After(p.FailedAt) && !judged().FlapSuppressedUntil.IsZero()
	})
}

// firstWatchSnapshot returns the current content of a watch.
func firstWatchSnapshot[V any](t *testing.T, watch func(context.Context) <-chan record.WatchUpdate[string, V]) map[string]V {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	return (<-watch(ctx)).Put
}
