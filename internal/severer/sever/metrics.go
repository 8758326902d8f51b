package sever

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// The values of the label "result" of rollcall_sever_handovers_total.
const resultAnswered, resultFailed, resultUnproven = "answered", "failed", "unproven"

type severMetrics struct {
	handoversTotal                                         *prometheus.CounterVec
	closedConnsTotal, drainedConnsTotal, refusedConnsTotal prometheus.Counter
	refusalsTotal                                          *prometheus.CounterVec
	activeJobs                                             prometheus.Gauge
}

func newMetrics(r prometheus.Registerer) (*severMetrics, error) {
	m := &severMetrics{
		closedConnsTotal: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_sever_connections_total", Help: "Client connections that this severer has closed.",
		}),
		drainedConnsTotal: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_sever_drained_connections_total", Help: "Connections whose clients this severer has sent elsewhere without a reset.",
		}),
		refusedConnsTotal: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_sever_refused_connections_total", Help: "HTTP/2 connections that this severer has ended with a GOAWAY that refuses their unread calls.",
		}),
		refusalsTotal: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_sever_refusals_total", Help: "How often severing couldn't begin or continue, by reason.",
		}, []string{"reason"}),
		handoversTotal: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_sever_handovers_total", Help: "Unread requests of hung pods: answered by another pod, failed there, or unproven and reset.",
		}, []string{"result"}),
		activeJobs: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "rollcall_sever_followed_failovers", Help: "Failovers in progress that this severer follows.",
		}),
	}
	for _, reason := range []string{
		v1alpha1.ReasonNotDiverted, v1alpha1.ReasonHostNetwork, v1alpha1.ReasonNoSuchPod, v1alpha1.ReasonNoSuchPort,
		v1alpha1.ReasonNoNamespace, v1alpha1.ReasonNotPermitted, v1alpha1.ReasonNotSupported, v1alpha1.ReasonSeveringFailed,
	} {
		m.refusalsTotal.WithLabelValues(reason)
	}
	for _, result := range []string{resultAnswered, resultFailed, resultUnproven} {
		m.handoversTotal.WithLabelValues(result)
	}
	for _, c := range []prometheus.Collector{m.handoversTotal, m.closedConnsTotal, m.drainedConnsTotal, m.refusedConnsTotal, m.refusalsTotal, m.activeJobs} {
		if err := r.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}

func (m *severMetrics) countRefusal(reason string) { m.refusalsTotal.WithLabelValues(reason).Inc() }

func (m *severMetrics) countHandover(err error) {
	result := resultAnswered
	if err != nil {
		result = resultFailed
	}
	m.handoversTotal.WithLabelValues(result).Inc()
}
