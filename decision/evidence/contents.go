package evidence

import (
	"maps"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// Contents is a copy of the records in a Cache, without their history. Its lists have no order.
type Contents struct {
	// SyncedAt is zero if no watch has delivered its initial contents.
	SyncedAt time.Time
	// Servers has the last record of each server, and LostAt says when those expired that are no longer in etcd.
	Servers map[string]record.Server
	LostAt  map[string]time.Time
	// ObserverBootTimes has the running process of each observer, since its first report.
	ObserverBootTimes []Dated[string, int64]
	Observations      []Dated[record.ObservationKey, record.Observation]
	Suspicions        []Dated[record.SuspicionKey, record.Suspicion]
	// AgentSessions are keyed by client ID.
	AgentSessions []Dated[string, SessionState]
	KubeletLeases []KubeletLease

	Directives          map[string]record.Directive
	FallbackAssignments map[string]record.FallbackProbeAssignment
	PendingFailbacks    map[string]record.PendingFailback
	FlapPenalties       map[string]record.FlapPenalty
	FailoverPause       *record.FailoverPause
}

// Dated is a record, and since when it has had its current result or state.
type Dated[K, V any] struct {
	Key   K
	Value V
	Since time.Time
}

// SessionState is what the Cache keeps of an agent's session.
type SessionState struct {
	Server, Incarnation string
	Online, TimedOut    bool
}

// Contents returns a copy that another goroutine may read.
func (c *Cache) Contents(now time.Time) Contents {
	all := Contents{
		SyncedAt: c.syncedAt, Servers: make(map[string]record.Server, len(c.servers)), LostAt: map[string]time.Time{},
		ObserverBootTimes: make([]Dated[string, int64], 0, len(c.observerProcesses)),
		Observations:      make([]Dated[record.ObservationKey, record.Observation], 0, len(c.observations)),
		Suspicions:        make([]Dated[record.SuspicionKey, record.Suspicion], 0, len(c.nodeReports)),
		AgentSessions:     make([]Dated[string, SessionState], 0, 2*len(c.sessionsByNode)),
		Directives:        maps.Clone(c.directives), FallbackAssignments: maps.Clone(c.fallbackAssignments),
		PendingFailbacks: maps.Clone(c.pendingFailbacks), FlapPenalties: maps.Clone(c.flapPenalties), FailoverPause: c.failoverPause,
	}
	if c.syncedAt.IsZero() && c.syncedWatches != 0 { // the other watches follow in a moment
		all.SyncedAt = now
	}
	for name, s := range c.servers {
		all.Servers[name] = s.record
		if !s.hasLiveRecord {
			all.LostAt[name] = s.livenessChangedAt
		}
	}
	for name, p := range c.observerProcesses {
		all.ObserverBootTimes = AppendDated(all.ObserverBootTimes, name, p.bootTime, p.firstReportAt)
	}
	for key, o := range c.observations {
		all.Observations = AppendDated(all.Observations, key, o.Observation, o.firstSeenAt)
	}
	for key, r := range c.nodeReports {
		all.Suspicions = AppendDated(all.Suspicions, key, r.Suspicion, r.firstSeenAt)
	}
	for _, sessions := range c.sessionsByNode {
		for client, s := range sessions {
			state := SessionState{Server: s.server, Incarnation: s.incarnation, Online: s.online, TimedOut: s.timedOut}
			all.AgentSessions = AppendDated(all.AgentSessions, client, state, s.onlineChangedAt)
		}
	}
	for _, l := range c.kubeletLeases {
		all.KubeletLeases = append(all.KubeletLeases, l.lastRead)
	}
	return all
}

// AppendDated appends a record to a list of Contents.
func AppendDated[K, V any](to []Dated[K, V], key K, value V, since time.Time) []Dated[K, V] {
	return append(to, Dated[K, V]{key, value, since})
}
