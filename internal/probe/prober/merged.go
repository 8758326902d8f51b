package prober

import (
	"log/slog"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe/progress"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// merged joins what two Probers see of one server: its health check, and its metrics.
type merged struct {
	observe func(wire.Observation)
	log     *slog.Logger
	server  string
	alone   bool // there is no health check

	mu              sync.Mutex
	health, metrics wire.Observation
	work            progress.Work
	said            wire.Observation
}

func (m *merged) healthSays(o wire.Observation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.health = o
	m.tell()
}

func (m *merged) metricsSay(o wire.Observation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.metrics = o; m.alone {
		m.health = progress.Alone(o)
	}
	m.tell()
}

func (m *merged) workSays(w progress.Work) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.work = w
	m.tell()
}

// tell reports the present state. The caller holds m.mu.
func (m *merged) tell() {
	if m.health.Result == "" {
		return // the first answer is still on its way
	}
	now := time.Now()
	o := progress.Merge(m.health, m.metrics, m.work, now)
	if o.Result == "" {
		return
	}
	if o.Result != m.health.Result {
		if o.Since = now; o.Result == m.said.Result && o.Progress.State == m.said.Progress.State {
			o.Since = m.said.Since
		}
	}
	if o.Progress != m.said.Progress {
		m.log.Info("Progress of a server changed", "server", m.server, "from", m.said.Progress.State, "to", o.Progress.State, "detail", o.Progress.Detail)
	}
	m.said = o
	m.observe(o)
}
