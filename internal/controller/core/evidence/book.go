// Package evidence holds what the controller knows about servers, clients and nodes. It
// comes from etcd and from the Leases of kubelets. The package doesn't judge: package
// verdict does.
//
// All times are those of this controller's clock, taken when a change arrived. Clocks of
// other machines are never compared with it.
package evidence

import (
	"maps"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// source is one of etcd's key ranges. Each must have delivered a first snapshot before the
// controller can judge.
type source uint16

const (
	fromServers source = 1 << iota
	fromObservations
	fromSuspicions
	fromBeats
	fromDirectives
	fromPause
	fromAssignments
	fromDue
	fromPenalties
	allSources = 1<<iota - 1
)

// Book is the evidence. It isn't safe for concurrent use. Callers must not change the maps
// that it returns.
type Book struct {
	filled   source    `snapshot:"filled"`
	filledAt time.Time `snapshot:"filledAt"` // when the last source delivered its first snapshot; zero: one hasn't yet

	servers      map[string]*server                    `snapshot:"servers"` // by "namespace/pod"
	origins      map[string]*origin                    `snapshot:"origins"` // by incarnation
	observations map[record.ObservationKey]observation `snapshot:"observations"`
	words        map[record.SuspicionKey]word          `snapshot:"words"`
	beats        map[string]sessions                   `snapshot:"beats"`    // of agents, by node
	crew         int                                   `snapshot:"crew"`     // changes whenever a node is added to beats or removed
	authors      map[string]author                     `snapshot:"authors"`  // of observations and words, by observer
	kubelets     map[string]kubelet                    `snapshot:"kubelets"` // by node

	directives  map[string]record.Directive          `snapshot:"directives"` // this and the next three by server
	assignments map[string]record.FallbackAssignment `snapshot:"assignments"`
	due         map[string]record.PendingFailback    `snapshot:"due"`
	penalties   map[string]record.FlapPenalty        `snapshot:"penalties"`
	pause       *record.FailoverPause                `snapshot:"pause"`
}

// New makes an empty Book.
func New() *Book {
	return &Book{
		servers:      map[string]*server{},
		origins:      map[string]*origin{},
		observations: map[record.ObservationKey]observation{},
		words:        map[record.SuspicionKey]word{},
		beats:        map[string]sessions{},
		authors:      map[string]author{},
		kubelets:     map[string]kubelet{},
		directives:   map[string]record.Directive{},
		assignments:  map[string]record.FallbackAssignment{},
		due:          map[string]record.PendingFailback{},
		penalties:    map[string]record.FlapPenalty{},
	}
}

// Filled is when the last source delivered its first snapshot. It is zero while one is missing.
func (b *Book) Filled() time.Time { return b.filledAt }

// arrived notes the first snapshot of a source.
func (b *Book) arrived(now time.Time, s source, reset bool) {
	if !reset || b.filled&s != 0 {
		return
	}
	b.filled |= s
	if b.filled == allSources {
		b.filledAt = now
	}
}

// merge applies an update to the map held. For each new record, keep returns the value to
// store. It gets the record, and the old value if there is one.
func merge[K comparable, V, H any](held map[K]H, u record.WatchUpdate[K, V], keep func(key K, old H, known bool, v V) H) {
	if u.Reset {
		maps.DeleteFunc(held, func(k K, _ H) bool { _, ok := u.Put[k]; return !ok })
	}
	for k, v := range u.Put {
		old, known := held[k]
		held[k] = keep(k, old, known, v)
	}
	for _, k := range u.Deleted {
		delete(held, k)
	}
}

// author is the current process of an observer: of an agent, a heartbeat server or a
// controller.
type author struct {
	boot int64 `snapshot:"boot"`
	// since is when the controller first received a report from this process. It is zero if
	// that report was in the first snapshot.
	since time.Time `snapshot:"since"`
}

// heard notes which process of an observer has sent a report. boot identifies the process.
// first tells that the report is part of a source's first snapshot.
func (b *Book) heard(who string, boot int64, now time.Time, first bool) {
	if a, known := b.authors[who]; known && a.boot == boot {
		return
	}
	a := author{boot: boot}
	if !first {
		a.since = now
	}
	b.authors[who] = a
}

// observation is what one observer reports about one server.
type observation struct {
	record.Observation `snapshot:"Observation"`
	seen               time.Time `snapshot:"seen"` // when the observer first reported this band for this incarnation
}

// Apply applies a store.Update. It ignores kinds of records that the controller doesn't read.
func (b *Book) Apply(now time.Time, update any) {
	switch u := update.(type) {
	case record.WatchUpdate[string, record.Server]:
		b.UpdateServers(now, u)
	case record.WatchUpdate[record.ObservationKey, record.Observation]:
		b.UpdateObservations(now, u)
	case record.WatchUpdate[record.SuspicionKey, record.Suspicion]:
		b.UpdateSuspicions(now, u)
	case record.WatchUpdate[record.SessionKey, record.Session]:
		b.UpdateBeats(now, u)
	case record.WatchUpdate[string, record.Directive]:
		b.UpdateDirectives(now, u)
	case record.WatchUpdate[string, record.FailoverPause]:
		b.UpdatePause(now, u)
	case record.WatchUpdate[string, record.FallbackAssignment]:
		b.UpdateAssignments(now, u)
	case record.WatchUpdate[string, record.PendingFailback]:
		b.UpdateDue(now, u)
	case record.WatchUpdate[string, record.FlapPenalty]:
		b.UpdatePenalties(now, u)
	}
}

// UpdateObservations applies what observers report about servers.
func (b *Book) UpdateObservations(now time.Time, u record.WatchUpdate[record.ObservationKey, record.Observation]) {
	first := u.Reset && b.filled&fromObservations == 0
	merge(b.observations, u, func(k record.ObservationKey, old observation, known bool, o record.Observation) observation {
		b.heard(k.Observer, o.BootTime, now, first)
		if known && old.Result == o.Result && old.Incarnation == o.Incarnation {
			return observation{o, old.seen}
		}
		return observation{o, now}
	})
	b.arrived(now, fromObservations, u.Reset)
}

// Reports are the newest reports about all servers, in a new map.
func (b *Book) Reports() map[record.ObservationKey]record.Observation {
	all := make(map[record.ObservationKey]record.Observation, len(b.observations))
	for k, o := range b.observations {
		all[k] = o.Observation
	}
	return all
}

// Observations are the reports about a server by the observers that are assigned to it.
func (b *Book) Observations(now time.Time, server string, assigned []verdict.Observer, fails Fails) []verdict.Observation {
	all := make([]verdict.Observation, 0, len(assigned))
	for _, o := range assigned {
		said, ok := b.observations[record.ObservationKey{Server: server, Observer: o.Name}]
		if !ok {
			continue
		}
		all = append(all, verdict.Observation{
			Observer:          o,
			Result:            string(said.Result),
			FirstSeenAt:       said.seen,
			ObserverStartedAt: b.authors[o.Name].since,
			Incarnation:       said.Incarnation,
			HasAnswered:       said.HasAnswered,
			Healthy:           said.HealthPenalty == 0,
			Online:            b.speaks(now, o, server, said.BootTime, fails),
			AnswerTime:        time.Duration(said.AnswerMicros) * time.Microsecond,
			QueueDelay:        time.Duration(said.QueueDelay) * time.Microsecond,
			Detail:            said.Detail,
			Progress:          said.Progress,
			Load:              said.Load,
		})
	}
	return all
}

// Kernel is what the severer on a node reports about the connections of a pod there. The
// incarnation is the pod's UID.
func (b *Book) Kernel(now time.Time, server, node, incarnation string) verdict.KernelObservation {
	by := wire.KernelObserver(node)
	said, ok := b.observations[record.ObservationKey{Server: server, Observer: by}]
	if !ok || said.Incarnation != incarnation {
		return verdict.KernelObservation{Connections: -1}
	}
	k := verdict.KernelObservation{
		Result: string(said.Result), FirstSeenAt: said.seen, ObserverStartedAt: b.authors[by].since, Healthy: said.HealthPenalty == 0, Online: b.online(now, by, never),
		Connections: -1, Detail: said.Detail, Pressure: said.Pressure.Kind, PressureDetail: said.Pressure.Detail,
		CannotClose: said.CannotClose, Load: said.Load,
	}
	if said.Connections != nil {
		k.Connections = *said.Connections
	}
	return k
}

// never is for severers. One can be the only witness against a server that has its session, so this session
// counts.
func never(string, string) bool { return false }

// word is what one agent reports about another node.
type word struct {
	record.Suspicion `snapshot:"Suspicion"`
	seen             time.Time `snapshot:"seen"`
}

// UpdateSuspicions applies what agents report about other nodes.
func (b *Book) UpdateSuspicions(now time.Time, u record.WatchUpdate[record.SuspicionKey, record.Suspicion]) {
	first := u.Reset && b.filled&fromSuspicions == 0
	merge(b.words, u, func(k record.SuspicionKey, old word, known bool, s record.Suspicion) word {
		b.heard(k.Reporter, s.BootTime, now, first)
		if known && old.State == s.State {
			return word{s, old.seen}
		}
		return word{s, now}
	})
	b.arrived(now, fromSuspicions, u.Reset)
}

// Words returns what reporters say about a node. If a reporter is offline and has reported
// nothing, its report is empty. Such a reporter doesn't count as silent.
func (b *Book) Words(now time.Time, node string, reporters []verdict.Observer, fails Fails) []verdict.NodeReport {
	all := make([]verdict.NodeReport, 0, len(reporters))
	for _, r := range reporters {
		said, ok := b.words[record.SuspicionKey{Node: node, Reporter: r.Name}]
		online := b.online(now, r.Name, fails)
		switch {
		case ok:
			all = append(all, verdict.NodeReport{
				Reporter: r, State: string(said.State), FirstSeenAt: said.seen, ReporterStartedAt: b.authors[r.Name].since,
				Healthy: said.HealthPenalty == 0, Online: online, Detail: said.Detail,
			})
		case !online:
			all = append(all, verdict.NodeReport{Reporter: r})
		}
	}
	return all
}

// Sweep returns what the severer on one node reports about the connections to another, or about itself. It
// returns false if the severer isn't online or has sent no such report.
func (b *Book) Sweep(now time.Time, about, severerNode string) (wire.SweepReport, bool) {
	by := wire.KernelObserver(severerNode)
	said, ok := b.words[record.SuspicionKey{Node: about, Reporter: by}]
	return said.Sweep, ok && b.online(now, by, never)
}
