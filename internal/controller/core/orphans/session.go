package orphans

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// DecideSession decides whether one client of a lost server is offline. If it isn't yet, next is when to
// check it again. installation is the namespace of this installation.
func DecideSession(now time.Time, request effect.ExpireOrphans, installation string, key record.SessionKey, interval time.Duration) (offline bool, retention time.Duration, next time.Time) {
	policy, known := request.Policies[key.Namespace+"/"+key.Presence]
	switch {
	case evidence.IsAgentSession(installation, key):
		policy = effect.ClientPolicy{ClientPolicy: verdict.ClientPolicy{GracePeriod: AgentGrace}}
	case !known:
		policy = effect.ClientPolicy{ClientPolicy: verdict.ClientPolicy{GracePeriod: defaultGrace}}
	}
	v, next := verdict.JudgeClient(now, policy.ClientPolicy, verdict.ClientEvidence{
		Interval: interval, ServerFailedAt: request.GraceStart, InFailover: request.FailoverActive, FailoverEndedAt: request.FailoverEndedAt,
	}, request.Brake)
	if v.State == verdict.Offline {
		return true, policy.Retention, time.Time{}
	}
	switch {
	case request.FailoverActive && !request.Brake.Frozen: // check often, because the Failover can end at any time
		next = now.Add(CheckInterval)
	case next.IsZero() || next.After(now.Add(resyncInterval)):
		next = now.Add(resyncInterval)
	}
	return false, 0, next
}
