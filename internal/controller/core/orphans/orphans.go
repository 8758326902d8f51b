// Package orphans decides which clients of lost servers are offline. Normally the server of a
// client reports this, but a lost server can't. A client counts as offline if it hasn't reached
// another server in time. No client counts as offline while failover is stopped, or while a
// Failover moves the clients of its server.
package orphans

import (
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// Every is how often the controller looks for lost servers.
	Every = time.Second
	// again is the longest time between two checks of a server's clients. It is also the time
	// between two requests to etcd for the servers that have clients on record.
	again = 30 * time.Second
	// AgentGrace is ClientPolicy.GracePeriod for agents. They reconnect faster than clients.
	AgentGrace = 500 * time.Millisecond
	// defaultGrace is ClientPolicy.GracePeriod for clients whose Presence is gone.
	defaultGrace = 5 * time.Second
)

// State is what a decision depends on.
type State struct {
	Result *judge.Result
	Term   int64
	// Rewound is when etcd last turned out to have lost data. It is zero if it never has.
	Rewound time.Time
	// Pod finds a server's pod, whether or not a Presence selects it. It is nil if the pod is gone.
	Pod func(server string) *cluster.Pod
}

// Keeper remembers the server processes that may still have clients on record in etcd.
type Keeper struct {
	lives  map[record.ServerInstance]*finding `snapshot:"lives"`
	looked time.Time                          `snapshot:"looked"` // when Decide last looked for lost servers
	// read is when lives was last read from etcd. In a new term, and after etcd has lost data,
	// the Keeper starts again.
	read    time.Time `snapshot:"read"`
	term    int64     `snapshot:"term"`
	rewound time.Time `snapshot:"rewound"`
	// mute is the last time at which a server without a record may still have served clients.
	mute    time.Time       `snapshot:"mute"`
	effects []effect.Effect `snapshot:"effects"`
}

// finding is what is known of one process of a server.
type finding struct {
	noticed time.Time `snapshot:"noticed"` // when this controller first heard of it
	lost    time.Time `snapshot:"lost"`    // zero: it isn't
	next    time.Time `snapshot:"next"`    // when to look at its clients; zero: never
	// frozen tells that failover was stopped when the controller last looked at its clients.
	frozen bool `snapshot:"frozen"`
}

// Decide returns what to do, and when to decide again.
func (k *Keeper) Decide(s State) ([]effect.Effect, time.Time) {
	now := s.Result.World.Now
	if k.lives == nil || k.term != s.Term || !k.rewound.Equal(s.Rewound) {
		*k = Keeper{lives: map[record.ServerInstance]*finding{}, term: s.Term, rewound: s.Rewound}
	}
	if now.Sub(k.looked) < Every {
		return k.effects, k.looked.Add(Every)
	}
	k.looked, k.effects = now, nil
	if now.Sub(k.read) >= again {
		k.effects = append(k.effects, effect.ListServerInstances{})
	}
	for name, server := range s.Result.Servers {
		if server.Known && !server.IsService {
			k.notice(record.ServerInstance{Server: name, Incarnation: server.Record.Incarnation}, now)
		}
	}
	for l, f := range k.lives {
		since, mute := lost(l, f.noticed, s.Result.Servers[l.Server], s.Pod(l.Server), s.Result.ServerVerdict(l.Server))
		if mute {
			k.mute = now
		}
		if since.IsZero() != f.lost.IsZero() {
			f.lost, f.next = since, since
		}
	}
	// A client may have reached another server that couldn't tell etcd yet: while etcd was down,
	// after it lost data, or while that server had no connection to it. Give it more time.
	from := timing.Latest(timing.Latest(s.Result.World.StoreRecoveredAt, k.rewound), k.mute)
	var policies map[string]effect.ClientPolicy
	for l, f := range k.lives {
		if f.next.IsZero() {
			continue
		}
		brake := brakeOf(s.Result, l.Server)
		if resumed := f.frozen && !brake.Frozen; now.Before(f.next) && !resumed {
			continue
		}
		if policies == nil {
			policies = policiesOf(s.Result)
		}
		moving, moved := progress(s.Result.Failovers, l.Server)
		k.effects = append(k.effects, effect.ExpireOrphans{
			Server: l.Server, Incarnation: l.Incarnation, ServerLostAt: f.lost, GraceStart: timing.Latest(f.lost, from),
			FailoverActive: moving, FailoverEndedAt: moved, Brake: brake, Policies: policies,
		})
	}
	return k.effects, now.Add(Every)
}

