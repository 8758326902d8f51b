// Package fallbackprober lets heartbeat servers and the leading controller probe servers when there are
// too few agents. The leader assigns the servers (store.Assignment). A Witness writes what it sees
// into the store.
package fallbackprober

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/internal/agent/report"
	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
	"github.com/rollcall-dev/rollcall/internal/probe/prober"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// healthEvery is how often a Witness checks whether its process was stalled.
	healthEvery = 500 * time.Millisecond
	// writeTimeout limits how long a Witness waits for a report to be written.
	writeTimeout = 2 * time.Second
)

// Config configures a Witness. All fields are needed except TLS and Zone.
type Config struct {
	// Name is the observer's name in reports: store.ServerObserver or store.ControllerObserver.
	Name string
	// Node is the node on which the process runs, and Zone its failure domain.
	Node, Zone string
	// Boot is when the process started, in Unix nanoseconds. It tells reports after a restart from
	// older ones.
	Boot int64
	// Presence is the Presence of nodes, "namespace/name". Probes log in with it.
	Presence string
	// Token returns the credential for each connection. It must belong to a part of Rollcall that
	// runs on Node and may send reports.
	Token func(context.Context) (string, error)
	// TLS returns the settings for each connection. Nil means plain TCP.
	TLS   func() *tls.Config
	Store *store.Store

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

func (c *Config) validate() error {
	switch {
	case c.Name == "" || c.Node == "":
		return errors.New("witness: Name and Node are needed")
	case c.Boot == 0:
		return errors.New("witness: Boot is needed")
	case c.Token == nil, c.Store == nil, c.Logger == nil, c.Registerer == nil:
		return errors.New("witness: Token, Store, Logger and Registerer are needed")
	case !wire.ValidClientID(c.probeID(0)):
		return fmt.Errorf("witness: node name %q is too long or invalid for the client ID %q", c.Node, c.probeID(0))
	}
	if _, _, err := wire.ParseUserName(c.Presence); err != nil {
		return fmt.Errorf("witness: Presence: %w", err)
	}
	return nil
}

// probeID returns the client ID of probe session n. It begins like those of the node's agent,
// because the credential only allows such IDs. The hash of the name keeps the two apart.
func (c *Config) probeID(n int) string {
	name := fnv.New32a()
	_, _ = name.Write([]byte(c.Name)) // Write of a hash never fails
	return fmt.Sprintf("probe:%s:%08x:%d", c.Node, name.Sum32(), n%10)
}

// Witness probes servers for one process.
type Witness struct {
	cfg     Config
	stall   pausedetector.Watch
	board   *report.Collector
	metrics *prober.Metrics
	phase   time.Duration
	seq     int64 // number of the last report
}

// New checks cfg. It connects to nothing before Run.
func New(cfg Config) (*Witness, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	metrics, err := prober.NewMetrics(cfg.Registerer)
	if err != nil {
		return nil, fmt.Errorf("witness: %w", err)
	}
	return &Witness{cfg: cfg, board: report.NewCollector(), metrics: metrics, phase: rand.N(probe.Interval)}, nil
}

// StandIn returns how assignments refer to this process.
func (w *Witness) StandIn() record.FallbackObserver {
	return record.FallbackObserver{Name: w.cfg.Name, Node: w.cfg.Node, Zone: w.cfg.Zone, BootTime: w.cfg.Boot}
}

// Run probes the assigned servers until ctx ends. Then it withdraws its reports. It may be called
// again after that.
func (w *Witness) Run(ctx context.Context) error {
	group, running := errgroup.WithContext(ctx)
	group.Go(func() error { return w.follow(running) })
	group.Go(func() error { return w.watchHealth(running) })
	group.Go(func() error { return w.write(running) })
	err := group.Wait()
	w.report(context.WithoutCancel(ctx))
	return err
}

// follow probes the servers of the current assignments.
func (w *Witness) follow(ctx context.Context) error {
	probers := prober.NewGroup(prober.GroupConfig{
		Prober: prober.Config{
			ClientID: w.cfg.probeID, User: w.cfg.Presence, Token: w.cfg.Token, TLS: w.cfg.TLS,
			Phase: w.phase, Stall: &w.stall, Logger: w.cfg.Logger, Metrics: w.metrics,
		},
		Observe: func(t prober.Target, o wire.Observation) { w.board.SetObservation(t.Server, t.Limits.AnswerTime, o) },
		Forget:  w.board.RemoveServer,
	})
	defer func() {
		probers.Probe(ctx, nil) // withdraws what was reported about them
		probers.Close()
	}()
	mine := map[string]prober.Target{}
	for u := range w.cfg.Store.WatchAssignments(ctx) {
		if u.Reset {
			clear(mine)
		}
		for server, a := range u.Put {
			delete(mine, server)
			if w.assigned(a) {
				mine[server] = prober.Target{Server: server, Address: a.Address, Limits: probe.Limits{
					AnswerTime: time.Duration(a.AnswerTime) * time.Millisecond, Window: time.Duration(a.Window) * time.Millisecond,
				}}
			}
		}
		for _, server := range u.Deleted {
			delete(mine, server)
		}
		targets := make([]prober.Target, 0, len(mine))
		for _, t := range mine {
			targets = append(targets, t)
		}
		probers.Probe(ctx, targets)
	}
	return nil
}

func (w *Witness) assigned(a record.FallbackAssignment) bool {
	for _, s := range a.Observers {
		if s.Name == w.cfg.Name {
			return true
		}
	}
	return false
}

// watchHealth notes on the board whether a recent stall makes the observations unreliable.
func (w *Witness) watchHealth(ctx context.Context) error {
	tick := time.NewTimer(healthEvery)
	defer tick.Stop()
	due := time.Now().Add(healthEvery)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		now := time.Now()
		w.stall.Check(due, now)
		w.board.SetHealth(w.stall.Health(now))
		due = now.Add(healthEvery)
		tick.Reset(healthEvery)
	}
}

// write brings the store into line with the board whenever that changes.
func (w *Witness) write(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-w.board.Changed():
		}
		w.report(ctx)
	}
}

// report writes what has changed on the board.
func (w *Witness) report(ctx context.Context) {
	r := wire.AgentReport{Node: w.cfg.Name, Zone: w.cfg.Zone, BootTime: w.cfg.Boot}
	if _, ok := w.board.TakeReport(&r); !ok || len(r.Observations) == 0 && w.seq == 0 {
		return
	}
	w.seq++
	r.Seq = w.seq
	w.put(ctx, r)
}

// put writes one report. If this takes too long, the store keeps trying until a newer report
// replaces it.
func (w *Witness) put(ctx context.Context, r wire.AgentReport) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	if err := w.cfg.Store.PutReport(ctx, r); err != nil {
		w.cfg.Logger.Warn("Observations aren't in the store yet", "observer", w.cfg.Name, "error", err)
	}
}
