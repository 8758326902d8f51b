package controllers

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/controllers/dispatch"
	"github.com/rollcall-dev/rollcall/controllers/execute"
	"github.com/rollcall-dev/rollcall/controllers/lead"
	"github.com/rollcall-dev/rollcall/controllers/pause"
	"github.com/rollcall-dev/rollcall/controllers/probelists"
	"github.com/rollcall-dev/rollcall/controllers/recording"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// controlLoop connects the decision logic in package core with etcd and the Kubernetes API. It passes each
// change in either to the core as an input, and queues the core's decisions for the executor.
type controlLoop struct {
	clock           monotonicClock
	core            *core.Core
	store           *store.Store
	elector         *lead.Elector
	pauseReconciler *pause.Reconciler
	probeLists      *probelists.Publisher
	effects         *dispatch.Queue
	executor        *execute.Executor
	metrics         *metrics
	logger          *slog.Logger
	recording       *recording.Recording // nil if recording is disabled

	latestJudgement atomic.Pointer[assess.Result]
	// wake signals that inputs are pending.
	wake chan struct{}

	mu            sync.Mutex
	pendingInputs []pendingInput
}

// pendingInput is an input that the core hasn't processed yet.
type pendingInput struct {
	receivedAt time.Time
	input      core.Input
}

func newControlLoop(cfg core.Config, rec *recording.Recording) *controlLoop {
	l := &controlLoop{wake: make(chan struct{}, 1), recording: rec}
	now := l.clock.now()
	l.core = core.New(cfg, now)
	l.recording.Begin(now, l.core.Snapshot())
	return l
}

// Enqueue queues an input for the core. It doesn't block.
func (l *controlLoop) Enqueue(in core.Input) {
	l.mu.Lock()
	l.pendingInputs = append(l.pendingInputs, pendingInput{l.clock.now(), in})
	l.mu.Unlock()
	timing.Wake(l.wake)
}

// loadLatestJudgement returns the core's latest verdicts and plans, or nil before its first decision.
func (l *controlLoop) loadLatestJudgement() *assess.Result { return l.latestJudgement.Load() }

// While too many nodes have failed, the loop sleeps after each decision. It sleeps sleepToDecisionRatio times as long
// as the decision took, up to maxSleepAfterDecision. This saves CPU time while a zone is down: inputs then arrive without
// a break, and each decision evaluates thousands of nodes and pods.
const sleepToDecisionRatio, maxSleepAfterDecision = 4, time.Second

// run asks the core for a decision soon after each input, and whenever the passing of time could change a
// decision.
func (l *controlLoop) run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-l.wake:
		case <-timer.C:
		}
		l.feedPendingInputsToCore()
		if now := l.clock.now(); !now.Before(l.core.NextDecisionAt()) {
			l.decideAndExecute(ctx, now)
			if l.loadLatestJudgement().NodeJudgement.Brake.FailoverStopped {
				_ = timing.Sleep(ctx, min(sleepToDecisionRatio*time.Since(now), maxSleepAfterDecision))
			}
		}
		timer.Reset(time.Until(l.core.NextDecisionAt()))
	}
}

// feedPendingInputsToCore adds all pending inputs to the recording, and passes them to the core.
func (l *controlLoop) feedPendingInputsToCore() {
	l.mu.Lock()
	inputs := l.pendingInputs
	l.pendingInputs = nil
	l.mu.Unlock()
	for _, a := range inputs {
		l.recording.Input(a.receivedAt, a.input)
		l.core.Apply(a.receivedAt, a.input)
	}
}

// decideAndExecute asks the core for a decision, and starts the actions that the decision requires.
func (l *controlLoop) decideAndExecute(ctx context.Context, now time.Time) {
	storeUnavailableFor := l.store.UnavailableFor(now)
	d := l.core.Decide(now, storeUnavailableFor)
	l.recording.Decision(now, storeUnavailableFor, d)
	if l.recording.NeedsNewSegment(now) {
		l.recording.Begin(now, l.core.Snapshot())
	}
	l.metrics.observeJudgement(d.JudgeResult, time.Since(now))
	l.latestJudgement.Store(d.JudgeResult)
	l.probeLists.Notify()
	t := l.elector.CurrentTerm()
	l.effects.Submit(ctx, t, d)
	if t != nil {
		l.pauseReconciler.CopyIfChanged(t, d.JudgeResult.FailoverPause)
	}
}