func (k *Keeper) notice(l record.ServerInstance, now time.Time) {
	if k.lives[l] == nil {
		k.lives[l] = &finding{noticed: now}
	}
}

// Read applies the result of ReadLives.
func (k *Keeper) Read(now time.Time, r effect.Result, servers func(name string) evidence.ServerInfo) {
	if r.Failed() || k.lives == nil {
		return
	}
	k.read, k.looked = now, time.Time{}
	found := map[record.ServerInstance]bool{}
	for _, l := range r.ServerInstances {
		found[l] = true
		k.notice(l, now)
	}
	maps.DeleteFunc(k.lives, func(l record.ServerInstance, _ *finding) bool {
		return !found[l] && servers(l.Server).Record.Incarnation != l.Incarnation
	})
}

// Swept applies the result of Sweep. It tells whether no client is left.
func (k *Keeper) Swept(now time.Time, of effect.ExpireOrphans, r effect.Result) (empty bool) {
	// Otherwise the next decision would repeat it at once. Decide has returned the old slice, so that must stay
	// as it is.
	k.effects = slices.DeleteFunc(slices.Clone(k.effects), func(e effect.Effect) bool { return e.Key() == of.Key() })
	f := k.lives[record.ServerInstance{Server: of.Server, Incarnation: of.Incarnation}]
	if f == nil {
		return false
	}
	if f.next, f.frozen = r.NextExpiryCheck, of.Brake.Frozen; r.Failed() {
		f.next = now.Add(Every)
	}
	return f.next.IsZero()
}

// lost returns when a server process was lost. It returns zero if the process may still serve
// clients. An expired record doesn't prove the loss, because the server may still answer. mute
// tells that this seems to be so.
func lost(l record.ServerInstance, noticed time.Time, s evidence.ServerInfo, pod *cluster.Pod, v verdict.Verdict) (since time.Time, mute bool) {
	latest := s.Record.Incarnation == l.Incarnation
	if since = s.LiveChangedAt; !latest {
		since = timing.Latest(noticed, s.RegisteredAt)
	}
	switch {
	case latest && s.Live:
		return time.Time{}, false // it has its clients, or a Failover moves them
	case s.Known && !latest, pod == nil, pod.IsForeignIncarnation(l.Incarnation):
		return since, false
	case !pod.Ready && !s.Known && v.State != verdict.Alive, !pod.Ready && pod.Terminating && v.State == verdict.Unknown:
		return since, false // neither etcd, nor the kubelet, nor an observer says that it runs
	case !pod.Terminating && v.MayHaveClients():
		return time.Time{}, true
	case v.State.IsFailed(), pod.Terminating && v.ExemptedState == verdict.Dead:
		return timing.Latest(since, v.Since), false
	}
	return time.Time{}, false
}

// policiesOf returns the policies of the Presences for clients.
func policiesOf(r *judge.Result) map[string]effect.ClientPolicy {
	all := map[string]effect.ClientPolicy{}
	for key, p := range r.Groups {
		spec := p.Presence.Spec.Clients
		if spec == nil {
			continue
		}
		policy := effect.ClientPolicy{Retention: spec.Retention.Duration, ClientPolicy: verdict.ClientPolicy{
			MissesUntilLate: int(spec.MissesUntilLate), MissesUntilOffline: int(spec.MissesUntilOffline), GracePeriod: defaultGrace,
		}}
		if spec.Grace != nil {
			policy.GracePeriod = spec.Grace.Duration
		}
		all[key.String()] = policy
	}
	return all
}

// progress tells whether a Failover moves the clients of a server, and when the last one ended.
func progress(failovers []*v1alpha1.Failover, server string) (moving bool, ended time.Time) {
	for _, fo := range failovers {
		if fo.Namespace+"/"+fo.Spec.Server != server || !failover.Drains(fo) {
			continue
		}
		if !failover.Finished(fo) {
			moving = true
		} else if at := fo.Status.CompletedAt; at != nil {
			ended = timing.Latest(ended, at.Time)
		}
	}
	return moving, ended
}

// brakeOf is the brake on a server. If no Presence selects the server, the brake of any Presence
// counts.
func brakeOf(r *judge.Result, server string) verdict.Brake {
	brake := r.Nodes.Brake
	for _, p := range r.Groups {
		if p.Subject != v1alpha1.SubjectServers || p.RejectReason != "" {
			continue
		}
		if _, ok := p.Judgement.Verdicts[server]; ok {
			return p.Brake(r)
		}
		brake = brake.Combine(p.Brake(r))
	}
	return brake
}
