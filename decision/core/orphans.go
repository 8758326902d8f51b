package core

import (
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// An orphan is a client of a lost heartbeat server. Normally a server reports when its client goes offline,
// but a lost server can't. A client counts as offline if it hasn't reached another server in time. That time
// doesn't run while the client may be unable to move:
//
//   - While failover is stopped.
//   - While a Failover moves the clients of a server that may still hold their connections. If the server's process
//     is gone, the time runs during the Failover. The Failover waits for each client to reconnect or go offline, so
//     a client that has died would otherwise hold it up.
//   - While other clients of the same server keep arriving elsewhere, or no server has room. This delay ends at
//     most maxReconnectDelay after the Failover.

const (
	// lostServerCheckInterval is how often the controller looks for lost servers.
	lostServerCheckInterval = time.Second
	// orphansResyncInterval is the longest time between two checks of a server's clients. It is also how often the
	// controller lists the server instances that have sessions in etcd.
	orphansResyncInterval = 30 * time.Second
	// AgentReconnectGrace is how long an agent has to reconnect after its server was lost, before it counts
	// as offline. Agents reconnect faster than other clients.
	AgentReconnectGrace = 500 * time.Millisecond
	// defaultReconnectGrace is how long a client has to reconnect after its server was lost, if its Presence
	// sets no grace period or was deleted.
	defaultReconnectGrace = 5 * time.Second
	// maxReconnectDelay limits how long the grace period is postponed after a Failover, because other clients keep
	// arriving or all servers are full. Clients with long heartbeat intervals arrive one by one for a long time.
	// Without a limit, no client could go offline until the last of them had arrived.
	maxReconnectDelay = 2 * time.Minute
)

// orphansInput holds the arguments of orphansReconciler.decide.
type orphansInput struct {
	Result     *assess.Result
	LeaderTerm int64
	// StoreDataLostAt is when the controller last noticed that etcd had lost data, or zero if that never
	// happened.
	StoreDataLostAt time.Time
	// LookupPod finds a server's pod, whether or not a Presence selects it. It is nil if the pod is gone.
	LookupPod func(server string) *cluster.Pod
	// LastTakeoverAt returns when a client last moved from a server instance to another server.
	LastTakeoverAt func(incarnation string) time.Time
}

// orphansReconciler decides when to expire the clients of lost servers. It remembers the server instances that may
// still have client sessions in etcd.
type orphansReconciler struct {
	serverInstances map[record.ServerInstance]*instanceState
	lastCheckAt     time.Time
	// instancesListedAt is when the server instances with client sessions were last listed from etcd. The
	// orphansReconciler resets its whole state when leaderTerm or storeDataLostAt changes.
	instancesListedAt time.Time
	leaderTerm        int64
	storeDataLostAt   time.Time
	// unregisteredServerSeenAt is the last time at which some server had no record in etcd, but may still
	// have been serving clients.
	unregisteredServerSeenAt time.Time
	effects                  []effect.Effect
	// serversFullAt is the last time at which no server had room for more clients.
	serversFullAt time.Time
}

// instanceState is what is known of one server instance.
type instanceState struct {
	firstSeenAt time.Time
	lostAt      time.Time // zero while the instance isn't lost
	nextCheckAt time.Time // when to check next whether the instance's clients are offline; zero if no check is needed
	// failoverWasStopped is true if failover was stopped when the controller last checked the instance's clients.
	failoverWasStopped bool
	// goneAt is when the lost instance became unable to hold connections: see isInstanceGone. It is zero if the
	// instance isn't lost, or may still hold connections.
	goneAt time.Time
}

// decide returns the effects that mark the clients of lost servers as offline, and the time at which to call
// decide again.
func (rec *orphansReconciler) decide(in orphansInput) ([]effect.Effect, time.Time) {
	now := in.Result.Controller.Now
	if rec.serverInstances == nil || rec.leaderTerm != in.LeaderTerm || !rec.storeDataLostAt.Equal(in.StoreDataLostAt) {
		*rec = orphansReconciler{serverInstances: map[record.ServerInstance]*instanceState{}, leaderTerm: in.LeaderTerm, storeDataLostAt: in.StoreDataLostAt}
	}
	if now.Sub(rec.lastCheckAt) < lostServerCheckInterval {
		return rec.effects, rec.lastCheckAt.Add(lostServerCheckInterval)
	}
	rec.lastCheckAt, rec.effects = now, nil
	if now.Sub(rec.instancesListedAt) >= orphansResyncInterval {
		rec.effects = append(rec.effects, effect.ListServerInstances{})
	}
	for name, server := range in.Result.Servers {
		if server.RecordEverSeen {
			rec.trackInstance(record.ServerInstance{Server: name, Incarnation: server.Record.Incarnation}, now)
		}
	}
	for instance, state := range rec.serverInstances {
		server, pod, v := in.Result.Servers[instance.Server], in.LookupPod(instance.Server), in.Result.PodVerdict(instance.Server)
		since, unregistered := instanceLostAt(instance, state.firstSeenAt, server, pod, v)
		if unregistered {
			rec.unregisteredServerSeenAt = now
		}
		state.update(now, since, isInstanceGone(instance, server, pod, v))
	}
	if areServersFull(in.Result) {
		rec.serversFullAt = now
	}
	// Restart the clients' grace period after any time in which servers couldn't record new sessions in etcd:
	// while etcd was down, after it lost data, or while a server was disconnected from it. A client may have
	// reconnected during that time.
	graceStart := timing.Latest(timing.Latest(in.Result.Controller.StoreRecoveredAt, rec.storeDataLostAt), rec.unregisteredServerSeenAt)
	var policies map[string]effect.ClientPolicy
	for instance, state := range rec.serverInstances {
		if state.nextCheckAt.IsZero() {
			continue
		}
		brake := failoverBrakeOf(in.Result, instance.Server)
		if resumed := state.failoverWasStopped && !brake.FailoverStopped; now.Before(state.nextCheckAt) && !resumed {
			continue
		}
		if policies == nil {
			policies = clientPolicies(in.Result)
		}
		moving, failoverEndedAt := failoverActivity(in.Result.Failovers, instance.Server)
		request := effect.ExpireOrphans{
			Server: instance.Server, Incarnation: instance.Incarnation, ServerLostAt: state.lostAt, ReconnectGraceStart: timing.Latest(state.lostAt, graceStart),
			FailoverActive: moving, FailoverEndedAt: failoverEndedAt, FailoverBrake: brake, PoliciesByPresence: policies,
		}
		setClientGrace(&request, state.goneAt, timing.Latest(in.LastTakeoverAt(instance.Incarnation), rec.serversFullAt))
		rec.effects = append(rec.effects, request)
	}
	return rec.effects, now.Add(lostServerCheckInterval)
}

// update records whether the instance is lost, and whether it is gone. lostAt is zero if it isn't lost.
func (state *instanceState) update(now, lostAt time.Time, gone bool) {
	goneAt := now // if the instance was lost earlier, it may have held connections until now
	if lostAt.IsZero() != state.lostAt.IsZero() {
		state.lostAt, state.nextCheckAt, goneAt = lostAt, lostAt, lostAt
	}
	switch {
	case !gone || lostAt.IsZero():
		state.goneAt = time.Time{}
	case state.goneAt.IsZero():
		state.goneAt = goneAt
	}
}

// setClientGrace sets the fields of a request that apply to clients, but not to agents. It postpones the start of
// the clients' grace period to delayedAt, the last time at which they may have been waiting for another server to
// accept them. Agents don't get this extra time, because their sessions are evidence about their nodes.
//
// goneAt is instanceState.goneAt. If the server is gone, its clients don't wait for the Failover.
func setClientGrace(request *effect.ExpireOrphans, goneAt, delayedAt time.Time) {
	start := request.ReconnectGraceStart
	if !goneAt.IsZero() && (request.FailoverActive || request.FailoverEndedAt.After(timing.Latest(start, goneAt))) {
		request.ClientsIgnoreFailover, start = true, timing.Latest(start, goneAt)
	}
	if !request.FailoverActive {
		limit := timing.Latest(request.ReconnectGraceStart, request.FailoverEndedAt, request.FailoverBrake.ChangedAt).Add(maxReconnectDelay)
		if delayedAt.After(limit) {
			delayedAt = limit
		}
	}
	start = timing.Latest(start, delayedAt)
	if start.After(request.ReconnectGraceStart) {
		request.ClientGraceStart = start
	}
}

// areServersFull reports whether heartbeat servers are running, but none of them has room for more clients.
func areServersFull(r *assess.Result) (full bool) {
	for name, s := range r.Servers {
		if !s.HasLiveRecord || r.PodVerdict(name).State.IsFailed() {
			continue
		}
		if s.Record.Capacity == 0 || s.Record.TotalSessions() < s.Record.Capacity {
			return false
		}
		full = true
	}
	return full
}

func (rec *orphansReconciler) trackInstance(instance record.ServerInstance, now time.Time) {
	if rec.serverInstances[instance] == nil {
		rec.serverInstances[instance] = &instanceState{firstSeenAt: now}
	}
}

// handleListResult applies the result of ListServerInstances.
func (rec *orphansReconciler) handleListResult(now time.Time, r effect.Result, servers func(name string) evidence.ServerInfo) {
	if r.Failed() || rec.serverInstances == nil {
		return
	}
	rec.instancesListedAt, rec.lastCheckAt = now, time.Time{}
	found := map[record.ServerInstance]bool{}
	for _, instance := range r.ServerInstances {
		found[instance] = true
		rec.trackInstance(instance, now)
	}
	maps.DeleteFunc(rec.serverInstances, func(instance record.ServerInstance, _ *instanceState) bool {
		return !found[instance] && servers(instance.Server).Record.Incarnation != instance.Incarnation
	})
}

// handleExpireResult applies the result of ExpireOrphans. It reports whether no client is left.
func (rec *orphansReconciler) handleExpireResult(now time.Time, request effect.ExpireOrphans, r effect.Result) (empty bool) {
	// Remove the finished effect, or the next decision would repeat it at once. Clone the slice first,
	// because decide has already returned it to the caller.
	rec.effects = slices.DeleteFunc(slices.Clone(rec.effects), func(e effect.Effect) bool { return e.Key() == request.Key() })
	state := rec.serverInstances[record.ServerInstance{Server: request.Server, Incarnation: request.Incarnation}]
	if state == nil || state.lostAt.IsZero() { // the server may have recovered while the effect ran
		return false
	}
	state.nextCheckAt, state.failoverWasStopped = r.NextOrphanCheckAt, request.FailoverBrake.FailoverStopped
	if r.Failed() {
		state.nextCheckAt = now.Add(lostServerCheckInterval)
	}
	return state.nextCheckAt.IsZero()
}

// instanceLostAt returns when a server instance was lost, or zero if it may still serve clients. An expired
// etcd record doesn't prove that the server is lost, because the server may still answer. unregistered is
// true if the server appears to serve clients without having a record.
func instanceLostAt(instance record.ServerInstance, firstSeenAt time.Time, s evidence.ServerInfo, pod *cluster.Pod, v verdict.Verdict) (since time.Time, unregistered bool) {
	latest := s.Record.Incarnation == instance.Incarnation
	since = s.LivenessChangedAt
	if !latest {
		since = timing.Latest(firstSeenAt, s.RegisteredAt)
	}
	switch {
	case latest && s.HasLiveRecord:
		return time.Time{}, false // not lost: the instance still has its clients, or a Failover moves them
	case s.RecordEverSeen && !latest, pod == nil, pod.IsOtherPodsIncarnation(instance.Incarnation):
		return since, false
	case !pod.Ready && !s.RecordEverSeen && v.State != verdict.Alive, !pod.Ready && pod.Terminating && v.State == verdict.Unknown:
		return since, false // lost: neither etcd, the kubelet nor an observer reports that the server runs
	case !pod.Terminating && v.MayHaveClients():
		return time.Time{}, true
	case v.State.IsFailed(), pod.Terminating && v.StateWithoutExemption == verdict.Dead:
		return timing.Latest(since, v.Since), false
	}
	return time.Time{}, false
}

// isInstanceGone reports whether the process of a lost server instance has ended or can't be reached. A server
// that only hangs or is late isn't gone: its clients may stay connected until a Failover moves them.
func isInstanceGone(instance record.ServerInstance, s evidence.ServerInfo, pod *cluster.Pod, v verdict.Verdict) bool {
	return s.RecordEverSeen && s.Record.Incarnation != instance.Incarnation || pod == nil || pod.IsOtherPodsIncarnation(instance.Incarnation) ||
		v.State == verdict.Dead || v.StateWithoutExemption == verdict.Dead
}

// clientPolicies returns the policies of the Presences for clients.
func clientPolicies(r *assess.Result) map[string]effect.ClientPolicy {
	all := map[string]effect.ClientPolicy{}
	for key, p := range r.Groups {
		spec := p.Presence.Spec.Clients
		if spec == nil {
			continue
		}
		policy := effect.ClientPolicy{OfflineRetention: spec.Retention.Duration,
			MissesUntilLate: int(spec.MissesUntilLate), MissesUntilOffline: int(spec.MissesUntilOffline), GracePeriod: defaultReconnectGrace}
		if spec.Grace != nil {
			policy.GracePeriod = spec.Grace.Duration
		}
		all[key.String()] = policy
	}
	return all
}

// failoverActivity reports whether a Failover moves the clients of a server, and when the last one ended.
func failoverActivity(failovers []*v1alpha1.Failover, server string) (moving bool, ended time.Time) {
	for _, fo := range failovers {
		if fo.Namespace+"/"+fo.Spec.Server != server || !failover.DrainsPod(fo) {
			continue
		}
		if !failover.IsFinished(fo) {
			moving = true
		} else if at := fo.Status.CompletedAt; at != nil {
			ended = timing.Latest(ended, at.Time)
		}
	}
	return moving, ended
}

// failoverBrakeOf returns whether failover is stopped for a server, and why. For a server that no Presence
// selects, failover counts as stopped if it is stopped for any Presence.
func failoverBrakeOf(r *assess.Result, server string) verdict.Brake {
	brake := r.NodeJudgement.Brake
	for _, p := range r.Groups {
		if p.MemberKind != v1alpha1.SubjectServers || p.RejectReason != "" {
			continue
		}
		if _, ok := p.Judgement.Verdicts[server]; ok {
			return p.FailoverBrake(r)
		}
		brake = brake.Combine(p.FailoverBrake(r))
	}
	return brake
}
