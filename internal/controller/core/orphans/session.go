package orphans

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// Session decides about one client of a lost server. If the client isn't offline yet, next is when
// to look at it again. installation is the namespace of this installation.
func Session(now time.Time, sweep effect.ExpireOrphans, installation string, key record.SessionKey, interval time.Duration) (offline bool, retention time.Duration, next time.Time) {
	policy, known := sweep.Policies[key.Namespace+"/"+key.Presence]
	switch {
	case evidence.IsAgentSession(installation, key):
		policy = effect.ClientPolicy{ClientPolicy: verdict.ClientPolicy{GracePeriod: AgentGrace}}
	case !known:
		policy = effect.ClientPolicy{ClientPolicy: verdict.ClientPolicy{GracePeriod: defaultGrace}}
	}
	v, next := verdict.JudgeClient(now, policy.ClientPolicy, verdict.ClientEvidence{
		Interval: interval, ServerFailedAt: sweep.GraceStart, InFailover: sweep.FailoverActive, FailoverEndedAt: sweep.FailoverEndedAt,
	}, sweep.Brake)
	if v.State == verdict.Offline {
		return true, policy.Retention, time.Time{}
	}
	switch {
	case sweep.FailoverActive && !sweep.Brake.Frozen: // that can end at any time
		next = now.Add(Every)
	case next.IsZero() || next.After(now.Add(again)):
		next = now.Add(again)
	}
	return false, 0, next
}
