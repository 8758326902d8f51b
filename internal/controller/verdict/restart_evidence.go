package verdict

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// RestartEvidence is what speaks for or against the restart of a failed server. It is zero for other servers.
type RestartEvidence struct {
	// IsDatabaseRecovering is true while an observer gets an error that means that a database loads its data or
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

// trackRestartEvidence sets v.RestartEvidence.
func (j *serverJudge) trackRestartEvidence(v *Verdict, e *ServerEvidence, last Verdict) {
	if !v.State.IsFailed() {
		return
	}
	r, now := &v.RestartEvidence, j.controller.Now
	r.IsRemembered = e.Kernel.Waits.IsRemembered && (v.Reason == ReasonNotReading || v.Reason == ReasonClientsUnanswered)
	var before RestartEvidence
	if v.Incarnation == last.Incarnation {
		before = last.RestartEvidence
	}
	if e.IsDatabase {
		busy := 0
		for _, s := range j.slow {
			if s.errorResponse == wire.RedisBusyError {
				busy++
			} else if s.errorResponse != "" {
				r.IsDatabaseRecovering = true
			}
		}
		if busy >= j.quorum() {
			r.EndlessScriptSince = timing.Earliest(before.EndlessScriptSince, now)
		}
	}
	if !e.MayWorkWithoutClients && slices.ContainsFunc(j.hung, e.isDoubtful) {
		r.MayBeIdle = before.MayBeIdle // the last count stays valid, or an upgrade of the severer would evict idle pods
		if n := e.Kernel.AllConnections(); e.Kernel.knowsSockets(now) {
			r.MayBeIdle = e.Kernel.showsResult(now, wire.ProbeOK) && n >= 0 && n <= MaxMonitoringConnections
		}
	}
	r.DoubtEndedAt = before.DoubtEndedAt
	if before.IsDatabaseRecovering && !r.IsDatabaseRecovering || before.MayBeIdle && !r.MayBeIdle {
		r.DoubtEndedAt = now
	}
}
