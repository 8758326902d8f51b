// Package orphans decides which clients of lost servers are offline. Normally the server of a
// client reports this, but a lost server can't. A client counts as offline if it hasn't reached
// another server in time. That time doesn't run while the client may be unable to move:
//
//   - while failover is stopped;
//   - while a Failover moves the clients of a server that may still hold their connections. If the process is
//     gone, its clients don't wait for the Failover, because the Failover waits for those that have died;
//   - while other clients of its server keep arriving elsewhere, or no server has room. This ends
//     maxReconnectDelay after the Failover.
package orphans

import (
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// LostServerCheckInterval is how often the controller looks for lost servers.
	LostServerCheckInterval = time.Second
	// resyncInterval is the longest time between two checks of a server's clients. It is also how often the
	// controller lists the server instances that have sessions in etcd.
	resyncInterval = 30 * time.Second
	// AgentReconnectGrace is how long an agent has to reconnect after its server was lost, before it counts
	// as offline. Agents reconnect faster than other clients.
	AgentReconnectGrace = 500 * time.Millisecond
	// defaultReconnectGrace is how long a client has to reconnect after its server was lost, if its Presence
	// sets no grace period or was deleted.
	defaultReconnectGrace = 5 * time.Second
	// maxReconnectDelay limits how long other clients and full servers keep an orphan online once no Failover
	// runs. Without a limit, clients with long intervals would delay the others for as long as they arrive.
	maxReconnectDelay = 2 * time.Minute
)

// Input holds the arguments of Reconciler.Decide.
type Input struct {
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

// Reconciler decides when to expire the clients of lost servers. It remembers the server instances that may
// still have client sessions in etcd.
type Reconciler struct {
	serverInstances map[record.ServerInstance]*instanceState
	lastCheckAt     time.Time
	// instancesListedAt is when the server instances with client sessions were last listed from etcd. The
	// Reconciler resets its whole state when leaderTerm or storeDataLostAt changes.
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
	// goneAt is since when the instance is lost and can't hold connections any more. It is zero otherwise.
	goneAt time.Time
}

// Decide returns the effects that mark the clients of lost servers as offline, and the time at which to call
// Decide again.
func (rec *Reconciler) Decide(in Input) ([]effect.Effect, time.Time) {
	now := in.Result.Controller.Now
	if rec.serverInstances == nil || rec.leaderTerm != in.LeaderTerm || !rec.storeDataLostAt.Equal(in.StoreDataLostAt) {
		*rec = Reconciler{serverInstances: map[record.ServerInstance]*instanceState{}, leaderTerm: in.LeaderTerm, storeDataLostAt: in.StoreDataLostAt}
	}
	if now.Sub(rec.lastCheckAt) < LostServerCheckInterval {
		return rec.effects, rec.lastCheckAt.Add(LostServerCheckInterval)
	}
	rec.lastCheckAt, rec.effects = now, nil
	if now.Sub(rec.instancesListedAt) >= resyncInterval {
		rec.effects = append(rec.effects, effect.ListServerInstances{})
	}
	for name, server := range in.Result.Servers {
		if server.RecordEverSeen && !server.IsServiceBackend {
			rec.trackInstance(record.ServerInstance{Server: name, Incarnation: server.Record.Incarnation}, now)
		}
	}
	for l, f := range rec.serverInstances {
		server, pod, v := in.Result.Server(l.Server), in.LookupPod(l.Server), in.Result.ServerVerdict(l.Server)
		since, unregistered := instanceLostAt(l, f.firstSeenAt, server, pod, v)
		if unregistered {
			rec.unregisteredServerSeenAt = now
		}
		f.update(now, since, isInstanceGone(l, server, pod, v))
	}
	if areServersFull(in.Result) {
		rec.serversFullAt = now
	}
	// Restart the clients' grace period after any time in which servers couldn't record new sessions in etcd:
	// while etcd was down, after it lost data, or while a server was disconnected from it. A client may have
	// reconnected during that time.
	graceStart := timing.Latest(timing.Latest(in.Result.Controller.StoreRecoveredAt, rec.storeDataLostAt), rec.unregisteredServerSeenAt)
	var policies map[string]effect.ClientPolicy
	for l, f := range rec.serverInstances {
		if f.nextCheckAt.IsZero() {
			continue
		}
		brake := failoverBrakeOf(in.Result, l.Server)
		if resumed := f.failoverWasStopped && !brake.FailoverStopped; now.Before(f.nextCheckAt) && !resumed {
			continue
		}
		if policies == nil {
			policies = clientPolicies(in.Result)
		}
		moving, failoverEndedAt := failoverActivity(in.Result.Failovers, l.Server)
		request := effect.ExpireOrphans{
			Server: l.Server, Incarnation: l.Incarnation, ServerLostAt: f.lostAt, ReconnectGraceStart: timing.Latest(f.lostAt, graceStart),
			FailoverActive: moving, FailoverEndedAt: failoverEndedAt, FailoverBrake: brake, PoliciesByPresence: policies,
		}
		setClientGrace(&request, f.goneAt, timing.Latest(in.LastTakeoverAt(l.Incarnation), rec.serversFullAt))
		rec.effects = append(rec.effects, request)
	}
	return rec.effects, now.Add(LostServerCheckInterval)
}

// update records whether the instance is lost, and whether it is gone. lostAt is zero if it isn't lost.
func (f *instanceState) update(now, lostAt time.Time, gone bool) {
	goneAt := now // if the instance was lost earlier, it may have held connections until now
	if lostAt.IsZero() != f.lostAt.IsZero() {
		f.lostAt, f.nextCheckAt, goneAt = lostAt, lostAt, lostAt
	}
	switch {
	case !gone || lostAt.IsZero():
		f.goneAt = time.Time{}
	case f.goneAt.IsZero():
		f.goneAt = goneAt
	}
}

// setClientGrace sets the fields of a request in which clients differ from agents. delayedAt is the last time
// at which clients may have been waiting for another server to accept them. Agents get no more time for that,
// because their sessions are evidence about their nodes.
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
		if s.IsServiceBackend || !s.HasLiveRecord || r.ServerVerdict(name).State.IsFailed() {
			continue
		}
		if s.Record.Capacity == 0 || s.Record.TotalSessions() < s.Record.Capacity {
			return false
		}
		full = true
	}
	return full
}

