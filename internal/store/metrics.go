package store

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Operations, for the label "op" and in errors.
const (
	opFetchRevision     = "sync"
	opHealthCheck       = "pulse"
	opList              = "list"
	opRead              = "read"
	opWriteSessions     = "write_sessions"
	opMarkOffline       = "mark_offline"
	opManageLease       = "lease"
	opRenewLease        = "renew_lease"
	opWriteServer       = "write_server"
	opWriteDirective    = "write_directive"
	opWritePause        = "write_pause"
	opClaimInstallation = "claim"
	opWriteCheckpoint   = "keep"
	opWriteReport       = "write_report"
	opCampaign          = "campaign"
)

const (
	outcomeOK      = "ok"
	outcomeRefused = "refused" // etcd returned an error and did nothing
	outcomeUnsent  = "unsent"  // there was no connection
	outcomeUnknown = "unknown" // sent, and not answered
)

// Kinds of records, for the label "kind" and in logs.
const (
	kindServer             = "server"
	kindSession            = "session"
	kindObservation        = "observation"
	kindSuspicion          = "suspicion"
	kindDirective          = "directive"
	kindPause              = "pause"
	kindFallbackAssignment = "assignment"
	kindFlapPenalty        = "penalty"
	kindPendingFailback    = "due"
	kindLeaseBucket        = "bucket"
	kindLeader             = "leader"
	kindLeaseExpiry        = "expiry"
)

type metrics struct {
	requests             *prometheus.CounterVec   // by op, outcome
	requestSeconds       *prometheus.HistogramVec // by op
	requestRetries       *prometheus.CounterVec   // by op
	unreadableRecords    *prometheus.CounterVec   // by kind
	watchResets          *prometheus.CounterVec   // by kind
	leasesLost           *prometheus.CounterVec   // by kind
	sessionWrites        *prometheus.CounterVec   // by result
	agentReportsByResult *prometheus.CounterVec   // by result
	dataLosses           prometheus.Counter
	etcdRevision         prometheus.GaugeFunc
	unavailableSeconds   prometheus.GaugeFunc
}

func newMetrics(s *Store) *metrics {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	m := &metrics{
		requests: counter("rollcall_store_requests_total", "Requests to etcd, by operation and outcome.", "op", "outcome"),
		requestSeconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "rollcall_store_request_seconds", Help: "How long requests to etcd took.",
			Buckets: prometheus.ExponentialBuckets(0.0005, 4, 8),
		}, []string{"op"}),
		requestRetries:       counter("rollcall_store_retries_total", "Repeated requests to etcd, by operation.", "op"),
		unreadableRecords:    counter("rollcall_store_unreadable_total", "Records in etcd that couldn't be read.", "kind"),
		watchResets:          counter("rollcall_store_watch_resets_total", "Watches that started again because etcd had compacted its history.", "kind"),
		leasesLost:           counter("rollcall_store_leases_lost_total", "Leases that expired.", "kind"),
		sessionWrites:        counter("rollcall_store_session_writes_total", "Writes of sessions, by outcome.", "result"),
		agentReportsByResult: counter("rollcall_store_reports_total", "Reports from agents, by outcome.", "result"),
		dataLosses: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_store_rewinds_total", Help: "How often etcd was restored from an older state.",
		}),
		etcdRevision: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "rollcall_store_revision", Help: "The highest etcd revision that this process has seen.",
		}, func() float64 { return float64(s.Revision()) }),
		unavailableSeconds: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "rollcall_store_away_seconds", Help: "How long etcd hasn't answered. 0: it answers.",
		}, func() float64 { return s.UnavailableFor(s.clock()).Seconds() }),
	}
	for _, op := range []string{
		opFetchRevision, opHealthCheck, opList, opRead, opWriteSessions, opMarkOffline, opManageLease, opRenewLease, opWriteServer, opWriteDirective, opWritePause, opClaimInstallation, opWriteCheckpoint, opWriteReport, opCampaign,
	} {
		for _, o := range []string{outcomeOK, outcomeRefused, outcomeUnsent, outcomeUnknown} {
			m.requests.WithLabelValues(op, o)
		}
		m.requestSeconds.WithLabelValues(op)
		m.requestRetries.WithLabelValues(op)
	}
	kinds := []string{kindServer, kindSession, kindObservation, kindSuspicion, kindDirective, kindPause, kindFallbackAssignment, kindFlapPenalty, kindPendingFailback, kindLeaseBucket, kindLeaseExpiry}
	for _, k := range kinds {
		m.unreadableRecords.WithLabelValues(k)
	}
	for _, k := range kinds[:len(kinds)-1] {
		m.watchResets.WithLabelValues(k)
	}
	for _, k := range []string{kindServer, kindLeaseBucket, kindLeader} {
		m.leasesLost.WithLabelValues(k)
	}
	for _, r := range []string{writeResultWritten, writeResultConflict} {
		m.sessionWrites.WithLabelValues(r)
	}
	for _, r := range []string{reportResultAccepted, reportResultStale} {
		m.agentReportsByResult.WithLabelValues(r)
	}
	return m
}

func (m *metrics) register(r prometheus.Registerer) error {
	for _, c := range []prometheus.Collector{
		m.requests, m.requestSeconds, m.requestRetries, m.unreadableRecords, m.watchResets, m.leasesLost, m.sessionWrites, m.agentReportsByResult, m.dataLosses, m.etcdRevision, m.unavailableSeconds,
	} {
		if err := r.Register(c); err != nil {
			return err
		}
	}
	return nil
}

func (m *metrics) observeRequest(op, outcome string, took time.Duration) {
	m.requests.WithLabelValues(op, outcome).Inc()
	m.requestSeconds.WithLabelValues(op).Observe(took.Seconds())
}
