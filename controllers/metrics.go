package controllers

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// failoverFreezeReasons are the reasons why failover can be stopped.
var failoverFreezeReasons = []string{verdict.BrakePaused, verdict.BrakeStoreUnavailable, verdict.BrakeWarmingUp, verdict.BrakeTooManyLost, verdict.BrakeTooFewHealthy}

// connImbalanceReasons are the reasons why connections can be unevenly distributed across pods.
var connImbalanceReasons = []string{
	v1alpha1.ReasonUneven, v1alpha1.ReasonRebalancing, v1alpha1.ReasonRebalanceAdvised, v1alpha1.ReasonMovedRecently,
	v1alpha1.ReasonRolloutInProgress, v1alpha1.ReasonServerNotAlive, v1alpha1.ReasonFailoverInProgress, v1alpha1.ReasonFailoverStopped,
	v1alpha1.ReasonClientsReturn, v1alpha1.ReasonSessionAffinity, v1alpha1.ReasonConnectionsUnknown,
}

// judgementBuckets are finest around 10 ms, which 99 % of the decisions should stay below.
var judgementBuckets = []float64{0.0001, 0.0004, 0.0016, 0.0032, 0.0064, 0.01, 0.016, 0.0256, 0.0512, 0.1024, 0.2048, 0.4096, 1.6384}

type metrics struct {
	judgementDuration   prometheus.Histogram
	frozenPresences     *prometheus.GaugeVec
	unbalancedPresences *prometheus.GaugeVec
	presences           *presenceMetrics
}

func newMetrics(registerer prometheus.Registerer) (*metrics, error) {
	m := &metrics{
		judgementDuration: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "rollcall_judgement_seconds",
			Help:    "How long it takes to evaluate all states once.",
			Buckets: judgementBuckets,
		}),
		frozenPresences: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "rollcall_frozen_presences",
			Help: "Presences for which failover is stopped, by reason.",
		}, []string{"reason"}),
		unbalancedPresences: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "rollcall_unbalanced_presences",
			Help: "Presences with servers.rebalance whose connections are uneven, by reason.",
		}, []string{"reason"}),
		presences: newPresenceMetrics(),
	}
	for _, c := range []prometheus.Collector{m.judgementDuration, m.frozenPresences, m.unbalancedPresences, m.presences} {
		if err := registerer.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// onlyObserves reports whether a Presence is derived and its failover mode isn't Automatic. Such a Presence must not
// raise an alert when its failover is stopped. It wouldn't move clients anyway, and a stopped failover is normal for
// some Services, such as a Service with standby pods.
func onlyObserves(p *v1alpha1.Presence) bool {
	return p != nil && p.IsDerived() && p.Spec.Servers != nil && p.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic
}

func countsAsFrozen(g *assess.MemberGroup, b verdict.Brake) bool {
	return b.FailoverStopped && g.MemberKind != v1alpha1.SubjectClients && g.RejectReason == "" && !onlyObserves(g.Presence)
}

func (m *metrics) observeJudgement(r *assess.Result, took time.Duration) {
	m.judgementDuration.Observe(took.Seconds())
	m.presences.judgement.Store(r)
	frozen, unbalanced := map[string]int{}, map[string]int{}
	for _, p := range r.Groups {
		unbalanced[p.PlanDecision.Balance.Reason]++
		if b := p.FailoverBrake(r); countsAsFrozen(p, b) {
			frozen[b.Reason]++
		}
	}
	for _, reason := range failoverFreezeReasons {
		m.frozenPresences.WithLabelValues(reason).Set(float64(frozen[reason]))
	}
	for _, reason := range connImbalanceReasons {
		m.unbalancedPresences.WithLabelValues(reason).Set(float64(unbalanced[reason]))
	}
}
