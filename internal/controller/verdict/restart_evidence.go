package verdict

import (
	"slices"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// trackRestartEvidence sets v.RestartEvidence.
func (j *serverJudge) trackRestartEvidence(v *Verdict, e *ServerEvidence, last Verdict) {
	if !v.State.IsFailed() {
		return
	}
	r, now := &v.RestartEvidence, j.controller.Now
	r.IsRemembered = e.Kernel.Waits.IsRemembered && (v.Reason == ReasonNotReading || v.Reason == ReasonClientsUnanswered)
	var before policy.RestartEvidence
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
			r.EndlessScriptSince = now
		}
	}
	if !e.MayWorkWithoutClients && slices.ContainsFunc(j.hung, e.isDoubtful) {
		r.MayBeIdle = before.MayBeIdle // the last count stays valid, or an upgrade of the severer would evict idle pods
		if n := e.Kernel.connectionsIfReading(now); e.Kernel.knowsSockets(now) {
			r.MayBeIdle = n >= 0 && n <= policy.MaxMonitoringConnections
		}
	}
	*r = r.Following(before, now)
}
