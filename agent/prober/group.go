package prober

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/agent/progress"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Target is a pod to probe.
type Target struct {
	// Pod is the pod's name, as "namespace/pod". Address is the "host:port" of its health check.
	Pod, Address string
	// PodUID tells a pod from an earlier one with the same name and address. It may be empty.
	PodUID string
	// Limits come from the pod's Presence.
	Limits probe.Limits
	// ProbeSpec describes the probe. GroupConfig.ProtocolFor turns it into a Protocol. It is empty for
	// heartbeat servers.
	ProbeSpec string
	// MetricsAddress is "host:port". It is only used if the pod's metrics are scraped.
	MetricsAddress string
	// ObserverCount is how many observers probe the pod. It is only used if ProbeSpec is set.
	ObserverCount int
	// OutsideRollcallNamespace is true if the pod's Presence isn't in Rollcall's own namespace. Such a
	// pod must not receive the password that Config.Token returns.
	OutsideRollcallNamespace bool
	// LacksProbePort is true if the pod has no port with the name that the health check asks for. Address then
	// has the port that clients use.
	LacksProbePort bool
	// RareInterval is the time between two health checks of a healthy pod, by all observers together. Zero:
	// they always probe quickly.
	RareInterval time.Duration
	// Suspicion holds the pod's state and the time at which that state began, if the controller reports the pod
	// as Suspect or worse. A new value makes a prober with a RareInterval probe quickly. Unlike a change of the other
	// fields, it doesn't restart the prober.
	Suspicion string
}

// GroupConfig configures a Group.
type GroupConfig struct {
	// BaseConfig holds the settings that all probers share. The Group sets Pod, Address, Limits,
	// OnObservation, and the fields that depend on the kind of pod.
	BaseConfig Config
	// OnObservation is called with each probe result of a pod. It may be called concurrently for different
	// pods.
	OnObservation func(Target, wire.Observation)
	// OnPodRemoved is called when a pod is no longer probed.
	OnPodRemoved func(podName string)

	// ProtocolFor returns the Protocol of a Target that has a ProbeSpec, or nil if only its metrics are read.
	// IntervalOffsetFor returns the offset within each interval at which to probe. Both functions may be nil if there
	// are only heartbeat servers.
	ProtocolFor       func(Target) Protocol
	IntervalOffsetFor func(podName string, interval time.Duration) time.Duration
	// ScraperFor returns the Protocol that scrapes the metrics of a Target with a ProbeSpec, or nil if its
	// metrics aren't scraped. It also returns how long the pod may go without progress. The Protocol
	// passes the result of each scrape to onWork.
	ScraperFor func(t Target, onWork func(progress.WorkStatus)) (protocol Protocol, stalledAfter time.Duration)
	// ObserverIndex returns this observer's zero-based index among all observers of a pod, and the total
	// number of those observers.
	ObserverIndex func(podName string) (index, total int)
}

// Group runs the Probers for a set of pods. It isn't safe for concurrent use.
type Group struct {
	cfg          GroupConfig
	runningByPod map[string]*runningProbe
}

type runningProbe struct {
	target  Target
	probers []*Prober
	cancel  context.CancelFunc
	done    chan struct{}
}

func (r *runningProbe) setSuspicion(suspicion string) {
	r.target.Suspicion = suspicion
	for _, p := range r.probers {
		p.SetSuspected(suspicion != "")
	}
}

// NewGroup returns a Group that probes no pod yet.
func NewGroup(cfg GroupConfig) *Group {
	return &Group{cfg: cfg, runningByPod: map[string]*runningProbe{}}
}

// SetTargets starts and stops probers, so that exactly these targets are probed until ctx ends or
// Close is called.
func (g *Group) SetTargets(ctx context.Context, targets []Target) {
	wanted := make(map[string]Target, len(targets))
	for _, t := range targets {
		wanted[t.Pod] = t
	}
	for name, r := range g.runningByPod {
		if suspicion := wanted[name].Suspicion; suspicion != r.target.Suspicion {
			r.setSuspicion(suspicion)
		}
		if wanted[name] == r.target {
			continue
		}
		r.cancel()
		<-r.done
		delete(g.runningByPod, name)
		// Remove the pod's last probe result only if the pod is gone or has a new address. If only the
		// probe's settings have changed, keep the result until the new prober has one, so that there is no
		// gap.
		if wanted[name].Address != r.target.Address {
			g.cfg.OnPodRemoved(name)
		}
	}
	for name, t := range wanted {
		if g.runningByPod[name] == nil {
			g.startProbe(ctx, t)
		}
	}
}

