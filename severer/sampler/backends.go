package sampler

import (
	"context"
	"time"

	"github.com/rollcall-dev/rollcall/severer/backend"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

// followSilence adds the last reading of the requests to their Silence, and looks for an application behind a proxy
// that causes it. It returns the wait until the next look.
func (w *podWatcher) followSilence(ctx context.Context, now time.Time) time.Duration {
	r := &w.requests
	switch {
	case r.tap == nil:
		return waitForever
	case r.backends.IsAwaited():
		r.addReadingBehindProxy(now, w.lookAtBackends(ctx, now))
	default:
		r.silence.Add(now, &r.total, r.waits)
		w.lookAtBackends(ctx, now)
	}
	r.isSilenceScanned = r.isSilenceScanned && r.silence.State() != outcomes.Answering
	if w.isBackendStallOutdated() {
		w.nextSocketScanAt = now
	}
	if r.backends.HasInput() {
		return backend.LookInterval
	}
	return waitForever
}

// addReadingBehindProxy keeps the errors of a proxy from ending the silence. A silence in which clients have got such
// errors never becomes the usual one.
func (r *requestState) addReadingBehindProxy(now time.Time, change backend.Change) {
	waits := r.waits
	waits.Unfinished += r.backends.Unfinished()
	if change.HasAnswered && !change.HadErrors {
		r.silence.Add(now, &r.total, waits)
	} else {
		r.silence.AddFailures(now, &r.total, waits)
	}
	if change.HasMoved || change.HasAnswered && change.HadErrors {
		if change.HadErrors {
			r.silence.Forget()
		}
		r.silence.End(now)
	}
}

func (w *podWatcher) lookAtBackends(ctx context.Context, now time.Time) backend.Change {
	r := &w.requests
	reading := backend.Reading{
		Counts: &r.total, Waits: r.waits, Timeout: w.readTimeout(),
		IsSilent: r.silence.State() != outcomes.Answering, IsSilenceUnusual: r.hasUnusualSilence(now),
	}
	if !r.backends.NeedsLook(now, reading) {
		return backend.Change{}
	}
	all, err := backend.List(ctx, w.podSockets, w.pod(), w.connLister.HasSidecar())
	if err != nil {
		w.log.Debug("Can't look for an application behind a proxy", "server", w.target.PodKey, "error", err)
		r.backends, all = backend.Watch{}, nil // the next scan of the sockets reports a lasting error
	}
	return r.backends.Look(now, reading, all)
}

// isBackendStallOutdated reports whether an application behind a proxy has stalled or recovered since the last full
// scan.
func (w *podWatcher) isBackendStallOutdated() bool {
	current := w.requests.backends.Stall()
	return current.Address != w.backendStall.Address || current.IsRemembered != w.backendStall.IsRemembered
}
