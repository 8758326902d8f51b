package controllers

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/controllers/execute"
	"github.com/rollcall-dev/rollcall/controllers/lead"
	"github.com/rollcall-dev/rollcall/controllers/pause"
	"github.com/rollcall-dev/rollcall/controllers/recording"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// loop connects the core with etcd and the Kubernetes API. Each change there becomes an input of the core. The
// core decides what to do, and the executor does it.
type loop struct {
	clock    clock
	core     *core.Core
	store    *store.Store
	seat     *lead.Elector
	pause    *pause.Keeper
	executor *execute.Executor
	metrics  *metrics
	logger   *slog.Logger
	recorded *recording.Recording // nil: nothing is recorded

	result atomic.Pointer[judge.Result]
	// wake has an element if there are inputs.
	wake chan struct{}

	mu     sync.Mutex
	inputs []arrival
}

// arrival is an input that the core hasn't taken yet.
type arrival struct {
	at time.Time
	in core.Input
}

func newLoop(cfg core.Config, recorded *recording.Recording) *loop {
	l := &loop{wake: make(chan struct{}, 1), recorded: recorded}
	now := l.clock.now()
	l.core = core.New(cfg, now)
	l.recorded.Begin(now, l.core.Snapshot())
	return l
}

// Take hands an input to the core. It doesn't wait.
func (l *loop) Take(in core.Input) {
	l.mu.Lock()
	l.inputs = append(l.inputs, arrival{l.clock.now(), in})
	l.mu.Unlock()
	timing.Wake(l.wake)
}

// last is the newest judgement. It is nil before the first.
func (l *loop) last() *judge.Result { return l.result.Load() }

// run lets the core decide when it is due: soon after an input, or when time alone may change a decision.
func (l *loop) run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-l.wake:
		case <-timer.C:
		}
		l.feed()
		if now := l.clock.now(); !now.Before(l.core.Due()) {
			l.decide(ctx, now)
		}
		timer.Reset(time.Until(l.core.Due()))
	}
}

// feed hands all inputs to the core.
func (l *loop) feed() {
	l.mu.Lock()
	inputs := l.inputs
	l.inputs = nil
	l.mu.Unlock()
	for _, a := range inputs {
		l.recorded.Input(a.at, a.in)
		l.core.Take(a.at, a.in)
	}
}

// decide lets the core make a decision, and begins to carry it out.
func (l *loop) decide(ctx context.Context, now time.Time) {
	away := l.store.Away(now)
	d := l.core.Decide(now, away)
	l.recorded.Decision(now, away, d)
	if l.recorded.Due(now) {
		l.recorded.Begin(now, l.core.Snapshot())
	}
	l.metrics.judged(d.Result, time.Since(now))
	l.result.Store(d.Result)
	t := l.seat.CurrentTerm()
	l.executor.Dispatch(ctx, t, d.Start, d.Stop)
	if t != nil {
		l.pause.Keep(t, d.Result.Pause)
	}
}
