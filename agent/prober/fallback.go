package prober

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file lets heartbeat servers and the leading controller probe servers when there are too
// few agents. The leader assigns the servers (record.FallbackProbeAssignment). A Fallback writes its observations to
// the store.

const (
	fallbackStallCheckInterval = 2 * probe.RequestInterval
	// reportWriteTimeout limits how long a Fallback waits for a report to be written.
	reportWriteTimeout = 2 * time.Second
)

// FallbackConfig configures a Fallback. All fields are required except TLS and Zone.
type FallbackConfig struct {
	// Name is the observer's name in reports: record.ServerObserverName or record.ControllerObserverName.
	Name string
	// Node is the node on which the process runs, and Zone its failure domain.
	Node, Zone string
	// ProcessStartUnixNanos is when the process started, in Unix nanoseconds. It distinguishes reports after a restart from
	// older ones.
	ProcessStartUnixNanos int64
	// Presence is the "namespace/name" of the Presence that tracks the cluster's nodes. Probes use it as
	// their MQTT user name.
	Presence string
	// Token returns the credential for each connection. The credential must belong to a Rollcall component
	// that runs on Node and has the permission to send reports.
	Token func(context.Context) (string, error)
	// TLS returns the settings for each connection. Nil means plain TCP.
	TLS   func() *tls.Config
	Store *store.Store

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

func (c *FallbackConfig) validate() error {
	switch {
	case c.Name == "" || c.Node == "":
		return errors.New("fallback prober: Name and Node are needed")
	case c.ProcessStartUnixNanos == 0:
		return errors.New("fallback prober: ProcessStartUnixNanos is needed")
	case c.Token == nil, c.Store == nil, c.Logger == nil, c.Registerer == nil:
		return errors.New("fallback prober: Token, Store, Logger and Registerer are needed")
	case !wire.ValidClientID(c.probeClientID(0)):
		return fmt.Errorf("fallback prober: node name %q is too long or invalid for the client ID %q", c.Node, c.probeClientID(0))
	}
	if _, _, err := wire.ParseUserName(c.Presence); err != nil {
		return fmt.Errorf("fallback prober: Presence: %w", err)
	}
	return nil
}

// probeClientID returns the MQTT client ID for probe session number n. The ID has the same prefix as the IDs
// that the node's agent uses, because the credential allows only that prefix. A hash of the observer's name
// keeps it distinct from the agent's IDs.
func (c *FallbackConfig) probeClientID(n int) string {
	name := fnv.New32a()
	_, _ = name.Write([]byte(c.Name)) // Write of a hash never fails
	return fmt.Sprintf("probe:%s:%08x:%d", c.Node, name.Sum32(), n%10)
}

// Fallback probes the servers that the leader has assigned to this process when there are too few agents, and
// writes the results to the store.
type Fallback struct {
	cfg             FallbackConfig
	stallDetector   report.StallDetector
	reportCollector *report.Collector
	metrics         *Metrics
	lastReportSeq   int64
}

// NewFallback validates cfg and returns a Fallback. The Fallback doesn't connect until Run is called.
func NewFallback(cfg FallbackConfig) (*Fallback, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	metrics, err := NewMetrics(cfg.Registerer)
	if err != nil {
		return nil, fmt.Errorf("fallback prober: %w", err)
	}
	return &Fallback{cfg: cfg, reportCollector: report.NewCollector(), metrics: metrics}, nil
}

// Identity returns the record that identifies this observer in a FallbackProbeAssignment.
func (f *Fallback) Identity() record.FallbackObserver {
	return record.FallbackObserver{Name: f.cfg.Name, Node: f.cfg.Node, Zone: f.cfg.Zone, BootTime: f.cfg.ProcessStartUnixNanos}
}

// Run probes the assigned servers until ctx ends. Then it withdraws its reports. It may be called
// again after that.
func (f *Fallback) Run(ctx context.Context) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error { return f.probeAssignedServers(groupCtx) })
	group.Go(func() error { return f.watchForStalls(groupCtx) })
	group.Go(func() error { return f.writeReportsOnChange(groupCtx) })
	err := group.Wait()
	f.reportChanges(context.WithoutCancel(ctx))
	return err
}

