package core

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// DecideSessionExpiry decides whether one client of a lost server is offline. If it isn't yet, next is when to
// check it again. installation is the namespace of this installation.
func DecideSessionExpiry(now time.Time, request effect.ExpireOrphans, installation string, key record.SessionKey, interval time.Duration) (offline bool, retention time.Duration, next time.Time) {
	policy, known := request.PoliciesByPresence[key.Namespace+"/"+key.Presence]
	client := verdict.Orphan{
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
		policy = effect.ClientPolicy{GracePeriod: AgentReconnectGrace}
	case !known:
		policy = effect.ClientPolicy{GracePeriod: defaultReconnectGrace}
	}
	next = policy.OfflineAt(client, request.FailoverBrake)
	if !next.IsZero() && !now.Before(next) {
		return true, policy.OfflineRetention, time.Time{}
	}
	switch {
	case client.InFailover && !request.FailoverBrake.FailoverStopped: // check often, because the Failover can end at any time
		next = now.Add(lostServerCheckInterval)
	case next.IsZero() || next.After(now.Add(orphansResyncInterval)):
		next = now.Add(orphansResyncInterval)
	}
	return false, 0, next
}

// DecideSession applies DecideSessionExpiry to a stored session, which lasts longer by its will delay. It returns
// the record to write if the client is offline, and otherwise nil.
func DecideSession(now time.Time, request effect.ExpireOrphans, installation string, key record.SessionKey, s record.Session) (tombstone *record.Session, retention time.Duration, next time.Time) {
	interval, willDelay := time.Duration(s.HeartbeatIntervalMillis)*time.Millisecond, time.Duration(s.WillDelaySeconds)*time.Second
	offline, retention, next := DecideSessionExpiry(now.Add(-willDelay), request, installation, key, interval)
	if !offline {
		return nil, 0, next.Add(willDelay)
	}
	s.Offline, s.OfflineReason = true, wire.OfflineLeaseEnded
	s.Since, s.LastSeen = now.UnixMilli(), request.ServerLostAt.UnixMilli()
	return &s, retention, time.Time{}
}
