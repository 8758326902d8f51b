package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

// Outcomes of an attempt to connect.
const (
	outcomeAccepted      = "accepted"
	outcomeRefused       = "refused"  // the server refused with an MQTT reason code
	outcomeTimeout       = "timeout"  // the server didn't answer in time
	outcomeProtocolError = "protocol" // the peer doesn't speak MQTT 5
	outcomeFailed        = "failed"   // the dial failed, or the token couldn't be read
)

// clientMetrics are shared by all clients with the same Registerer.
type clientMetrics struct {
	connectedClients    prometheus.Gauge
	eventsByKind        *prometheus.CounterVec
	connectAttempts     *prometheus.CounterVec
	heartbeatsSent      prometheus.Counter
	heartbeatRTTSeconds prometheus.Histogram
	intervalChanges     prometheus.Counter
	messagesResent      prometheus.Counter
}

func newMetrics(r prometheus.Registerer) (clientMetrics, error) {
	m := clientMetrics{
		connectedClients: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "rollcall_client_connected", Help: "Clients connected to a server."}),
		eventsByKind: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_client_events_total", Help: "Events, by kind."}, []string{"kind"}),
		connectAttempts: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_client_attempts_total", Help: "Attempts to connect, by outcome."}, []string{"outcome"}),
		heartbeatsSent: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_client_beats_total", Help: "Heartbeats sent."}),
		heartbeatRTTSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "rollcall_client_answer_seconds", Help: "Time until a heartbeat was answered.",
			Buckets: prometheus.ExponentialBuckets(0.0005, 2, 15)}),
		intervalChanges: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_client_interval_changes_total", Help: "Changes of the heartbeat interval."}),
		messagesResent: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_client_resent_total", Help: "Messages sent again because their server failed after it acknowledged them."}),
	}
	for _, k := range []Kind{Connected, Late, Moved, Offline} {
		m.eventsByKind.WithLabelValues(string(k))
	}
	for _, o := range []string{outcomeAccepted, outcomeRefused, outcomeTimeout, outcomeProtocolError, outcomeFailed} {
		m.connectAttempts.WithLabelValues(o)
	}
	if r == nil {
		return m, nil
	}
	return m, errors.Join(
		registerOrReuse(r, &m.connectedClients), registerOrReuse(r, &m.eventsByKind), registerOrReuse(r, &m.connectAttempts), registerOrReuse(r, &m.heartbeatsSent),
		registerOrReuse(r, &m.heartbeatRTTSeconds), registerOrReuse(r, &m.intervalChanges), registerOrReuse(r, &m.messagesResent),
	)
}

// registerOrReuse registers a collector. If another client has already registered the same metric, *collector
// is set to the existing collector.
func registerOrReuse[T prometheus.Collector](r prometheus.Registerer, collector *T) error {
	err := r.Register(*collector)
	if duplicate, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		if existing, ok := duplicate.ExistingCollector.(T); ok {
			*collector = existing
			return nil
		}
	}
	if err != nil {
		return fmt.Errorf("register metrics: %w", err)
	}
	return nil
}

// connectOutcomeLabel returns the value of the metric label "outcome" for a failed attempt to connect.
func connectOutcomeLabel(err error) string {
	var refusal *Refusal
	switch {
	case errors.As(err, &refusal):
		return outcomeRefused
	case errors.Is(err, ErrProtocol):
		return outcomeProtocolError
	case errors.Is(err, ErrTimeout), errors.Is(err, context.DeadlineExceeded):
		return outcomeTimeout
	}
	return outcomeFailed
}
