package failover

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// Recall makes the memory for a Failover that another leader, or a person, has begun. It uses
// the object and what is in etcd.
func Recall(fo *v1alpha1.Failover, f Facts) Memory {
	m := Memory{Incarnation: fo.Spec.Incarnation, Clients: int(fo.Spec.Clients), Remaining: -1}
	own := f.directs(fo)
	if m.Incarnation == "" {
		m.Incarnation = f.Server.Record.Incarnation
		// Before the Failover has begun, the directive may belong to an earlier Failover with the
		// same name.
		if own && (Begun(fo) || !f.Server.Known) {
			m.Incarnation = f.Directive.Incarnation
		}
	}
	status, taken := fo.Status, f.TakenOver(m.Incarnation)
	switch {
	case automatic(fo) || fo.Spec.Clients > 0:
		m.Base = scale(taken, int(fo.Spec.TakenOver))
	case Begun(fo):
		// A person's Failover doesn't say how many clients there were. Its status does.
		m.Clients = int(status.Moved + status.Pending + status.Lost)
		m.Base = scale(taken, max(0, taken.Total()-int(status.Moved)))
	default:
		m.Clients = f.Server.Record.TotalSessions()
		m.Base = taken
	}
	if fo.Spec.Count != nil && (m.Clients == 0 || int(*fo.Spec.Count) < m.Clients) {
		m.Clients = int(*fo.Spec.Count)
	}
	m.Ended = -1
	m.baseline(f)
	m.Lost = int(status.Lost)
	if Begun(fo) {
		m.Put, m.Began = f.Now, f.Now
		if own {
			m.slow(f.Directive.Rate)
		}
	}
	return m
}

// baseline notes how many clients the server has declared offline so far, as soon as its record
// is known.
func (m *Memory) baseline(f Facts) {
	if m.Ended < 0 && f.Server.Known && f.Server.Record.Incarnation == m.Incarnation {
		m.Ended = f.Server.Record.EndedSessions
	}
}

// scale splits n takeovers by their cause, in the same proportions as t. The object contains only
// their sum.
func scale(t record.TakeoverCounts, n int) record.TakeoverCounts {
	total := t.Total()
	if n >= total {
		return t
	}
	b := record.TakeoverCounts{Directed: t.Directed * n / total, Late: t.Late * n / total, Broken: t.Broken * n / total, Severed: t.Severed * n / total}
	// Add what rounding has left over.
	for _, part := range []struct {
		of *int
		up int
	}{{&b.Severed, t.Severed}, {&b.Directed, t.Directed}, {&b.Late, t.Late}, {&b.Broken, t.Broken}} {
		*part.of += min(n-b.Total(), part.up-*part.of)
	}
	return b
}
