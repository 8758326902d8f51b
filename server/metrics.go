package server

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/server/datagram"
	"github.com/rollcall-dev/rollcall/server/session"
)

type metrics struct {
	beats, expired, told, revoked, stranded prometheus.Counter
	datagrams                               map[datagram.Kind]prometheus.Counter // by answer
}

func newMetrics(s *Server, reg prometheus.Registerer) *metrics {
	if reg == nil {
		reg = prometheus.NewRegistry() // nobody reads it
	}
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		reg.MustRegister(c)
		return c
	}
	m := &metrics{
		beats:    counter("rollcall_server_beats_total", "Heartbeats: packets from clients with a session."),
		expired:  counter("rollcall_server_expired_total", "Sessions that ended because the client was silent for too long."),
		told:     counter("rollcall_server_told_total", "Clients that were told to use another server."),
		revoked:  counter("rollcall_server_revoked_total", "Sessions that ended because the client lost its permission."),
		stranded: counter("rollcall_server_stranded_total", "Clients accepted again during a drain, because no other server had accepted them."),
	}
	answers := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "rollcall_server_datagrams_total", Help: "Answered datagrams, by answer.",
	}, []string{"answer"})
	reg.MustRegister(answers)
	m.datagrams = map[datagram.Kind]prometheus.Counter{
		datagram.OK: answers.WithLabelValues("ok"), datagram.Draining: answers.WithLabelValues("draining"),
		datagram.Gone: answers.WithLabelValues("gone"), datagram.Skewed: answers.WithLabelValues("skewed"),
	}

	gauge := func(name, help string, labels prometheus.Labels, f func() float64) {
		reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, f))
	}
	for _, k := range []struct {
		kind          string
		of            func(*session.Class) int
		probe, viewer bool
	}{
		{"client", (*session.Class).Live, false, false}, {"late", (*session.Class).Late, false, false},
		{"probe", (*session.Class).Live, true, false}, {"viewer", (*session.Class).Live, true, true},
	} {
		gauge("rollcall_server_sessions", "Sessions, by kind: clients, late ones among them, probes, and clients that only subscribe.", prometheus.Labels{"kind": k.kind}, func() float64 {
			n := 0
			for _, c := range s.table.Classes() {
				if c.Probe == k.probe && c.Viewer == k.viewer {
					n += k.of(c)
				}
			}
			return float64(n)
		})
	}
	gauge("rollcall_server_queue_delay_seconds", "The longest time between reading a packet and answering it, in the last second.", nil, func() float64 { return s.queueDelay().Seconds() })
	gauge("rollcall_server_scheduler_latency_seconds", "How long goroutines wait for a processor: the 99th percentile of the last second.", nil, func() float64 { return s.scheduler.Latency().Seconds() })
	gauge("rollcall_server_connections", "Connections, including those without a session.", nil, func() float64 { return float64(s.listeners.Connections()) })
	gauge("rollcall_server_addresses", "Client addresses with a connection, if connections are limited by address.", nil, func() float64 { return float64(s.listeners.Addresses()) })
	gauge("rollcall_server_subscriptions", "Subscriptions to presence topics.", nil, func() float64 { return float64(s.hub.Subscribers()) })
	return m
}

// queueDelay returns the longest time that a client had to wait for an answer lately.
func (s *Server) queueDelay() time.Duration {
	return max(s.answers.Worst(), s.listeners.Busy(time.Now()))
}
