// Package lead elects the leading controller through etcd. Etcd rejects writes from a controller that is no longer the
// leader.
package lead

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// After an error, the controller waits for a random time before it tries again. The longest wait doubles with each
	// error, from minElectionBackoff to maxElectionBackoff.
	minElectionBackoff = 100 * time.Millisecond
	maxElectionBackoff = 2 * time.Second
	// shutdownResignTimeout limits how long a controller that shuts down tries to end its term in etcd.
	shutdownResignTimeout = time.Second
	// lostTermResignTimeout limits how long a controller that lost the leadership tries to end its term in
	// etcd. After this time, the term has expired anyway.
	lostTermResignTimeout = 4 * store.LeaderTTL
)

// Term is the time from when this process becomes the leader until it stops being the leader.
type Term struct {
	*store.Leadership
	// Context ends with the term. After that, this process must not write anything.
	Context context.Context
	// StartedAt is when the term began, by the clock of this process.
	StartedAt time.Time
}

// Config configures an Elector. Every field is required.
type Config struct {
	Store *store.Store
	// ID is the name of this controller in the election.
	ID         string
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	Callbacks  LeaderCallbacks
}

// LeaderCallbacks are called when a term of this process begins and ends.
type LeaderCallbacks interface {
	// Begin is called when this process has won the election, before it acts as the leader. It may block, for
	// example to read from etcd.
	Begin(ctx context.Context, l *store.Leadership)
	// Changed is called with the new term when this process becomes the leader, and with nil when it stops
	// being the leader. It must not block.
	Changed(t *Term)
}

// Elector takes part in elections, and knows whether this process is the leader.
type Elector struct {
	cfg           Config
	isLeaderGauge prometheus.Gauge
	termsTotal    prometheus.Counter

	resignWaitGroup sync.WaitGroup // goroutines that end lost terms in etcd

	mu          sync.RWMutex
	currentTerm *Term
}

// New returns an Elector.
func New(cfg Config) (*Elector, error) {
	if cfg.Store == nil || cfg.ID == "" || cfg.Logger == nil || cfg.Registerer == nil || cfg.Callbacks == nil {
		return nil, errors.New("lead: every field of Config is required")
	}
	e := &Elector{
		cfg: cfg,
		isLeaderGauge: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "rollcall_controller_leading", Help: "1 if this controller is the leader.",
		}),
		termsTotal: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_controller_terms_total", Help: "How often this process has become the leader.",
		}),
	}
	for _, c := range []prometheus.Collector{e.isLeaderGauge, e.termsTotal} {
		if err := cfg.Registerer.Register(c); err != nil {
			return nil, err
		}
	}
	return e, nil
}

// CurrentTerm returns the current term, or nil while this process isn't the leader.
func (e *Elector) CurrentTerm() *Term {
	e.mu.RLock()
	defer e.mu.RUnlock()
	return e.currentTerm
}

// Run takes part in elections until the context ends.
func (e *Elector) Run(ctx context.Context) error {
	defer e.resignWaitGroup.Wait()
	backoff := minElectionBackoff
	for ctx.Err() == nil {
		leadership, err := e.cfg.Store.Campaign(ctx, e.cfg.ID)
		if err == nil {
			backoff = minElectionBackoff
			e.runTerm(ctx, leadership)
			continue
		}
		if ctx.Err() == nil {
			e.cfg.Logger.Warn("The controller could not take part in the election", "error", err)
		}
		if timing.Sleep(ctx, rand.N(backoff)) != nil {
			return nil
		}
		backoff = min(2*backoff, maxElectionBackoff)
	}
	return nil
}

// runTerm acts as the leader until the leadership is lost or ctx ends.
func (e *Elector) runTerm(ctx context.Context, leadership *store.Leadership) {
	termCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	e.cfg.Callbacks.Begin(termCtx, leadership)
	e.setCurrentTerm(&Term{Leadership: leadership, Context: termCtx, StartedAt: time.Now()})
	e.isLeaderGauge.Set(1)
	e.termsTotal.Inc()
	e.cfg.Logger.Info("This controller is now the leader", "id", e.cfg.ID, "term", leadership.Term())
	select {
	case <-ctx.Done():
	case <-leadership.Lost():
		e.cfg.Logger.Warn("This controller is no longer the leader", "id", e.cfg.ID, "term", leadership.Term())
	}
	cancel()
	e.isLeaderGauge.Set(0)
	e.setCurrentTerm(nil)
	if ctx.Err() != nil {
		e.resignTerm(context.WithoutCancel(ctx), leadership, shutdownResignTimeout)
		return
	}
	// Resign instead of waiting for this term to expire, because no other controller can lead until then.
	// After a leader change within the etcd cluster, expiry could take three more seconds.
	e.resignWaitGroup.Go(func() { e.resignTerm(ctx, leadership, lostTermResignTimeout) })
}

func (e *Elector) resignTerm(ctx context.Context, leadership *store.Leadership, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := leadership.Resign(ctx); err != nil {
		e.cfg.Logger.Warn("The controller could not end its term in etcd. The term expires in a few seconds", "error", err)
	}
}

func (e *Elector) setCurrentTerm(t *Term) {
	e.mu.Lock()
	e.currentTerm = t
	e.mu.Unlock()
	e.cfg.Callbacks.Changed(t)
}
