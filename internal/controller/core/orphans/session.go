package orphans

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// DecideSessionExpiry decides whether one client of a lost server is offline. If it isn't yet, next is when to
// check it again. installation is the namespace of this installation.
func DecideSessionExpiry(now time.Time, request effect.ExpireOrphans, installation string, key record.SessionKey, interval time.Duration) (offline bool, retention time.Duration, next time.Time) {
	policy, known := request.PoliciesByPresence[key.Namespace+"/"+key.Presence]
	client := verdict.ClientEvidence{
		HeartbeatInterval: interval, ServerFailedAt: request.ReconnectGraceStart, InFailover: request.FailoverActive, FailoverEndedAt: request.FailoverEndedAt,
	}
	isAgent := evidence.IsAgentSession(installation, key)
	if !isAgent {
		client.ServerFailedAt = timing.Latest(client.ServerFailedAt, request.ClientGraceStart)
		if request.ClientsIgnoreFailover {
			client.InFailover, client.FailoverEndedAt = false, time.Time{}
		}
	}
	switch {
	case isAgent:
		policy = effect.ClientPolicy{ClientPolicy: verdict.ClientPolicy{GracePeriod: AgentReconnectGrace}}
	case !known:
		policy = effect.ClientPolicy{ClientPolicy: verdict.ClientPolicy{GracePeriod: defaultReconnectGrace}}
	}
	v, next := verdict.JudgeClient(now, policy.ClientPolicy, client, request.FailoverBrake)
	if v.State == verdict.Offline {
		return true, policy.OfflineRetention, time.Time{}
	}
	switch {
	case client.InFailover && !request.FailoverBrake.FailoverStopped: // check often, because the Failover can end at any time
		next = now.Add(LostServerCheckInterval)
	case next.IsZero() || next.After(now.Add(resyncInterval)):
		next = now.Add(resyncInterval)
	}
	return false, 0, next
}
