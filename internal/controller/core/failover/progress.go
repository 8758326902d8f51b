package failover

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// RestoreProgress rebuilds the in-memory progress of a Failover that a previous leader or a user has started.
// It reads the Failover object and the records in etcd.
func RestoreProgress(fo *v1alpha1.Failover, in StepInput) Progress {
	progress := Progress{Incarnation: fo.Spec.Incarnation, ClientsToMove: int(fo.Spec.Clients), RemainingSessions: -1}
	hasDirective := in.hasDirectiveOf(fo)
	if progress.Incarnation == "" {
		progress.Incarnation = in.Server.Record.Incarnation
		// Use the directive's incarnation only if this Failover has started, or the server has no record.
		// Otherwise the directive may be left over from an earlier Failover with the same name.
		if hasDirective && (IsMovingClients(fo) || !in.Server.RecordEverSeen) {
			progress.Incarnation = in.Directive.Incarnation
		}
	}
	status, taken := fo.Status, in.TakeoversFromIncarnation(progress.Incarnation)
	switch {
	case isCreatedByController(fo) || fo.Spec.Clients > 0:
		progress.InitialTakeovers = scaleTakeovers(taken, int(fo.Spec.TakenOver))
	case IsMovingClients(fo):
		// The spec of a user's Failover has no client count, so derive the count from the status.
		progress.ClientsToMove = int(status.Moved + status.Pending + status.Lost)
		progress.InitialTakeovers = scaleTakeovers(taken, max(0, taken.Total()-int(status.Moved)))
	default:
		progress.ClientsToMove = in.Server.Record.TotalSessions()
		progress.InitialTakeovers = taken
	}
	if fo.Spec.Count != nil && (progress.ClientsToMove == 0 || int(*fo.Spec.Count) < progress.ClientsToMove) {
		progress.ClientsToMove = int(*fo.Spec.Count)
	}
	progress.InitialOfflineSessions = -1
	progress.initOfflineBaseline(in)
	progress.InitialLostClients = int(status.Lost)
	if IsMovingClients(fo) {
		progress.DirectiveWrittenAt, progress.StartedAt = in.Now, in.Now
		if hasDirective {
			progress.trackSlowestRate(in.Directive.ClientsPerSecond)
		}
	}
	return progress
}

// initOfflineBaseline sets InitialOfflineSessions to the number of clients that the server has declared offline so
// far, as soon as its record is known.
func (p *Progress) initOfflineBaseline(in StepInput) {
	if p.InitialOfflineSessions < 0 && in.Server.RecordEverSeen && in.Server.Record.Incarnation == p.Incarnation {
		p.InitialOfflineSessions = in.Server.Record.EndedSessions
	}
}

// scaleTakeovers splits a total of n moved clients among the causes of moving, in the same proportions as t.
// It is needed because the Failover object stores only the total.
func scaleTakeovers(t record.TakeoverCounts, n int) record.TakeoverCounts {
	total := t.Total()
	if n >= total {
		return t
	}
	b := record.TakeoverCounts{Redirected: t.Redirected * n / total, TimedOut: t.TimedOut * n / total, ConnectionLost: t.ConnectionLost * n / total, Severed: t.Severed * n / total}
	// Distribute the remainder of the integer divisions, so that the counts add up to n.
	for _, part := range []struct {
		count *int
		limit int
	}{{&b.Severed, t.Severed}, {&b.Redirected, t.Redirected}, {&b.TimedOut, t.TimedOut}, {&b.ConnectionLost, t.ConnectionLost}} {
		*part.count += min(n-b.Total(), part.limit-*part.count)
	}
	return b
}
