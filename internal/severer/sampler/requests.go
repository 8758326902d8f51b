package sampler

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/outcomes"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// requestState follows how the requests of one server end.
type requestState struct {
	// tap is nil unless the requests are counted. problem then says why they aren't, or is empty before the first attempt.
	tap     outcomes.Tap
	problem string
	total   outcomes.Counts
	window  outcomes.Window
	report  outcomes.Report
	// reported is the result of the last reading.
	reported wire.RequestCounts
}

// startCounting attaches the kernel's program to the pod that the watcher has just entered.
func (w *serverWatcher) startCounting() {
	t := &w.target
	tap, err := w.podSockets.CountRequests(outcomes.Target{
		Addresses: t.Addresses, Ports: t.ports(), KubeletAddresses: w.pod().KubeletAddresses(), DoErrorsFail: t.actsOnErrors,
	})
	if err != nil {
		w.requests = requestState{problem: err.Error()}
		return
	}
	w.requests = requestState{tap: tap}
	w.requestMetrics.add(t, tap)
}

func (w *serverWatcher) stopCounting() {
	if tap := w.requests.tap; tap != nil {
		w.requestMetrics.remove(tap)
		if err := tap.Close(); err != nil {
			w.log.Warn("Can't stop counting the requests of a server", "server", w.target.Server, "error", err)
		}
	}
	w.requests = requestState{}
}

// readRequests updates w.requests.reported.
func (w *serverWatcher) readRequests(now time.Time) {
	r := &w.requests
	if r.tap == nil {
		return
	}
	if err := r.tap.Read(w.target.Port, &r.total); err != nil {
		w.stopCounting()
		r.problem = err.Error()
		return
	}
	r.window.Add(now, &r.total, w.mayGetResets())
	r.reported = r.report.Update(now, r.window.Sum())
}

// mayGetResets reports whether a Failover may close the connections of this server now.
func (w *serverWatcher) mayGetResets() bool {
	return w.isMovingClients() && (w.isServerSuspect() || w.target.rebalances || w.stuckFinder.found.Process != "")
}
