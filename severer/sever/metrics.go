package sever

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/routes"
)

// The values of the label "result" of rollcall_sever_handovers_total.
const resultAnswered, resultFailed, resultUnproven = "answered", "failed", "unproven"

// The values of the label "way" of rollcall_follow_connections_total.
const wayDrained, wayClosed = "drained", "closed"

type severMetrics struct {
	departuresTotal, followedConnsTotal                    *prometheus.CounterVec
	stayingConns                                           *prometheus.GaugeVec
	handoversTotal                                         *prometheus.CounterVec
	closedConnsTotal, drainedConnsTotal, refusedConnsTotal prometheus.Counter
	refusalsTotal                                          *prometheus.CounterVec
	activeJobs                                             prometheus.Gauge
}

func newMetrics(r prometheus.Registerer, node *handover.Node) (*severMetrics, error) {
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
			Name: "rollcall_sever_handovers_total", Help: "Requests that hung pods had left unread, by result: answered by another pod, failed on that pod, or unproven, which means reset without a handover.",
		}, []string{"result"}),
		departuresTotal: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_follow_departures_total", Help: "How often a pod with followEndpoints has left a Service: terminating, deselected, or unready.",
		}, []string{"cause"}),
		followedConnsTotal: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_follow_connections_total", Help: "Connections that this severer has drained or closed, because their pod had left its Service.",
		}, []string{"way"}),
		stayingConns: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "rollcall_follow_staying_connections", Help: "Connections that stay on a pod that has left a Service, by reason.",
		}, []string{"presence", "server", "reason"}),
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
	for _, cause := range []routes.Cause{routes.Terminating, routes.Deselected, routes.Unready} {
		m.departuresTotal.WithLabelValues(string(cause))
	}
	for _, way := range []string{wayDrained, wayClosed} {
		m.followedConnsTotal.WithLabelValues(way)
	}
	for _, c := range []prometheus.Collector{
		m.handoversTotal, m.closedConnsTotal, m.drainedConnsTotal, m.refusedConnsTotal, m.refusalsTotal, m.activeJobs,
		m.departuresTotal, m.followedConnsTotal, m.stayingConns,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "rollcall_sever_last_limit_timestamp_seconds",
			Help: "When a handover or a drain last had to wait or to slow down, because this severer was at a limit. 0: never.",
		}, func() float64 { return float64(max(0, node.LimitedAt().Unix())) }),
	} {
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