func (f *Fallback) probeAssignedServers(ctx context.Context) error {
	probers := NewGroup(GroupConfig{
		BaseConfig: Config{
			ClientID: f.cfg.probeClientID, User: f.cfg.Presence, Token: f.cfg.Token, TLS: f.cfg.TLS,
			StallDetector: &f.stallDetector, Logger: f.cfg.Logger, Metrics: f.metrics,
		},
		OnObservation: func(t Target, o wire.Observation) {
			f.reportCollector.SetObservation(t.Pod, t.Limits.MaxAnswerTime, o)
		},
		OnPodRemoved: f.reportCollector.RemovePod,
	})
	defer func() {
		probers.SetTargets(ctx, nil) // Remove all targets, so that the probe results of all servers are withdrawn.
		probers.Close()
	}()
	targetsByServer := map[string]Target{}
	for u := range f.cfg.Store.WatchFallbackAssignments(ctx) {
		if u.Reset {
			clear(targetsByServer)
		}
		for server, a := range u.Put {
			delete(targetsByServer, server)
			if f.isAssignedToSelf(a) {
				targetsByServer[server] = Target{Pod: server, Address: a.Address, Limits: probe.Limits{
					MaxAnswerTime: time.Duration(a.MaxAnswerTimeMillis) * time.Millisecond, OverloadWindow: time.Duration(a.OverloadWindowMillis) * time.Millisecond,
				}}
			}
		}
		for _, server := range u.Deleted {
			delete(targetsByServer, server)
		}
		targets := make([]Target, 0, len(targetsByServer))
		for _, t := range targetsByServer {
			targets = append(targets, t)
		}
		probers.SetTargets(ctx, targets)
	}
	return nil
}

func (f *Fallback) isAssignedToSelf(a record.FallbackProbeAssignment) bool {
	for _, s := range a.Observers {
		if s.Name == f.cfg.Name {
			return true
		}
	}
	return false
}

// watchForStalls records whether a recent stall of this process makes the observations unreliable.
func (f *Fallback) watchForStalls(ctx context.Context) error {
	for {
		scheduledAt := timing.NextTick(time.Now(), fallbackStallCheckInterval)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Until(scheduledAt)):
		}
		now := time.Now()
		f.stallDetector.CheckForStall(scheduledAt, now)
		f.reportCollector.SetObserverHealthScore(f.stallDetector.RecentStallPenalty(now))
	}
}

// writeReportsOnChange writes a report to the store whenever the observations change.
func (f *Fallback) writeReportsOnChange(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-f.reportCollector.Changed():
		}
		f.reportChanges(ctx)
	}
}

// reportChanges writes the observations that have changed since the last report.
func (f *Fallback) reportChanges(ctx context.Context) {
	r := wire.AgentReport{Node: f.cfg.Name, Zone: f.cfg.Zone, BootTime: f.cfg.ProcessStartUnixNanos}
	if _, ok := f.reportCollector.TakeReport(&r); !ok || len(r.Observations) == 0 && f.lastReportSeq == 0 {
		return
	}
	f.lastReportSeq++
	r.Seq = f.lastReportSeq
	f.putReport(ctx, r)
}

// putReport writes one report to the store. If the write times out, the store keeps retrying it in the
// background until a newer report replaces it.
func (f *Fallback) putReport(ctx context.Context, r wire.AgentReport) {
	ctx, cancel := context.WithTimeout(ctx, reportWriteTimeout)
	defer cancel()
	if err := f.cfg.Store.PutAgentReport(ctx, r); err != nil {
		f.cfg.Logger.Warn("Observations aren't in the store yet", "observer", f.cfg.Name, "error", err)
	}
}
