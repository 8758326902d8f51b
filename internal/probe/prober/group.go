package prober

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/probe/progress"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Target is a server to probe.
type Target struct {
	// Server is the name, "namespace/pod", and Address where it listens, "host:port".
	Server, Address string
	// Limits come from the server's Presence.
	Limits probe.Limits
	// Question describes the probe. GroupConfig.Way turns it into a Way. It is empty for heartbeat
	// servers.
	Question string
	// Metrics is where the server's metrics are, "host:port". Only GroupConfig.Metrics uses it.
	Metrics string
	// Observers is how many observers probe the server. It is only used if there is a Question.
	Observers int
	// Foreign is true if the server's Presence isn't in Rollcall's own namespace. Such a server must not
	// receive the password that Config.Token returns.
	Foreign bool
}

// GroupConfig configures a Group.
type GroupConfig struct {
	// Prober is what all probers have in common. The Group sets Server, Address, Limits,
	// Observe, and what depends on the kind of server.
	Prober Config
	// Observe receives what the probers see, as Config.Observe does. Calls for different
	// servers may come at the same time.
	Observe func(Target, wire.Observation)
	// Forget is called when a server is no longer probed.
	Forget func(server string)

	// Way returns how to ask a Target that has a Question. It returns nil if only the metrics are
	// read. Phase returns at which moment of each interval to ask. Both functions may be nil if there
	// are only heartbeat servers.
	Way   func(Target) Way
	Phase func(server string, every time.Duration) time.Duration
	// Metrics returns how to read the metrics of a Target that has a Question, and how long the server
	// may make no progress. The Way passes its results to tell. way is nil if the metrics aren't read.
	Metrics func(t Target, tell func(progress.Work)) (way Way, stalledAfter time.Duration)
	// Turn returns which of the server's observers this is, from 0, and how many there are.
	Turn func(server string) (n, of int)
}

// Group runs one Prober per server. One goroutine may use it.
type Group struct {
	cfg     GroupConfig
	running map[string]*running
}

type running struct {
	target Target
	stop   context.CancelFunc
	done   chan struct{}
}

// NewGroup returns a Group that probes no server yet.
func NewGroup(cfg GroupConfig) *Group {
	return &Group{cfg: cfg, running: map[string]*running{}}
}

// Probe starts and stops probers, so that exactly these targets are probed until ctx ends or
// Close is called.
func (g *Group) Probe(ctx context.Context, targets []Target) {
	wanted := make(map[string]Target, len(targets))
	for _, t := range targets {
		wanted[t.Server] = t
	}
	for name, r := range g.running {
		if wanted[name] == r.target {
			continue
		}
		r.stop()
		<-r.done
		delete(g.running, name)
		// If only the settings of the probe have changed, the last result of the old prober stays
		// valid until the new one has an answer. Otherwise, nobody could judge the server for a
		// moment.
		if wanted[name].Address != r.target.Address {
			g.cfg.Forget(name)
		}
	}
	for name, t := range wanted {
		if g.running[name] == nil {
			g.start(ctx, t)
		}
	}
}

func (g *Group) start(ctx context.Context, t Target) {
	probers, err := g.probers(t)
	if err != nil {
		g.cfg.Prober.Logger.Error("Can't probe a server", "server", t.Server, "error", err)
		g.cfg.Forget(t.Server)
		return
	}
	ctx, stop := context.WithCancel(ctx)
	r := &running{target: t, stop: stop, done: make(chan struct{})}
	g.running[t.Server] = r
	go func() {
		defer close(r.done)
		var all sync.WaitGroup
		for _, p := range probers {
			all.Go(func() {
				if err := p.Run(ctx); err != nil {
					g.cfg.Prober.Logger.Error("Prober ended", "server", t.Server, "error", err)
				}
			})
		}
		all.Wait()
	}()
}

// probers returns one Prober, or two if the server has a health check and its metrics are read.
func (g *Group) probers(t Target) ([]*Prober, error) {
	cfg := g.cfg.Prober
	cfg.Server, cfg.Address, cfg.Limits = t.Server, t.Address, t.Limits
	cfg.Observe = func(o wire.Observation) { g.cfg.Observe(t, o) }
	if t.Question == "" {
		if t.Foreign {
			cfg.Token, cfg.TLS = func(context.Context) (string, error) { return "", nil }, nil
		}
		p, err := New(cfg)
		return []*Prober{p}, err
	}
	if g.cfg.Way == nil {
		return nil, errors.New("this part only probes heartbeat servers")
	}
	cfg.Way, cfg.Every = g.cfg.Way(t), ServiceEvery(t.Observers)
	cfg.Phase = g.cfg.Phase(t.Server, cfg.Every)
	m := &merged{observe: cfg.Observe, log: cfg.Logger, server: t.Server, alone: cfg.Way == nil}
	var all []*Prober
	if metrics, stalledAfter := g.metrics(t, m.workSays); metrics != nil {
		scrapes := cfg
		scrapes.Way, scrapes.Observe = metrics, m.metricsSay
		scrapes.Address = cmp.Or(t.Metrics, t.Address) // without a port for metrics, the Way only reports this
		// A slow page of metrics is no problem while the server may make no progress.
		scrapes.Limits = probe.Limits{AnswerTime: stalledAfter, Window: stalledAfter}
		scrapes.Turn = func(now time.Time) time.Time {
			n, of := g.cfg.Turn(t.Server)
			return ScrapeTurn(now, n, of, stalledAfter)
		}
		p, err := New(scrapes)
		if err != nil {
			return nil, err
		}
		all, cfg.Observe = append(all, p), m.healthSays
	}
	if cfg.Way != nil {
		p, err := New(cfg)
		if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return all, nil
}

func (g *Group) metrics(t Target, tell func(progress.Work)) (Way, time.Duration) {
	if g.cfg.Metrics == nil {
		return nil, 0
	}
	return g.cfg.Metrics(t, tell)
}

// Close stops all probers. It doesn't call Forget.
func (g *Group) Close() {
	for _, r := range g.running {
		r.stop()
	}
	for _, r := range g.running {
		<-r.done
	}
	clear(g.running)
}
