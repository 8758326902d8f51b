package heartbeats

import (
	"maps"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

const (
	// etcdCommitLatency is how long etcd needs for a write, without the network.
	etcdCommitLatency = 2 * time.Millisecond
	// leaseKeepAliveInterval is the time between two renewals of a server's lease.
	leaseKeepAliveInterval = 1700 * time.Millisecond
)

// simEtcd applies writes in the order of their arrival, and delivers every change to all controllers.
type simEtcd struct {
	*fake.Etcd
	cluster       *simCluster
	unavailable   bool
	blockedWrites []func() // writes that wait until etcd is available again

	// leases and serverRecords are indexed by server.
	leases        []serverLease
	serverRecords []record.Server

	reportVersionsByAgent []reportVersion // version of each agent's newest report

	leaderControllerID int // index of the leading controller. -1: none
	leaderTerm         int
}

// serverLease is the etcd lease of a server's record.
type serverLease struct {
	expiresAt      time.Duration
	isActive       bool
	holderInstance int // the server instance that holds the lease
}

// reportVersion orders the reports of an agent: by the agent's boot count, and then by sequence number.
type reportVersion struct{ bootCount, seq int }

func (s reportVersion) isNewerThan(o reportVersion) bool {
	return s.bootCount > o.bootCount || s.bootCount == o.bootCount && s.seq > o.seq
}

// putUpdate returns the watch event for a key that was set to value.
func putUpdate[K comparable, V any](key K, value V) core.StoreUpdate[K, V] {
	return core.StoreUpdate[K, V]{Put: map[K]V{key: value}}
}

func deleteUpdate[V any, K comparable](key K) core.StoreUpdate[K, V] {
	return core.StoreUpdate[K, V]{Deleted: []K{key}}
}

func resetUpdate[K comparable, V any](values map[K]V) core.StoreUpdate[K, V] {
	return core.StoreUpdate[K, V]{Reset: true, Put: values}
}

// write sends a write from the network location from to etcd, which calls f to apply it. Lost packets are
// retransmitted for as long as wanted returns true.
func (e *simEtcd) write(from int, wanted func() bool, f func()) {
	e.cluster.sendTCP(from, e.cluster.net.etcdLocation(), wanted, func() { e.cluster.scheduleAfter(etcdCommitLatency, func() { e.commit(f) }) })
}

func (e *simEtcd) commit(f func()) {
	if e.unavailable {
		e.blockedWrites = append(e.blockedWrites, f)
		return
	}
	f()
}

// beginOutage makes etcd unavailable.
func (e *simEtcd) beginOutage() {
	e.unavailable = true
	e.cluster.checkStoreReachable()
}

// endOutage makes etcd available again. etcd's new leader resets every lease to its full TTL.
func (e *simEtcd) endOutage() {
	e.unavailable = false
	for i := range e.leases {
		if e.leases[i].isActive {
			e.leases[i].expiresAt = e.cluster.now + store.ServerTTL
			e.cluster.scheduleAt(e.leases[i].expiresAt, e, 0, int64(i))
		}
	}
	waiting := e.blockedWrites
	e.blockedWrites = nil
	for _, f := range waiting {
		f()
	}
	e.cluster.checkStoreReachable()
	if e.leaderControllerID >= 0 {
		e.cluster.controllers[e.leaderControllerID].leadershipRenewedAt = e.cluster.now
	}
}

// handle checks whether a server's lease has ended.
func (e *simEtcd) handle(_ int, server int64) {
	l := &e.leases[server]
	switch {
	case e.unavailable || !l.isActive:
	case l.expiresAt > e.cluster.now:
		e.cluster.scheduleAt(l.expiresAt, e, 0, server)
	default:
		e.expireLease(int(server))
	}
}

// expireLease removes a server's record.
func (e *simEtcd) expireLease(server int) {
	e.leases[server].isActive = false
	e.cluster.publishToControllers(deleteUpdate[record.Server](serverName(server)))
}

// renewLease renews a server's etcd lease. If the server has no lease, renewLease grants one and writes the
// server's record.
func (e *simEtcd) renewLease(s *simServer) {
	if e.unavailable {
		return
	}
	l := &e.leases[s.id]
	registered := l.isActive && l.holderInstance == s.instanceID
	l.expiresAt = e.cluster.now + store.ServerTTL
	if !registered {
		l.isActive, l.holderInstance = true, s.instanceID
		e.cluster.scheduleAt(l.expiresAt, e, 0, int64(s.id))
		s.appliedRecordWriteSeq = s.recordWriteSeq
		e.putServerRecord(s.id, s.buildRecord())
	}
}

// putServerRecord writes a server's record.
func (e *simEtcd) putServerRecord(server int, r record.Server) {
	e.serverRecords[server] = r
	e.cluster.serverList.stale = true
	e.cluster.publishToControllers(putUpdate(serverName(server), r))
}

// applyEffect applies a write that a controller has requested, and notifies the controllers and servers that
// watch the key.
func (e *simEtcd) applyEffect(eff effect.Effect) {
	for _, change := range e.Apply(epoch.Add(e.cluster.now), eff) {
		e.cluster.publishToControllers(change)
		switch change := change.(type) {
		case core.DirectiveUpdate:
			for name, d := range change.Put {
				if d.Drain {
					e.cluster.checker.noteOutOfService(e.cluster.serverIndexByName[name])
				}
				e.sendDirective(e.cluster.serverIndexByName[name])
			}
			for _, name := range change.Deleted {
				e.sendDirective(e.cluster.serverIndexByName[name])
			}
		case core.PendingFailbackUpdate:
			for name := range change.Put {
				e.cluster.checker.noteBackInService(e.cluster.serverIndexByName[name])
			}
		}
	}
}

// sendDirective notifies a server that the controller's instruction to move its clients has changed.
func (e *simEtcd) sendDirective(server int) {
	e.cluster.serverList.stale = true
	s := e.cluster.servers[server]
	instance := s.instanceID
	e.cluster.sendTCP(e.cluster.net.etcdLocation(), s.networkLocation,
		func() bool { return s.instanceID == instance && !s.dead }, func() { s.applyDirective(instance) })
}

// serverInstances returns the server processes that have clients according to etcd.
func (e *simEtcd) serverInstances() (all []record.ServerInstance) {
	for instance, server := range e.cluster.serverOfInstance {
		if instance > 0 && e.cluster.clientsByInstance[instance] > 0 {
			all = append(all, record.ServerInstance{Server: serverName(server), Incarnation: e.cluster.incarnationsByInstance[instance]})
		}
	}
	return all
}

// snapshot returns everything that a controller reads when it starts.
func (e *simEtcd) snapshot() []core.Input {
	servers := map[string]record.Server{}
	for i, l := range e.leases {
		if l.isActive {
			servers[serverName(i)] = e.serverRecords[i]
		}
	}
	observations, suspicions := map[record.ObservationKey]record.Observation{}, map[record.SuspicionKey]record.Suspicion{}
	agentSessions := map[record.SessionKey]record.Session{}
	for i, a := range e.cluster.agents {
		if a.latestReport != nil && e.reportVersionsByAgent[i] != (reportVersion{}) {
			maps.Copy(observations, a.latestReport.observations)
			maps.Copy(suspicions, a.latestReport.suspicions)
		}
		for sessionIndex, s := range a.sessions {
			if s != nil && s.serverInstanceInEtcd > 0 {
				agentSessions[agentSessionKey(i, sessionIndex)] = e.cluster.agentSessionRecord(s.serverInstanceInEtcd, s.offline)
			}
		}
	}
	pause := map[string]record.FailoverPause{}
	if e.cluster.isFailoverPaused {
		pause[record.PauseKey] = record.FailoverPause{PausedBy: "somebody"}
	}
	return []core.Input{
		resetUpdate(servers),
		resetUpdate(observations),
		resetUpdate(suspicions),
		resetUpdate(agentSessions),
		resetUpdate(maps.Clone(e.Directives)),
		resetUpdate(pause),
		resetUpdate(maps.Clone(e.Assignments)),
		resetUpdate(maps.Clone(e.PendingFailbacks)),
		resetUpdate(maps.Clone(e.Penalties)),
	}
}

// agentSessionKey is the key of one of the two sessions of an agent.
func agentSessionKey(node, sessionIndex int) record.SessionKey {
	return record.SessionKey{Namespace: installation.Namespace, Presence: evidence.NodesPresenceName, Client: nodeName(node) + ":" + strconv.Itoa(sessionIndex)}
}

// agentSessionRecord is the record of an agent's session with a server.
func (cl *simCluster) agentSessionRecord(instance int, offline bool) record.Session {
	return record.Session{
		Server:                  serverName(cl.serverOfInstance[instance]),
		Incarnation:             cl.incarnationsByInstance[instance],
		Offline:                 offline,
		HeartbeatIntervalMillis: 1000,
	}
}

// putAgentSession writes the record of an agent's session.
func (e *simEtcd) putAgentSession(node, sessionIndex, instance int, offline bool) {
	e.cluster.publishToControllers(putUpdate(agentSessionKey(node, sessionIndex), e.cluster.agentSessionRecord(instance, offline)))
}
