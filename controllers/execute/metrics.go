package execute

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// metrics of Failovers.
type metrics struct {
	decided, finished *prometheus.CounterVec
	directed          prometheus.Histogram
	declared          prometheus.Counter
}

func newMetrics(registerer prometheus.Registerer) (*metrics, error) {
	m := &metrics{
		decided: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_failovers_decided_total", Help: "Failovers that this controller has created, by reason.",
		}, []string{"reason"}),
		finished: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_failovers_finished_total", Help: "Failovers that have ended, by outcome. Failovers of nodes that only advise are left out.",
		}, []string{"outcome"}),
		directed: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "rollcall_failover_directed_seconds",
			Help:    "Time from the first evidence of a fault to the first action.",
			Buckets: []float64{.1, .25, .5, 1, 1.5, 2, 3, 5, 10, 30},
		}),
		declared: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_orphans_offline_total",
			Help: "Clients marked offline because their server was lost and they reached no other.",
		}),
	}
	for _, r := range []v1alpha1.FailoverReason{
		v1alpha1.FailoverOverloaded, v1alpha1.FailoverDead, v1alpha1.FailoverReturned, v1alpha1.FailoverRebalance,
	} {
		m.decided.WithLabelValues(string(r))
	}
	for _, o := range []string{
		v1alpha1.ReasonMoved, v1alpha1.ReasonRecovered, v1alpha1.ReasonAdvised, v1alpha1.ReasonCancelled, v1alpha1.ReasonTimedOut,
		v1alpha1.ReasonNotCounted,
	} {
		m.finished.WithLabelValues(o)
	}
	for _, c := range []prometheus.Collector{m.decided, m.finished, m.directed, m.declared} {
		if err := registerer.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// wrote measures the time from the detection of a failure to the first directive of the
// Failover. For all other directives, detected is zero.
func (m *metrics) wrote(detected time.Time) {
	if !detected.IsZero() {
		m.directed.Observe(time.Since(detected).Seconds())
	}
}