func (g *Group) startProbe(ctx context.Context, t Target) {
	probers, err := g.newProbers(t)
	if err != nil {
		g.cfg.BaseConfig.Logger.Error("Can't probe a server", "server", t.Pod, "error", err)
		g.cfg.OnPodRemoved(t.Pod)
		return
	}
	ctx, stop := context.WithCancel(ctx)
	r := &runningProbe{target: t, probers: probers, cancel: stop, done: make(chan struct{})}
	if t.Suspicion != "" {
		r.setSuspicion(t.Suspicion)
	}
	g.runningByPod[t.Pod] = r
	go func() {
		defer close(r.done)
		var wg sync.WaitGroup
		for _, p := range probers {
			wg.Go(func() {
				if err := p.Run(ctx); err != nil {
					g.cfg.BaseConfig.Logger.Error("Prober ended", "server", t.Pod, "error", err)
				}
			})
		}
		wg.Wait()
	}()
}

// newProbers returns one Prober, or two if the pod has a health check and its metrics are read.
func (g *Group) newProbers(t Target) ([]*Prober, error) {
	cfg := g.cfg.BaseConfig
	cfg.Pod, cfg.Address, cfg.Limits = t.Pod, t.Address, t.Limits
	cfg.OnObservation = func(o wire.Observation) { g.cfg.OnObservation(t, o) }
	if t.ProbeSpec == "" {
		if t.OutsideRollcallNamespace {
			cfg.Token, cfg.TLS = func(context.Context) (string, error) { return "", nil }, nil
		}
		p, err := New(cfg)
		return []*Prober{p}, err
	}
	if g.cfg.ProtocolFor == nil {
		return nil, errors.New("this part only probes heartbeat servers")
	}
	cfg.Protocol, cfg.Interval = g.cfg.ProtocolFor(t), wire.ServiceProbeInterval(t.ObserverCount)
	cfg.IntervalOffset = g.cfg.IntervalOffsetFor(t.Pod, cfg.Interval)
	m := &observationMerger{onObservation: cfg.OnObservation, log: cfg.Logger, podName: t.Pod, isMetricsOnly: cfg.Protocol == nil}
	var probers []*Prober
	if scraper, stalledAfter := g.newScraper(t, m.onWorkStatus); scraper != nil {
		scrapeCfg := cfg
		scrapeCfg.Protocol, scrapeCfg.OnObservation = scraper, m.onScrapeObservation
		scrapeCfg.Address = cmp.Or(t.MetricsAddress, t.Address) // If no metrics port is known, the scraper sends nothing and only reports the missing port.
		// Give a scrape as much time as the pod is allowed to go without progress.
		scrapeCfg.Limits = probe.Limits{MaxAnswerTime: stalledAfter, OverloadWindow: stalledAfter}
		scrapeCfg.NextRequestAt = func(now time.Time) time.Time {
			index, total := g.cfg.ObserverIndex(t.Pod)
			return NextScrapeAt(now, index, total, stalledAfter)
		}
		p, err := New(scrapeCfg)
		if err != nil {
			return nil, err
		}
		probers, cfg.OnObservation = append(probers, p), m.onHealthObservation
	}
	if cfg.Protocol != nil {
		cfg.Rare = RareSchedule{
			Interval: t.RareInterval, ObserverIndex: func() (int, int) { return g.cfg.ObserverIndex(t.Pod) },
			BatchOffset: g.cfg.IntervalOffsetFor("", rareBatchInterval), // the same for all pods
		}
		p, err := New(cfg)
		if err != nil {
			return nil, err
		}
		probers = append(probers, p)
	}
	return probers, nil
}

func (g *Group) newScraper(t Target, onWork func(progress.WorkStatus)) (Protocol, time.Duration) {
	if g.cfg.ScraperFor == nil {
		return nil, 0
	}
	return g.cfg.ScraperFor(t, onWork)
}

// Close stops all probers. It doesn't call OnPodRemoved.
func (g *Group) Close() {
	for _, r := range g.runningByPod {
		r.cancel()
	}
	for _, r := range g.runningByPod {
		<-r.done
	}
	clear(g.runningByPod)
}
