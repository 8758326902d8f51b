package prober

import (
	"log/slog"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/agent/progress"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// observationMerger combines the observations of a pod's two Probers: the health check and the metrics
// scrape.
type observationMerger struct {
	onObservation func(wire.Observation)
	log           *slog.Logger
	podName       string
	isMetricsOnly bool // true if the pod has no health check

	mu                                   sync.Mutex
	healthObservation, scrapeObservation wire.Observation
	workStatus                           progress.WorkStatus
	lastReported                         wire.Observation
}

func (m *observationMerger) onHealthObservation(o wire.Observation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.healthObservation = o
	m.reportLocked()
}

func (m *observationMerger) onScrapeObservation(o wire.Observation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.scrapeObservation = o
	if m.isMetricsOnly {
		m.healthObservation = progress.ObservationFromScrapes(o)
	}
	m.reportLocked()
}

func (m *observationMerger) onWorkStatus(w progress.WorkStatus) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.workStatus = w
	m.reportLocked()
}

// reportLocked reports the merged observation. The caller holds m.mu.
func (m *observationMerger) reportLocked() {
	if m.healthObservation.Result == "" {
		return // no answer has arrived yet
	}
	now := time.Now()
	o := progress.Merge(m.healthObservation, m.scrapeObservation, m.workStatus, now)
	if o.Result == "" {
		return
	}
	if o.Result != m.healthObservation.Result {
		o.Since = now
		if o.Result == m.lastReported.Result && o.Progress.State == m.lastReported.Progress.State {
			o.Since = m.lastReported.Since
		}
	}
	if o.Progress != m.lastReported.Progress {
		m.log.Info("Progress of a server changed", "server", m.podName, "from", m.lastReported.Progress.State, "to", o.Progress.State, "detail", o.Progress.Detail)
	}
	m.lastReported = o
	m.onObservation(o)
}
