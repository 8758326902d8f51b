package recorder

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

type metrics struct {
	waiting   prometheus.Gauge
	writes    *prometheus.CounterVec // by outcome
	lost      *prometheus.CounterVec // by why
	takeovers *prometheus.CounterVec // by why the client left
	gaps      prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		waiting: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "rollcall_recorder_waiting", Help: "Clients with changes that wait to be written to etcd.",
		}),
		writes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_recorder_writes_total", Help: "Writes of session records, by outcome: won, refused (somebody else had changed the record), failed (no answer).",
		}, []string{"outcome"}),
		lost: prometheus.NewCounterVec(prometheus.CounterOpts{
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
	for _, l := range []Loss{Taken, Foreign, Unproven} {
		m.lost.WithLabelValues(l.String())
	}
	for _, c := range []string{"directive", "late", "broken", "severed"} {
		m.takeovers.WithLabelValues(c)
	}
	if reg != nil {
		reg.MustRegister(m.waiting, m.writes, m.lost, m.takeovers, m.gaps)
	}
	return m
}

// maxOrigins limits the processes in the result of Takeovers.
const maxOrigins = 64

// tookOver counts a client that was taken over from another server. Agents don't count, because
// nobody waits for them to be moved. The caller holds r.mu.
func (r *Recorder) tookOver(e *entry) {
	from := e.from()
	e.comes(transit{left: from.left})
	if e.witness {
		return
	}
	t, known := r.takeovers[from.origin]
	cause := "severed"
	switch from.left {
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
		r.origins = append(r.origins, from.origin)
		if len(r.origins) > maxOrigins {
			delete(r.takeovers, r.origins[0])
			r.origins = r.origins[1:]
		}
	}
	r.takeovers[from.origin] = t
	r.metrics.takeovers.WithLabelValues(cause).Inc()
}

// found compares a record, as it was at the revision asOf, with an entry.
func (r *Recorder) found(e *entry, asOf, revision int64, current *record.Session) finding {
	if asOf > e.known && (current == nil || current.Offline) {
		e.comes(transit{left: e.from().left})
	}
	if current == nil {
		return finding{asOf: asOf, absent: true}
	}
	f := finding{
		revision: revision, asOf: asOf, ours: current.Incarnation == r.cfg.Incarnation, offline: current.Offline,
		same: same(*current, r.session(e)),
	}
	other := !f.ours && !f.offline
	f.foreign = other && current.Principal != e.principal
	if other && asOf > e.known {
		e.comes(transit{current.Incarnation, e.from().left})
	}
	return f
}
