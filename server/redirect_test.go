package server

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server/load"
)

// A server that was cut off sees a directive that was withdrawn long ago.
func TestWithdrawnDirectiveIsIgnored(t *testing.T) {
	t.Parallel()
	etcd, err := store.Open(t.Context(), store.Config{
		Endpoints: storetest.StartEtcd(t), Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
		LeaderTTL: storetest.LongLeaderTTL,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer etcd.Close()
	leader, err := etcd.Campaign(t.Context(), "test")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = leader.Resign(context.Background()) }()
	s := &Server{namespacedName: "ns/a", log: slog.New(slog.DiscardHandler), drain: load.NewDrain()}
	s.cfg.Store, s.cfg.Incarnation = etcd, "a.1"
	old := record.Directive{Failover: "im/old", Incarnation: "a.1", LeaderTerm: leader.Term(), Drain: true, ClientsPerSecond: 100}
	hear := func() (failover string) {
		t.Helper()
		if err := s.applyOwnDirective(t.Context(), record.WatchUpdate[string, record.Directive]{Put: map[string]record.Directive{"ns/a": old}}); err != nil {
			t.Fatal(err)
		}
		if p := s.drain.Progress(); p != nil {
			return p.Failover
		}
		return ""
	}
	if got := hear(); got != "" {
		t.Errorf("the server follows %s, want no directive", got)
	}
	for _, now := range []record.Directive{
		{Failover: "im/new", Incarnation: "a.1", LeaderTerm: leader.Term(), ClientsToMove: 3, ClientsPerSecond: 1},
		{Failover: "im/others", Incarnation: "a.2", LeaderTerm: leader.Term(), Drain: true, ClientsPerSecond: 100},
	} {
		if err := leader.PutDirective(t.Context(), "ns/a", now); err != nil {
			t.Fatal(err)
		}
		want := now.Failover
		if now.Incarnation != "a.1" {
			want = "" // the directive is for another incarnation
		}
		if got := hear(); got != want {
			t.Errorf("the server follows %q after directive %s, want %q", got, now.Failover, want)
		}
	}
}

func TestRedirectsWaitOnceAfterStall(t *testing.T) {
	for _, c := range []struct {
		name                string
		callsAt, wantWaitAt []int // in milliseconds
	}{
		{"a running server never waits", []int{0, 50, 100, 400}, nil},
		{"a resumed server waits for one batch", []int{0, 1500, 1510, 1560, 1610}, []int{1500, 1510}},
		{"a server that keeps stalling sends every second batch", []int{0, 600, 1200, 1800, 2400}, []int{600, 1800}},
	} {
		var g stallGuard
		var got []int
		for _, ms := range c.callsAt {
			if g.shouldWait(time.UnixMilli(int64(ms))) {
				got = append(got, ms)
			}
		}
		if !slices.Equal(got, c.wantWaitAt) {
			t.Errorf("%s: waits at %v, want at %v", c.name, got, c.wantWaitAt)
		}
	}
}
