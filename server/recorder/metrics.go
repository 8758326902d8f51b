package recorder

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

type metrics struct {
	queuedClients prometheus.Gauge
	writes        *prometheus.CounterVec // by outcome
	lostSessions  *prometheus.CounterVec // by LossReason
	takeovers     *prometheus.CounterVec // by the client's reason for leaving its last server
	gaps          prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		queuedClients: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "rollcall_recorder_waiting", Help: "Clients with changes that wait to be written to etcd.",
		}),
		writes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_recorder_writes_total", Help: "Writes of session records, by outcome: won, refused (somebody else had changed the record), failed (no answer).",
		}, []string{"outcome"}),
		lostSessions: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_recorder_lost_total", Help: "Sessions that this server gave up: taken by another server, foreign (another user's), or unproven (the client must reconnect).",
		}, []string{"why"}),
		takeovers: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_recorder_takeovers_total", Help: "Clients that came from another server, by what made them leave it.",
		}, []string{"cause"}),
		gaps: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_recorder_gaps_total", Help: "How often this process was suspended or lost its lease.",
		}),
	}
	for _, o := range []string{"won", "refused", "failed"} {
		m.writes.WithLabelValues(o)
	}
	for _, l := range []LossReason{LossTakenOver, LossOtherPrincipal, LossUnproven} {
		m.lostSessions.WithLabelValues(l.String())
	}
	for _, c := range []string{"directive", "late", "broken", "severed"} {
		m.takeovers.WithLabelValues(c)
	}
	if reg != nil {
		reg.MustRegister(m.queuedClients, m.writes, m.lostSessions, m.takeovers, m.gaps)
	}
	return m
}

// maxTakeoverOrigins limits the server processes in the result of TakeoverCounts.
const maxTakeoverOrigins = 64

// countTakeover counts a client that was taken over from another server. Agents don't count, because no
// failover waits for them to move. The caller holds r.mu.
func (r *Recorder) countTakeover(e *clientEntry) {
	from := e.takeoverOrZero()
	e.setTakeover(takeoverInfo{leaveReason: from.leaveReason})
	if e.isAgent {
		return
	}
	t, known := r.takeovers[from.fromIncarnation]
	cause := "severed"
	switch from.leaveReason {
	case wire.LeaveReasonDirected:
		t.Directed++
		cause = "directive"
	case wire.LeaveReasonLate:
		t.Late++
		cause = "late"
	case wire.LeaveReasonBroken:
		t.Broken++
		cause = "broken"
	default:
		t.Severed++
	}
	if !known {
		r.takeoverOrigins = append(r.takeoverOrigins, from.fromIncarnation)
		if len(r.takeoverOrigins) > maxTakeoverOrigins {
			delete(r.takeovers, r.takeoverOrigins[0])
			r.takeoverOrigins = r.takeoverOrigins[1:]
		}
	}
	r.takeovers[from.fromIncarnation] = t
	r.metrics.takeovers.WithLabelValues(cause).Inc()
}

// observeRecord compares the stored record, as of a given revision, with an entry. It also notes in the entry
// which server process the client came from.
func (r *Recorder) observeRecord(e *clientEntry, asOf, revision int64, current *record.Session) observedRecord {
	if asOf > e.knownRevision && (current == nil || current.Offline) {
		e.setTakeover(takeoverInfo{leaveReason: e.takeoverOrZero().leaveReason})
	}
	if current == nil {
		return observedRecord{asOfRevision: asOf, isAbsent: true}
	}
	f := observedRecord{
		modRevision: revision, asOfRevision: asOf, isOurs: current.Incarnation == r.cfg.Incarnation, isOffline: current.Offline,
		matchesDesired: recordsEqual(*current, r.desiredRecord(e)),
	}
	isOnlineElsewhere := !f.isOurs && !f.isOffline
	f.hasOtherPrincipal = isOnlineElsewhere && current.Principal != e.principal
	if isOnlineElsewhere && asOf > e.knownRevision {
		e.setTakeover(takeoverInfo{current.Incarnation, e.takeoverOrZero().leaveReason})
	}
	return f
}
