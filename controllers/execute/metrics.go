package execute

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// metrics are the Prometheus metrics about Failovers.
type metrics struct {
	failoversCreated, failoversFinished *prometheus.CounterVec
	firstDirectiveLatency               prometheus.Histogram
	orphanedClientsExpired              prometheus.Counter
}

func newMetrics(registerer prometheus.Registerer) (*metrics, error) {
	m := &metrics{
		failoversCreated: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_failovers_decided_total", Help: "Failovers that this controller has created, by reason.",
		}, []string{"reason"}),
		failoversFinished: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_failovers_finished_total", Help: "Failovers that have ended, by outcome. A Failover that has ended as Moved isn't counted again if Rollcall undoes it later. The outcome Advised isn't counted for nodes, or for the Presences that Rollcall creates for Services.",
		}, []string{"outcome"}),
		firstDirectiveLatency: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "rollcall_failover_directed_seconds",
			Help:    "Time from the first evidence of a fault to the first action.",
			Buckets: []float64{.1, .25, .5, 1, 1.5, 2, 3, 5, 10, 30},
		}),
		orphanedClientsExpired: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_orphans_offline_total",
			Help: "Clients marked offline because their server was lost and they reached no other.",
		}),
	}
	for _, r := range []v1alpha1.FailoverReason{
		v1alpha1.FailoverOverloaded, v1alpha1.FailoverDead, v1alpha1.FailoverReturned, v1alpha1.FailoverRebalance, v1alpha1.FailoverStuck,
		v1alpha1.FailoverSlow, v1alpha1.FailoverSurplus,
	} {
		m.failoversCreated.WithLabelValues(string(r))
	}
	for _, o := range []string{
		v1alpha1.ReasonMoved, v1alpha1.ReasonRecovered, v1alpha1.ReasonAdvised, v1alpha1.ReasonCancelled, v1alpha1.ReasonTimedOut,
		v1alpha1.ReasonNotCounted, v1alpha1.ReasonUndone,
	} {
		m.failoversFinished.WithLabelValues(o)
	}
	for _, c := range []prometheus.Collector{m.failoversCreated, m.failoversFinished, m.firstDirectiveLatency, m.orphanedClientsExpired} {
		if err := registerer.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// observeDirectiveLatency records the time from the detection of a failure to the Failover's first directive
// to move clients. Callers pass a zero detectedAt for later directives, which aren't measured.
func (m *metrics) observeDirectiveLatency(detectedAt time.Time) {
	if !detectedAt.IsZero() {
		m.firstDirectiveLatency.Observe(time.Since(detectedAt).Seconds())
	}
}
