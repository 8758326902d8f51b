package verdict

import (
	"slices"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// trackRestartEvidence sets v.RestartEvidence.
func (j *voteJudge) trackRestartEvidence(v *Verdict, e *PodEvidence, last Verdict) {
	if !v.State.IsFailed() {
		return
	}
	now := j.controller.Now
	f := policy.RestartFindings{
		IsRemembered:  e.Kernel.Waits.IsRemembered && (v.Reason == ReasonNotReading || v.Reason == ReasonClientsUnanswered),
		RestsOnGauges: !e.MayWorkWithoutClients && slices.ContainsFunc(j.hung, e.isBasedOnlyOnGauges),
		KnowsSockets:  e.Kernel.knowsSockets(now), Connections: e.Kernel.connectionsIfReading(now),
	}
	if e.IsDatabase {
		busy := 0
		for _, s := range j.slow {
			if s.errorResponse == wire.RedisBusyError {
				busy++
			} else if s.errorResponse != "" {
				f.IsDatabaseRecovering = true
			}
		}
		f.RunsScript = busy >= j.quorum()
	}
	if v.Incarnation == last.Incarnation {
		v.RestartEvidence = last.RestartEvidence
	}
	v.RestartEvidence = v.RestartEvidence.Next(now, f)
}
