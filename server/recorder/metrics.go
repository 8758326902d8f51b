package recorder

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

type metrics struct {
	queuedClients        prometheus.Gauge
	recordWrites         *prometheus.CounterVec // labeled by the outcome of the write
	lostSessions         *prometheus.CounterVec // labeled by LossReason
	takeovers            *prometheus.CounterVec // labeled by the client's reason for leaving its previous server
	stallsAndLeaseLosses prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		queuedClients: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "rollcall_recorder_waiting", Help: "Clients with changes that wait to be written to etcd.",
		}),
		recordWrites: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_recorder_writes_total", Help: "Writes of session records, by outcome: won, refused (somebody else had changed the record), failed (no answer).",
		}, []string{"outcome"}),
		lostSessions: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_recorder_lost_total", Help: "Sessions that this server gave up: taken by another server, foreign (another user's), or unproven (the client must reconnect).",
		}, []string{"why"}),
		takeovers: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_recorder_takeovers_total", Help: "Clients that came from another server, by what made them leave it.",
		}, []string{"cause"}),
		stallsAndLeaseLosses: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_recorder_gaps_total", Help: "How often this process was suspended or lost its lease.",
		}),
	}
	for _, o := range []string{"won", "refused", "failed"} {
		m.recordWrites.WithLabelValues(o)
	}
	for _, l := range []LossReason{LossTakenOver, LossOtherPrincipal, LossUnproven} {
		m.lostSessions.WithLabelValues(l.String())
	}
	for _, c := range []string{"directive", "late", "broken", "severed"} {
		m.takeovers.WithLabelValues(c)
	}
	if reg != nil {
		reg.MustRegister(m.queuedClients, m.recordWrites, m.lostSessions, m.takeovers, m.stallsAndLeaseLosses)
	}
	return m
}

// maxTrackedTakeoverSources limits the number of other server processes for which the Recorder counts the
// clients that moved here.
const maxTrackedTakeoverSources = 64

// countTakeover counts a client that has moved here from another server. Node agents aren't counted, because
// a failover doesn't wait for agents to move. The caller must hold r.mu.
func (r *Recorder) countTakeover(e *clientEntry) {
	from := e.takeoverOrZero()
	e.setTakeover(takeoverInfo{leaveReason: from.leaveReason})
	if e.isAgent {
		return
	}
	t, known := r.takeoversByIncarnation[from.previousIncarnation]
	cause := "severed"
	switch from.leaveReason {
	case wire.LeaveReasonRedirected:
		t.Redirected++
		cause = "directive"
	case wire.LeaveReasonTimedOut:
		t.TimedOut++
		cause = "late"
	case wire.LeaveReasonConnectionLost:
		t.ConnectionLost++
		cause = "broken"
	default:
		t.Severed++
	}
	if !known {
		r.takeoverSourceOrder = append(r.takeoverSourceOrder, from.previousIncarnation)
		if len(r.takeoverSourceOrder) > maxTrackedTakeoverSources {
			delete(r.takeoversByIncarnation, r.takeoverSourceOrder[0])
			r.takeoverSourceOrder = r.takeoverSourceOrder[1:]
		}
	}
	r.takeoversByIncarnation[from.previousIncarnation] = t
	r.metrics.takeovers.WithLabelValues(cause).Inc()
}

// compareStoredRecord compares a client's record in the store, as of the revision asOf, with the record that
// the entry should have. If the record names another server process, it also saves that process in the entry
// as the client's previous server.
func (r *Recorder) compareStoredRecord(e *clientEntry, asOf, revision int64, current *record.Session) observedRecord {
	if asOf > e.lastObservedRevision && (current == nil || current.Offline) {
		e.setTakeover(takeoverInfo{leaveReason: e.takeoverOrZero().leaveReason})
	}
	if current == nil {
		return observedRecord{observedAtRevision: asOf, isAbsent: true}
	}
	f := observedRecord{
		modRevision: revision, observedAtRevision: asOf, isWrittenByThisProcess: current.Incarnation == r.cfg.Incarnation, isOffline: current.Offline,
		matchesDesired: recordsEqual(*current, r.desiredRecord(e)),
	}
	isOnlineElsewhere := !f.isWrittenByThisProcess && !f.isOffline
	f.hasOtherPrincipal = isOnlineElsewhere && current.Principal != e.principal
	if isOnlineElsewhere && asOf > e.lastObservedRevision {
		e.setTakeover(takeoverInfo{current.Incarnation, e.takeoverOrZero().leaveReason})
	}
	return f
}
