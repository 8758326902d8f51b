package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// RestartEvidence is what speaks for or against the restart of a failed server. It is zero for other servers.
type RestartEvidence struct {
	// IsDatabaseRecovering is true while an agent gets an error that means that a database loads its data or
	// waits for its primary. A restart would make it begin again.
	IsDatabaseRecovering bool `json:"DatabaseRecovering"`
	// MayBeIdle is true while only gauges that may be stale show a stall, and all connections of the server may
	// come from monitoring.
	MayBeIdle bool `json:"MayBeIdle"`
	// DoubtEndedAt is when one of these two last became false. The time until a restart begins again then, or a
	// single late answer or the next few clients would cause one.
	DoubtEndedAt time.Time `json:"DoubtEnded"`
	// EndlessScriptSince is since when Redis has refused all commands because a script runs, or zero.
	EndlessScriptSince time.Time `json:"EndlessScript"`
	// IsRemembered is true if only connections that have gone showed the failure.
	IsRemembered bool `json:"Remembered,omitempty"`
}

// Following returns r, with the times that it takes over from the evidence of the last judgement.
func (r RestartEvidence) Following(before RestartEvidence, now time.Time) RestartEvidence {
	if !r.EndlessScriptSince.IsZero() {
		r.EndlessScriptSince = timing.Earliest(before.EndlessScriptSince, r.EndlessScriptSince)
	}
	r.DoubtEndedAt = before.DoubtEndedAt
	if before.IsDatabaseRecovering && !r.IsDatabaseRecovering || before.MayBeIdle && !r.MayBeIdle {
		r.DoubtEndedAt = now
	}
	return r
}

// AllowsRestart reports whether Rollcall still sees a failure that a restart may end.
func (r RestartEvidence) AllowsRestart() bool { return !r.IsDatabaseRecovering && !r.IsRemembered }

// CountsFrom returns when the time until the restart begins.
func (r RestartEvidence) CountsFrom(failedSince time.Time) time.Time {
	return timing.Latest(failedSince, r.DoubtEndedAt)
}

// UselessSince returns since when a pod has done nothing for any client, or zero. Only such a pod is restarted
// while it is in service.
//
// A server that answers, even late or with errors, is still of some use. It may also wait for a dependency or load
// its data, and a restart would only make that take longer. An endless script is the exception.
func (r RestartEvidence) UselessSince(stalledSince time.Time) time.Time {
	if r.MayBeIdle {
		return time.Time{}
	}
	return timing.Earliest(stalledSince, r.EndlessScriptSince)
}
