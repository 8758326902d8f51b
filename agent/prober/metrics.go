package prober

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Metrics are shared by all probers of a process.
type Metrics struct {
	requestsSent       prometheus.Counter
	answerSeconds      prometheus.Histogram
	connectAttempts    *prometheus.CounterVec
	probeResultChanges *prometheus.CounterVec
}

// NewMetrics registers the metrics.
func NewMetrics(r prometheus.Registerer) (*Metrics, error) {
	m := &Metrics{
		requestsSent: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_probe_questions_total",
			Help: "Questions that probes have asked servers.",
		}),
		answerSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "rollcall_probe_answer_seconds",
			Help:    "How long servers took to answer probes.",
			Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10},
		}),
		connectAttempts: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_probe_sessions_total",
			Help: "Attempts to start a probe's session, by outcome.",
		}, []string{"outcome"}),
		probeResultChanges: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_probe_bands_total",
			Help: "Changes of what a probe reports of a server, by report.",
		}, []string{"band"}),
	}
	for _, r := range []probe.DialResult{probe.DialConnected, probe.DialRefused, probe.DialFailed, probe.DialLocalError} {
		m.connectAttempts.WithLabelValues(dialOutcomeLabel(r))
	}
	m.connectAttempts.WithLabelValues("notAdmitted")
	for _, b := range []wire.ProbeResult{wire.ProbeOK, wire.ProbeSlow, wire.ProbeHung, wire.ProbePacketLoss, wire.ProbeRefused, wire.ProbeUnreachable, wire.ProbeMisconfigured} {
		m.probeResultChanges.WithLabelValues(string(b))
	}
	for _, c := range []prometheus.Collector{m.requestsSent, m.answerSeconds, m.connectAttempts, m.probeResultChanges} {
		if err := r.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}

func dialOutcomeLabel(r probe.DialResult) string {
	switch r {
	case probe.DialConnected:
		return "connected"
	case probe.DialRefused:
		return "refused"
	case probe.DialFailed:
		return "failed"
	}
	return "local"
}
