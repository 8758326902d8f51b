package sim

import (
	"maps"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/fake"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

const (
	// commit is how long etcd needs for a write, without the network.
	commit = 2 * time.Millisecond
	// keepAlive is the time between two renewals of a server's lease.
	keepAlive = 1700 * time.Millisecond
)

// etcd applies writes in the order of their arrival, and shows every change to all controllers.
type etcd struct {
	*fake.Etcd
	w       *world
	away    bool     // etcd is unavailable
	waiting []func() // writes that wait until etcd is available again

	// These have an element for each server.
	leases  []lease
	records []record.Server

	reported []stamp // the newest report of each agent

	leader int // number of the controller that leads. -1: none
	term   int
}

// lease is the etcd lease of a server's record.
type lease struct {
	until time.Duration
	live  bool
	life  int // life of the server that registered
}

// stamp orders the reports of an agent: by its starts, and then by number.
type stamp struct{ boot, seq int }

func (s stamp) after(o stamp) bool { return s.boot > o.boot || s.boot == o.boot && s.seq > o.seq }

// put returns the update that a watch shows for a new value. The function deleted returns the one for a
// deleted key, and everything returns the one for the start of the watch.
func put[K comparable, V any](key K, value V) core.StoreUpdate[K, V] {
	return core.StoreUpdate[K, V]{Put: map[K]V{key: value}}
}

func deleted[V any, K comparable](key K) core.StoreUpdate[K, V] {
	return core.StoreUpdate[K, V]{Deleted: []K{key}}
}

func everything[K comparable, V any](values map[K]V) core.StoreUpdate[K, V] {
	return core.StoreUpdate[K, V]{Reset: true, Put: values}
}

// write sends a write from a place to etcd, which calls f to apply it. If a packet is lost, the writer tries
// again while wanted returns true.
func (e *etcd) write(from int, wanted func() bool, f func()) {
	e.w.transfer(from, e.w.net.store(), wanted, func() { e.w.after(commit, func() { e.commit(f) }) })
}

func (e *etcd) commit(f func()) {
	if e.away {
		e.waiting = append(e.waiting, f)
		return
	}
	f()
}

// leave makes etcd unavailable.
func (e *etcd) leave() {
	e.away = true
	e.w.noteStore()
}

// back makes etcd available again. Its new leader starts all leases from the beginning.
func (e *etcd) back() {
	e.away = false
	for i := range e.leases {
		if e.leases[i].live {
			e.leases[i].until = e.w.now + store.ServerTTL
			e.w.at(e.leases[i].until, e, 0, int64(i))
		}
	}
	waiting := e.waiting
	e.waiting = nil
	for _, f := range waiting {
		f()
	}
	e.w.noteStore()
	if e.leader >= 0 {
		e.w.controllers[e.leader].lastLead = e.w.now
	}
}

// handle checks whether a server's lease has ended.
func (e *etcd) handle(_ int, server int64) {
	l := &e.leases[server]
	switch {
	case e.away || !l.live:
	case l.until > e.w.now:
		e.w.at(l.until, e, 0, server)
	default:
		e.expire(int(server))
	}
}

// expire removes a server's record.
func (e *etcd) expire(server int) {
	e.leases[server].live = false
	e.w.publish(deleted[record.Server](serverName(server)))
}

// renew renews a server's lease. If there is none, it registers the server.
func (e *etcd) renew(s *server) {
	if e.away {
		return
	}
	l := &e.leases[s.id]
	registered := l.live && l.life == s.life
	l.until = e.w.now + store.ServerTTL
	if !registered {
		l.live, l.life = true, s.life
		e.w.at(l.until, e, 0, int64(s.id))
		s.written = s.writes
		e.put(s.id, s.record())
	}
}

// put writes a server's record.
func (e *etcd) put(server int, r record.Server) {
	e.records[server] = r
	e.w.hints.stale = true
	e.w.publish(put(serverName(server), r))
}

// do carries out an effect of a controller.
func (e *etcd) do(of effect.Effect) {
	for _, change := range e.Apply(epoch.Add(e.w.now), of) {
		e.w.publish(change)
		switch change := change.(type) {
		case core.DirectiveUpdate:
			for name, d := range change.Put {
				if d.Drain {
					e.w.out.drained(e.w.byName[name])
				}
				e.show(e.w.byName[name])
			}
			for _, name := range change.Deleted {
				e.show(e.w.byName[name])
			}
		case core.PendingFailbackUpdate:
			for name := range change.Put {
				e.w.out.admitted(e.w.byName[name])
			}
		}
	}
}

// show sends a server its directive.
func (e *etcd) show(server int) {
	e.w.hints.stale = true
	s := e.w.servers[server]
	life := s.life
	e.w.transfer(e.w.net.store(), s.place, func() bool { return s.life == life && !s.dead }, func() { s.directed(life) })
}

// lives returns the server processes that have clients according to etcd.
func (e *etcd) lives() (all []record.ServerInstance) {
	for life, server := range e.w.lifeOf {
		if life > 0 && e.w.owned[life] > 0 {
			all = append(all, record.ServerInstance{Server: serverName(server), Incarnation: e.w.incarnations[life]})
		}
	}
	return all
}

// snapshot returns everything that a controller reads when it starts.
func (e *etcd) snapshot() []core.Input {
	servers := map[string]record.Server{}
	for i, l := range e.leases {
		if l.live {
			servers[serverName(i)] = e.records[i]
		}
	}
	observations, suspicions := map[record.ObservationKey]record.Observation{}, map[record.SuspicionKey]record.Suspicion{}
	beats := map[record.SessionKey]record.Session{}
	for i, a := range e.w.agents {
		if a.latest != nil && e.reported[i] != (stamp{}) {
			maps.Copy(observations, a.latest.observations)
			maps.Copy(suspicions, a.latest.suspicions)
		}
		for half, s := range a.sessions {
			if s != nil && s.owner > 0 {
				beats[agentKey(i, half)] = e.w.session(s.owner, s.offline)
			}
		}
	}
	pause := map[string]record.FailoverPause{}
	if e.w.paused {
		pause[record.PauseKey] = record.FailoverPause{PausedBy: "somebody"}
	}
	return []core.Input{
		everything(servers),
		everything(observations),
		everything(suspicions),
		everything(beats),
		everything(maps.Clone(e.Directives)),
		everything(pause),
		everything(maps.Clone(e.Assignments)),
		everything(maps.Clone(e.PendingFailbacks)),
		everything(maps.Clone(e.Penalties)),
	}
}

// agentKey is the key of one of the two sessions of an agent.
func agentKey(node, half int) record.SessionKey {
	return record.SessionKey{Namespace: installation.Namespace, Presence: evidence.NodesPresence, Client: nodeName(node) + ":" + strconv.Itoa(half)}
}

// session is the record of an agent's session with a server.
func (w *world) session(life int, offline bool) record.Session {
	return record.Session{Server: serverName(w.lifeOf[life]), Incarnation: w.incarnations[life], Offline: offline, Interval: 1000}
}

// beat writes the record of an agent's session.
func (e *etcd) beat(node, half, life int, offline bool) {
	e.w.publish(put(agentKey(node, half), e.w.session(life, offline)))
}
