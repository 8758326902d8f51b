package server

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/session"
)

type metrics struct {
	heartbeats, expiredSessions, redirectedClients, revokedSessions, readmittedDuringDrain prometheus.Counter
	datagramsByResponseKind                                                                map[wire.DatagramKind]prometheus.Counter
}

func newMetrics(s *Server, reg prometheus.Registerer) *metrics {
	if reg == nil {
		reg = prometheus.NewRegistry() // use a private registry, which is never scraped
	}
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		reg.MustRegister(c)
		return c
	}
	m := &metrics{
		heartbeats:            counter("rollcall_server_beats_total", "Heartbeats: packets from clients with a session."),
		expiredSessions:       counter("rollcall_server_expired_total", "Sessions that ended because the client was silent for too long."),
		redirectedClients:     counter("rollcall_server_told_total", "Clients that were told to use another server."),
		revokedSessions:       counter("rollcall_server_revoked_total", "Sessions that ended because the client lost its permission."),
		readmittedDuringDrain: counter("rollcall_server_stranded_total", "Clients accepted again during a drain, because no other server had accepted them."),
	}
	answers := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "rollcall_server_datagrams_total", Help: "Answered datagrams, by answer.",
	}, []string{"answer"})
	reg.MustRegister(answers)
	m.datagramsByResponseKind = map[wire.DatagramKind]prometheus.Counter{
		wire.DatagramOK: answers.WithLabelValues("ok"), wire.DatagramDraining: answers.WithLabelValues("draining"),
		wire.DatagramSessionGone: answers.WithLabelValues("gone"), wire.DatagramClockSkew: answers.WithLabelValues("skewed"),
	}

	gauge := func(name, help string, labels prometheus.Labels, f func() float64) {
		reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, f))
	}
	for _, k := range []struct {
		kind          string
		count         func(*session.Class) int
		probe, viewer bool
	}{
		{"client", (*session.Class).Live, false, false}, {"late", (*session.Class).Late, false, false},
		{"probe", (*session.Class).Live, true, false}, {"viewer", (*session.Class).Live, true, true},
	} {
		gauge("rollcall_server_sessions", "MQTT sessions on this heartbeat server, by kind: clients, those of them whose heartbeat is late, probes, and clients that only subscribe.", prometheus.Labels{"kind": k.kind}, func() float64 {
			n := 0
			for _, c := range s.sessions.Classes() {
				if c.Probe == k.probe && c.Viewer == k.viewer {
					n += k.count(c)
				}
			}
			return float64(n)
		})
	}
	gauge("rollcall_server_queue_delay_seconds", "The longest time between reading a packet and answering it, in the last second.", nil, func() float64 { return s.queueDelay().Seconds() })
	gauge("rollcall_server_scheduler_latency_seconds", "How long goroutines wait for a processor: the 99th percentile of the last second.", nil, func() float64 { return s.schedulerMonitor.Latency().Seconds() })
	gauge("rollcall_server_connections", "Connections, including those without a session.", nil, func() float64 { return float64(s.listeners.Connections()) })
	gauge("rollcall_server_addresses", "Client addresses with a connection, if connections are limited by address.", nil, func() float64 { return float64(s.listeners.Addresses()) })
	gauge("rollcall_server_subscriptions", "Subscriptions to presence topics.", nil, func() float64 { return float64(s.watchHub.SubscriberCount()) })
	return m
}

// queueDelay returns the longest time that a client has recently waited for an answer.
func (s *Server) queueDelay() time.Duration {
	return max(s.responseTimes.Worst(), s.listeners.Busy(time.Now()))
}
