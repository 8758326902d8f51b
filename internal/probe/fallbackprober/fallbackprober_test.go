package fallbackprober

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/agent/agenttest"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const patience = 30 * time.Second

func open(t *testing.T, endpoints []string) *store.Store {
	t.Helper()
	s, err := store.Open(t.Context(), store.Config{Endpoints: endpoints, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func config(s *store.Store) Config {
	return Config{
		Name: record.ServerObserver("im/b"), Node: "n1", Zone: "z1", Boot: 7, Presence: "im/nodes",
		Token: func(context.Context) (string, error) { return "", nil },
		Store: s, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	}
}

// said follows what one observer reports in the store.
type said struct {
	t       *testing.T
	updates <-chan record.WatchUpdate[record.ObservationKey, record.Observation]
	all     map[record.ObservationKey]record.Observation
}

func (s *said) until(what string, done func(o record.Observation, there bool) bool) {
	s.t.Helper()
	key := record.ObservationKey{Server: "im/a", Observer: "server:im:b"}
	deadline := time.After(patience)
	for {
		if o, there := s.all[key]; done(o, there) {
			return
		}
		select {
		case u := <-s.updates:
			if u.Reset {
				clear(s.all)
			}
			for k, o := range u.Put {
				s.all[k] = o
			}
			for _, k := range u.Deleted {
				delete(s.all, k)
			}
		case <-deadline:
			s.t.Fatalf("timed out waiting until %s (%v); etcd holds %+v", what, patience, s.all)
		}
	}
}

func TestStandInProbesOnlyAssignedServers(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	own, leader := open(t, etcd.Endpoints()), open(t, etcd.Endpoints())
	a := agenttest.NewServer(t, "im/a")
	w, err := New(config(own))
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
		to := record.FallbackAssignment{Address: a.Address, AnswerTime: 500, Window: 1000}
		for _, n := range names {
			to.Observers = append(to.Observers, record.FallbackObserver{Name: n, Node: "n1", BootTime: 7})
		}
		if err := term.PutAssignment(t.Context(), "im/a", to); err != nil {
			t.Fatal(err)
		}
	}
	s := &said{t: t, updates: leader.WatchObservations(t.Context()), all: map[record.ObservationKey]record.Observation{}}
	band := func(want wire.ProbeResult) func(record.Observation, bool) bool {
		return func(o record.Observation, there bool) bool { return there && o.Result == want }
	}

	assign("server:im:somebody", "server:im:b")
	s.until("the server is reported as OK", band(wire.ProbeOK))
	if o := s.all[record.ObservationKey{Server: "im/a", Observer: "server:im:b"}]; o.BootTime != 7 || o.Zone != "z1" {
		t.Errorf("got observation %+v", o)
	}
	for _, c := range a.ConnectPackets() {
		if !strings.HasPrefix(c.ClientID, "probe:n1:") || c.UserName != "im/nodes" {
			t.Errorf("the witness connects as %q with the user name %q", c.ClientID, c.UserName)
		}
	}
	a.Hang()
	s.until("it waits for answers", band(wire.ProbeHung))
	a.Resume()
	s.until("the server is reported as OK again", band(wire.ProbeOK))
	assign("server:im:somebody")
	s.until("the observation is deleted", func(_ record.Observation, there bool) bool { return !there })
	assign("server:im:b")
	s.until("the server is observed again", band(wire.ProbeOK))

	stop()
	s.until("the observation is deleted after the witness has stopped", func(_ record.Observation, there bool) bool { return !there })
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestConfigIsChecked(t *testing.T) {
	t.Parallel()
	s := new(store.Store)
	for what, spoil := range map[string]func(*Config){
		"without a name":     func(c *Config) { c.Name = "" },
		"without a machine":  func(c *Config) { c.Node = "" },
		"without a life":     func(c *Config) { c.Boot = 0 },
		"without a store":    func(c *Config) { c.Store = nil },
		"of no Presence":     func(c *Config) { c.Presence = "nodes" },
		"a machine too long": func(c *Config) { c.Node = strings.Repeat("n", 512) },
	} {
		c := config(s)
		spoil(&c)
		if _, err := New(c); err == nil {
			t.Errorf("a witness %s is created", what)
		}
	}
}
