package gossip

import "github.com/prometheus/client_golang/prometheus"

type gossipMetrics struct {
	pingsTotal, joinsTotal *prometheus.CounterVec
}

func newMetrics(r prometheus.Registerer, g *Gossip) (*gossipMetrics, error) {
	m := &gossipMetrics{
		pingsTotal: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_gossip_pings_total",
			Help: "Direct pings of other agents, by outcome.",
		}, []string{"outcome"}),
		joinsTotal: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_gossip_joins_total",
			Help: "Attempts to reach agents that weren't members, by outcome.",
		}, []string{"outcome"}),
	}
	m.pingsTotal.WithLabelValues("answered")
	m.pingsTotal.WithLabelValues("unanswered")
	m.joinsTotal.WithLabelValues("joined")
	m.joinsTotal.WithLabelValues("failed")
	for _, c := range []prometheus.Collector{
		m.pingsTotal, m.joinsTotal,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "rollcall_gossip_members",
			Help: "Other agents that are alive according to gossip.",
		}, func() float64 { return float64(g.Alive()) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "rollcall_gossip_health_score",
			Help: "Health of this agent. 0 is healthy. Higher values mean an overloaded node or a bad network.",
		}, func() float64 { return float64(g.Health()) }),
	} {
		if err := r.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}
