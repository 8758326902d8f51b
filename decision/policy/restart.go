package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// RestartEvidence is what speaks for or against the restart of a failed pod. It is zero for other pods.
type RestartEvidence struct {
	// IsDatabaseRecovering is true while an agent gets an error that means that a database loads its data or
	// waits for its primary. A restart would make it begin again.
	IsDatabaseRecovering bool
	// MayBeIdle is true while only gauges that may be stale show a stall, and all connections of the pod may
	// come from monitoring.
	MayBeIdle bool
	// DoubtEndedAt is when IsDatabaseRecovering or MayBeIdle last became false. The delay before a restart begins again
	// at that time. Otherwise a single late answer, or the next few clients, would cause a restart at once.
	DoubtEndedAt time.Time
	// EndlessScriptSince is since when Redis has refused all commands because a script runs, or zero.
	EndlessScriptSince time.Time
	// IsRemembered is true if only waiting clients showed the failure, and their connections have gone since.
	IsRemembered bool
}

// RestartFindings is what the current reports show about a failed pod.
type RestartFindings struct {
	// RunsScript is true if Redis answers BUSY to most agents. RestartEvidence explains the other two fields.
	IsDatabaseRecovering, IsRemembered, RunsScript bool
	// RestsOnGauges is true if at least one agent reports the stall only because of gauges that may be stale (see
	// stale_gauges.go). It is false for a pod that may work without clients.
	RestsOnGauges bool
	// KnowsSockets is true if a severer reports on the pod's sockets. Connections is as in GaugeEvidence.
	KnowsSockets bool
	Connections  int
}

// Next returns the evidence after new findings.
func (r RestartEvidence) Next(now time.Time, f RestartFindings) RestartEvidence {
	next := RestartEvidence{IsDatabaseRecovering: f.IsDatabaseRecovering, IsRemembered: f.IsRemembered, DoubtEndedAt: r.DoubtEndedAt}
	if f.RunsScript {
		next.EndlessScriptSince = timing.Earliest(r.EndlessScriptSince, now)
	}
	if f.RestsOnGauges {
		// Without a report on the sockets, keep the last result. Otherwise an upgrade of the severer would lead to the
		// eviction of idle pods.
		next.MayBeIdle = r.MayBeIdle
		if f.KnowsSockets {
			next.MayBeIdle = f.Connections >= 0 && f.Connections <= MaxMonitoringConnections
		}
	}
	if r.IsDatabaseRecovering && !next.IsDatabaseRecovering || r.MayBeIdle && !next.MayBeIdle {
		next.DoubtEndedAt = now
	}
	return next
}

// AllowsRestart reports whether Rollcall still sees a failure that a restart may end.
func (r RestartEvidence) AllowsRestart() bool { return !r.IsDatabaseRecovering && !r.IsRemembered }

// DelayStartsAt returns when the time until the restart begins.
func (r RestartEvidence) DelayStartsAt(failedSince time.Time) time.Time {
	return timing.Latest(failedSince, r.DoubtEndedAt)
}

// UselessSince returns since when a pod has done nothing for any client, or zero. A pod that can't leave its
// Service is restarted only if this time is set.
//
// A pod that answers, even late or with errors, is still of some use. It may also wait for a dependency or load
// its data, and a restart would only make that take longer. An endless script is the exception.
func (r RestartEvidence) UselessSince(stalledSince time.Time) time.Time {
	if r.MayBeIdle {
		return time.Time{}
	}
	return timing.Earliest(stalledSince, r.EndlessScriptSince)
}