func (rec *Reconciler) trackInstance(l record.ServerInstance, now time.Time) {
	if rec.serverInstances[l] == nil {
		rec.serverInstances[l] = &instanceState{firstSeenAt: now}
	}
}

// HandleListResult applies the result of ListServerInstances.
func (rec *Reconciler) HandleListResult(now time.Time, r effect.Result, servers func(name string) evidence.ServerInfo) {
	if r.Failed() || rec.serverInstances == nil {
		return
	}
	rec.instancesListedAt, rec.lastCheckAt = now, time.Time{}
	found := map[record.ServerInstance]bool{}
	for _, l := range r.ServerInstances {
		found[l] = true
		rec.trackInstance(l, now)
	}
	maps.DeleteFunc(rec.serverInstances, func(l record.ServerInstance, _ *instanceState) bool {
		return !found[l] && servers(l.Server).Record.Incarnation != l.Incarnation
	})
}

// HandleExpireResult applies the result of ExpireOrphans. It reports whether no client is left.
func (rec *Reconciler) HandleExpireResult(now time.Time, request effect.ExpireOrphans, r effect.Result) (empty bool) {
	// Remove the finished effect, or the next decision would repeat it at once. Clone the slice first,
	// because Decide has already returned it to the caller.
	rec.effects = slices.DeleteFunc(slices.Clone(rec.effects), func(e effect.Effect) bool { return e.Key() == request.Key() })
	f := rec.serverInstances[record.ServerInstance{Server: request.Server, Incarnation: request.Incarnation}]
	if f == nil {
		return false
	}
	f.nextCheckAt, f.failoverWasStopped = r.NextOrphanCheckAt, request.FailoverBrake.FailoverStopped
	if r.Failed() {
		f.nextCheckAt = now.Add(LostServerCheckInterval)
	}
	return f.nextCheckAt.IsZero()
}

// instanceLostAt returns when a server instance was lost, or zero if it may still serve clients. An expired
// etcd record doesn't prove that the server is lost, because the server may still answer. unregistered is
// true if the server appears to serve clients without having a record.
func instanceLostAt(l record.ServerInstance, firstSeenAt time.Time, s evidence.ServerInfo, pod *cluster.Pod, v verdict.Verdict) (since time.Time, unregistered bool) {
	latest := s.Record.Incarnation == l.Incarnation
	since = s.LivenessChangedAt
	if !latest {
		since = timing.Latest(firstSeenAt, s.RegisteredAt)
	}
	switch {
	case latest && s.HasLiveRecord:
		return time.Time{}, false // not lost: the instance still has its clients, or a Failover moves them
	case s.RecordEverSeen && !latest, pod == nil, pod.IsOtherPodsIncarnation(l.Incarnation):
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
func isInstanceGone(l record.ServerInstance, s evidence.ServerInfo, pod *cluster.Pod, v verdict.Verdict) bool {
	return s.RecordEverSeen && s.Record.Incarnation != l.Incarnation || pod == nil || pod.IsOtherPodsIncarnation(l.Incarnation) ||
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
		policy := effect.ClientPolicy{OfflineRetention: spec.Retention.Duration, ClientPolicy: verdict.ClientPolicy{
			MissesUntilLate: int(spec.MissesUntilLate), MissesUntilOffline: int(spec.MissesUntilOffline), GracePeriod: defaultReconnectGrace,
		}}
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
		if fo.Namespace+"/"+fo.Spec.Server != server || !failover.DrainsServer(fo) {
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
