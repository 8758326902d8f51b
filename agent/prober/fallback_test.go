package prober

import (
	"context"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/agent/agenttest"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func openStore(t *testing.T, endpoints []string) *store.Store {
	t.Helper()
	s, err := store.Open(t.Context(), store.Config{Endpoints: endpoints, Logger: slog.New(slog.DiscardHandler), LeaderTTL: storetest.LongLeaderTTL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func newFallbackConfig(s *store.Store) FallbackConfig {
	return FallbackConfig{
		Name: record.ServerObserverName("im/b"), Node: "n1", Zone: "z1", ProcessStartUnixNanos: 7, Presence: "im/nodes",
		Token: func(context.Context) (string, error) { return "", nil },
		Store: s, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	}
}

// observationWatcher follows what one observer reports in the store.
type observationWatcher struct {
	t            *testing.T
	updates      <-chan record.WatchUpdate[record.ObservationKey, record.Observation]
	observations map[record.ObservationKey]record.Observation
}

func (s *observationWatcher) waitFor(what string, done func(o record.Observation, exists bool) bool) {
	s.t.Helper()
	key := record.ObservationKey{Pod: "im/a", Observer: "server:im:b"}
	deadline := time.After(waitTimeout)
	for {
		if o, exists := s.observations[key]; done(o, exists) {
			return
		}
		select {
		case u := <-s.updates:
			if u.Reset {
				clear(s.observations)
			}
			maps.Copy(s.observations, u.Put)
			for _, k := range u.Deleted {
				delete(s.observations, k)
			}
		case <-deadline:
			s.t.Fatalf("timed out waiting until %s (%v); etcd holds %+v", what, waitTimeout, s.observations)
		}
	}
}

func TestObserverProbesOnlyAssignedServers(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	own, leader := openStore(t, etcd.Endpoints()), openStore(t, etcd.Endpoints())
	a := agenttest.NewServer(t, "im/a")
	w, err := NewFallback(newFallbackConfig(own))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()

	term, err := leader.Campaign(t.Context(), "leader")
	if err != nil {
		t.Fatal(err)
	}
	assign := func(names ...string) {
		t.Helper()
		to := record.FallbackProbeAssignment{Address: a.Address, MaxAnswerTimeMillis: 500, OverloadWindowMillis: 1000}
		for _, n := range names {
			to.Observers = append(to.Observers, record.FallbackObserver{Name: n, Node: "n1", BootTime: 7})
		}
		if err := term.PutFallbackAssignment(t.Context(), "im/a", to); err != nil {
			t.Fatal(err)
		}
	}
	s := &observationWatcher{t: t, updates: leader.WatchObservations(t.Context()), observations: map[record.ObservationKey]record.Observation{}}
	hasResult := func(want wire.ProbeResult) func(record.Observation, bool) bool {
		return func(o record.Observation, exists bool) bool { return exists && o.Result == want }
	}

	assign("server:im:somebody", "server:im:b")
	s.waitFor("the server is reported as OK", hasResult(wire.ProbeOK))
	if o := s.observations[record.ObservationKey{Pod: "im/a", Observer: "server:im:b"}]; o.ObserverBootTime != 7 || o.Zone != "z1" {
		t.Errorf("got observation %+v", o)
	}
	for _, c := range a.ConnectPackets() {
		if !strings.HasPrefix(c.ClientID, "probe:n1:") || c.UserName != "im/nodes" {
			t.Errorf("the witness connects as %q with the user name %q", c.ClientID, c.UserName)
		}
	}
	a.Hang()
	s.waitFor("it waits for answers", hasResult(wire.ProbeHung))
	a.Resume()
	s.waitFor("the server is reported as OK again", hasResult(wire.ProbeOK))
	assign("server:im:somebody")
	s.waitFor("the observation is deleted", func(_ record.Observation, exists bool) bool { return !exists })
	assign("server:im:b")
	s.waitFor("the server is observed again", hasResult(wire.ProbeOK))

	stop()
	s.waitFor("the observation is deleted after the witness has stopped", func(_ record.Observation, exists bool) bool { return !exists })
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestConfigIsChecked(t *testing.T) {
	t.Parallel()
	s := new(store.Store)
	for what, invalidate := range map[string]func(*FallbackConfig){
		"without a name":     func(c *FallbackConfig) { c.Name = "" },
		"without a machine":  func(c *FallbackConfig) { c.Node = "" },
		"without a life":     func(c *FallbackConfig) { c.ProcessStartUnixNanos = 0 },
		"without a store":    func(c *FallbackConfig) { c.Store = nil },
		"of no Presence":     func(c *FallbackConfig) { c.Presence = "nodes" },
		"a machine too long": func(c *FallbackConfig) { c.Node = strings.Repeat("n", 512) },
	} {
		c := newFallbackConfig(s)
		invalidate(&c)
		if _, err := NewFallback(c); err == nil {
			t.Errorf("a witness %s is created", what)
		}
	}
}
