package sampler

import (
	"context"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/backend"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

// requestState follows the requests of one pod.
type requestState struct {
	// tap reads the counts from the kernel. It is nil if the requests aren't counted. problem then says why, or is
	// empty before the first attempt.
	tap     outcomes.Tap
	problem string
	total   outcomes.Counts
	window  outcomes.Window
	report  outcomes.Report
	waits   outcomes.Waits
	silence outcomes.Silence
	long    outcomes.LongRequests
	// backends follows the applications behind a proxy in the pod.
	backends backend.Watch
	// isSilenceScanned is true once a full scan has run during the current unusual silence. A silence is a time in
	// which requests wait, and the pod answers none.
	isSilenceScanned bool
	// reported is the result of the last reading.
	reported wire.RequestCounts
	// meanOpen is how many requests have been open on average, by the last reading.
	meanOpen float64
}

// startCounting begins to read the requests of the pod that the watcher has just entered.
func (w *podWatcher) startCounting(ctx context.Context) {
	var earlier outcomes.Counts
	err := w.openTap()
	if err == nil {
		err = w.podTap.Read(w.target.Port, &earlier)
	}
	if err != nil {
		w.requests = requestState{problem: err.Error()}
		return
	}
	w.requests = requestState{tap: w.podTap.Tap, window: outcomes.WindowAfter(&earlier)}
	w.requestMetrics.add(&w.target, w.requests.tap)
	w.readRequests(w.namespaceOpenedAt)
	w.followSilence(ctx, w.namespaceOpenedAt)
}

// stopCounting leaves the tap open: see podTap.
func (w *podWatcher) stopCounting() {
	if tap := w.requests.tap; tap != nil {
		w.requestMetrics.remove(tap)
		w.traffic.forget(w.target.PodKey)
		w.history.set(w.target.UID, podHistory{})
	}
	w.requests = requestState{}
}

// readRequests reads the counts of the main port.
func (w *podWatcher) readRequests(now time.Time) {
	r := &w.requests
	if r.tap == nil {
		return
	}
	var err error
	if r.waits, err = r.tap.Waits(w.target.Port); err == nil {
		err = r.tap.Read(w.target.Port, &r.total)
	}
	if err != nil {
		w.stopCounting()
		r.problem = err.Error()
		return
	}
	r.window.Add(now, &r.total, w.mayGetResets())
	r.window.CountsEmptyCalls = r.waits.CountsEmptyCalls
	r.window.HasOpenRequests, r.report.AreClientsMoving = len(r.waits.Open) > 0, w.isMovingClients()
	sum := r.window.Sum()
	r.reported, r.meanOpen = r.report.Update(now, sum), policy.OpenRequests(sum)
	if count, _ := r.waits.AtLeast(minNeglectTime); count > 0 {
		w.stuckFinder.hasLongRequest = true
	}
	w.sessions.followAnswers(policy.SessionScan{At: now, Sessions: w.clients.onMainPort, Waiting: r.waits.LateSessions, Answers: r.waits.SessionAnswers})
	w.traffic.record(w.target.PodKey, now, &r.total, len(r.waits.Open))
}

// hasUnusualSilence reports whether the pod has answered none of its waiting clients for longer than in any recent
// silence that ended by itself, and for longer than policy.MinWait.
func (r *requestState) hasUnusualSilence(now time.Time) bool {
	return r.silence.Length(now) > max(r.silence.Usual(now), policy.MinWait)
}

// coversCurrentClients reports whether the counts include the pod's current clients: they show an open request or a
// recent answer. The counts would then also show a stall of the pod.
func (r *requestState) coversCurrentClients(now time.Time) bool {
	return len(r.waits.Open) > 0 || now.Sub(r.silence.WorkedAt()) < maxRecentAnswerAge
}

// mayGetResets reports whether the severer may close the connections of this pod now. Its resets look like
// requests that the pod has dropped, so drops don't count in that time.
func (w *podWatcher) mayGetResets() bool {
	return w.followed.hasResetWithin(w.target.UID, resetEffectTime) ||
		w.isMovingClients() && (w.isPodSuspect() || w.target.rebalances || w.stuckFinder.found.Process != "")
}
