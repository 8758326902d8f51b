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

// watchMask has one bit for each source, a watched key range in etcd. Each source must have delivered its
// first snapshot before the controller can judge.
type watchMask uint16

const (
	watchServers watchMask = 1 << iota
	watchObservations
	watchSuspicions
	watchAgentSessions
	watchDirectives
	watchFailoverPause
	watchFallbackAssignments
	watchPendingFailbacks
	watchFlapPenalties
	allWatches = 1<<iota - 1
)

// Cache holds the evidence. It isn't safe for concurrent use. Callers must not change the maps that it
// returns.
type Cache struct {
	syncedWatches watchMask `snapshot:"filled"`
	syncedAt      time.Time `snapshot:"filledAt"` // when the last source delivered its first snapshot; zero until then

	servers            map[string]*cachedServer                    `snapshot:"servers"` // by "namespace/pod"
	takeoverHistories  map[string]*takeoverHistory                 `snapshot:"origins"` // by incarnation
	observations       map[record.ObservationKey]cachedObservation `snapshot:"observations"`
	nodeReports        map[record.SuspicionKey]cachedNodeReport    `snapshot:"words"`
	sessionsByNode     map[string]agentSessions                    `snapshot:"beats"`
	agentSetGeneration int                                         `snapshot:"crew"`     // changes whenever a node is added to sessionsByNode or removed
	observerProcesses  map[string]observerProcess                  `snapshot:"authors"`  // by observer
	kubeletLeases      map[string]leaseHistory                     `snapshot:"kubelets"` // by node

	directives          map[string]record.Directive               `snapshot:"directives"` // this map and the next three are keyed by server
	fallbackAssignments map[string]record.FallbackProbeAssignment `snapshot:"assignments"`
	pendingFailbacks    map[string]record.PendingFailback         `snapshot:"due"`
	flapPenalties       map[string]record.FlapPenalty             `snapshot:"penalties"`
	failoverPause       *record.FailoverPause                     `snapshot:"pause"`
}

// New returns an empty Cache.
func New() *Cache {
	return &Cache{
		servers:             map[string]*cachedServer{},
		takeoverHistories:   map[string]*takeoverHistory{},
		observations:        map[record.ObservationKey]cachedObservation{},
		nodeReports:         map[record.SuspicionKey]cachedNodeReport{},
		sessionsByNode:      map[string]agentSessions{},
		observerProcesses:   map[string]observerProcess{},
		kubeletLeases:       map[string]leaseHistory{},
		directives:          map[string]record.Directive{},
		fallbackAssignments: map[string]record.FallbackProbeAssignment{},
		pendingFailbacks:    map[string]record.PendingFailback{},
		flapPenalties:       map[string]record.FlapPenalty{},
	}
}

// SyncedAt returns when the last source delivered its first snapshot. It returns zero while a snapshot is
// missing.
func (c *Cache) SyncedAt() time.Time { return c.syncedAt }

// markSynced records that a source has delivered its first snapshot.
func (c *Cache) markSynced(now time.Time, s watchMask, reset bool) {
	if !reset || c.syncedWatches&s != 0 {
		return
	}
	c.syncedWatches |= s
	if c.syncedWatches == allWatches {
		c.syncedAt = now
	}
}

// applyUpdate applies an update to the map cached. For each new record, convert returns the value to store.
// It gets the record, and the old value if there is one.
func applyUpdate[K comparable, V, H any](cached map[K]H, u record.WatchUpdate[K, V], convert func(key K, old H, known bool, v V) H) {
	if u.Reset {
		maps.DeleteFunc(cached, func(k K, _ H) bool { _, ok := u.Put[k]; return !ok })
	}
	for k, v := range u.Put {
		old, known := cached[k]
		cached[k] = convert(k, old, known, v)
	}
	for _, k := range u.Deleted {
		delete(cached, k)
	}
}

// observerProcess is the current process of an observer: of an agent, a heartbeat server or a
// controller.
type observerProcess struct {
	bootTime int64 `snapshot:"boot"`
	// firstReportAt is when the controller first received a report from this process. It is zero if that
	// report was in the first snapshot.
	firstReportAt time.Time `snapshot:"since"`
}

// trackObserverProcess records which process of an observer has sent a report. bootTime identifies the
// process. isInitialSync is true if the report is part of a source's first snapshot.
func (c *Cache) trackObserverProcess(observer string, bootTime int64, now time.Time, isInitialSync bool) {
	if a, known := c.observerProcesses[observer]; known && a.bootTime == bootTime {
		return
	}
	a := observerProcess{bootTime: bootTime}
	if !isInitialSync {
		a.firstReportAt = now
	}
	c.observerProcesses[observer] = a
}

// cachedObservation is what one observer reports about one server.
type cachedObservation struct {
	record.Observation `snapshot:"Observation"`
	firstSeenAt        time.Time `snapshot:"seen"` // when the observer first reported this probe result for this incarnation
}

// Apply applies a record.WatchUpdate. It ignores kinds of records that the controller doesn't read.
func (c *Cache) Apply(now time.Time, update any) {
	switch u := update.(type) {
	case record.WatchUpdate[string, record.Server]:
		c.UpdateServers(now, u)
	case record.WatchUpdate[record.ObservationKey, record.Observation]:
		c.UpdateObservations(now, u)
	case record.WatchUpdate[record.SuspicionKey, record.Suspicion]:
		c.UpdateSuspicions(now, u)
	case record.WatchUpdate[record.SessionKey, record.Session]:
		c.UpdateAgentSessions(now, u)
	case record.WatchUpdate[string, record.Directive]:
		c.UpdateDirectives(now, u)
	case record.WatchUpdate[string, record.FailoverPause]:
		c.UpdateFailoverPause(now, u)
	case record.WatchUpdate[string, record.FallbackProbeAssignment]:
		c.UpdateFallbackAssignments(now, u)
	case record.WatchUpdate[string, record.PendingFailback]:
		c.UpdatePendingFailbacks(now, u)
	case record.WatchUpdate[string, record.FlapPenalty]:
		c.UpdateFlapPenalties(now, u)
	}
}

// UpdateObservations applies what observers report about servers.
func (c *Cache) UpdateObservations(now time.Time, u record.WatchUpdate[record.ObservationKey, record.Observation]) {
	isInitialSync := u.Reset && c.syncedWatches&watchObservations == 0
	applyUpdate(c.observations, u, func(k record.ObservationKey, old cachedObservation, known bool, o record.Observation) cachedObservation {
		c.trackObserverProcess(k.Observer, o.ObserverBootTime, now, isInitialSync)
		if known && old.Result == o.Result && old.Incarnation == o.Incarnation {
			return cachedObservation{o, old.firstSeenAt}
		}
		return cachedObservation{o, now}
	})
	c.markSynced(now, watchObservations, u.Reset)
}

// AllObservations returns the newest reports about all servers, in a new map.
func (c *Cache) AllObservations() map[record.ObservationKey]record.Observation {
	all := make(map[record.ObservationKey]record.Observation, len(c.observations))
	for k, o := range c.observations {
		all[k] = o.Observation
	}
	return all
}

// Observations returns the reports about a server by the observers that are assigned to it.
func (c *Cache) Observations(now time.Time, server string, assigned []verdict.Observer, isFailing ServerFailingFunc) []verdict.Observation {
	all := make([]verdict.Observation, 0, len(assigned))
	for _, o := range assigned {
		report, ok := c.observations[record.ObservationKey{Server: server, Observer: o.Name}]
		if !ok {
			continue
		}
		all = append(all, verdict.Observation{
			Observer:          o,
			Result:            string(report.Result),
			FirstSeenAt:       report.firstSeenAt,
			ObserverStartedAt: c.observerProcesses[o.Name].firstReportAt,
			Incarnation:       report.Incarnation,
			ServerHasAnswered: report.ServerHasAnswered,
			ObserverHealthy:   report.ObserverUnhealthyScore == 0,
			ObserverOnline:    c.isObserverOnline(now, o, server, report.ObserverBootTime, isFailing),
			AnswerTime:        time.Duration(report.AnswerTimeMicros) * time.Microsecond,
			QueueDelay:        time.Duration(report.QueueDelayMicros) * time.Microsecond,
			Detail:            report.Detail,
			Progress:          report.Progress,
			LoadPercent:       report.Load,
		})
	}
	return all
}

// KernelReport returns what the severer on a node reports about the connections of a pod there. The
// incarnation is the pod's UID.
func (c *Cache) KernelReport(now time.Time, server, node, incarnation string) verdict.KernelObservation {
	severer := wire.KernelObserverName(node)
	report, ok := c.observations[record.ObservationKey{Server: server, Observer: severer}]
	if !ok || report.Incarnation != incarnation {
		return verdict.KernelObservation{Connections: -1}
	}
	k := verdict.KernelObservation{
		Result: string(report.Result), FirstSeenAt: report.firstSeenAt, ObserverStartedAt: c.observerProcesses[severer].firstReportAt, ObserverHealthy: report.ObserverUnhealthyScore == 0, ObserverOnline: c.isAgentOnline(now, severer, assumeServerNotFailing),
		Connections: -1, Detail: report.Detail, PressureKind: report.Pressure.Kind, PressureDetail: report.Pressure.Detail,
		CannotCloseConnections: report.CannotCloseConnections, CPULoadPercent: report.Load,
	}
	if report.Connections != nil {
		k.Connections = *report.Connections
	}
	return k
}

// assumeServerNotFailing is the ServerFailingFunc for severers. A severer can be the only observer that reports a
// failure of the server that has its session, so that session must still count as online.
func assumeServerNotFailing(string, string) bool { return false }

// cachedNodeReport is what one agent reports about another node.
type cachedNodeReport struct {
	record.Suspicion `snapshot:"Suspicion"`
	firstSeenAt      time.Time `snapshot:"seen"`
}

// UpdateSuspicions applies what agents report about other nodes.
func (c *Cache) UpdateSuspicions(now time.Time, u record.WatchUpdate[record.SuspicionKey, record.Suspicion]) {
	isInitialSync := u.Reset && c.syncedWatches&watchSuspicions == 0
	applyUpdate(c.nodeReports, u, func(k record.SuspicionKey, old cachedNodeReport, known bool, s record.Suspicion) cachedNodeReport {
		c.trackObserverProcess(k.Reporter, s.ReporterBootTime, now, isInitialSync)
		if known && old.State == s.State {
			return cachedNodeReport{s, old.firstSeenAt}
		}
		return cachedNodeReport{s, now}
	})
	c.markSynced(now, watchSuspicions, u.Reset)
}

// NodeReports returns the reports of the given agents about a node. An agent that is offline and has reported
// nothing gets an empty report, so that it doesn't count as silent.
func (c *Cache) NodeReports(now time.Time, node string, reporters []verdict.Observer, isFailing ServerFailingFunc) []verdict.NodeReport {
	all := make([]verdict.NodeReport, 0, len(reporters))
	for _, r := range reporters {
		report, ok := c.nodeReports[record.SuspicionKey{Node: node, Reporter: r.Name}]
		online := c.isAgentOnline(now, r.Name, isFailing)
		switch {
		case ok:
			all = append(all, verdict.NodeReport{
				Reporter: r, State: string(report.State), FirstSeenAt: report.firstSeenAt, ReporterStartedAt: c.observerProcesses[r.Name].firstReportAt,
				ReporterHealthy: report.ReporterUnhealthyScore == 0, ReporterOnline: online, Detail: report.Detail,
			})
		case !online:
			all = append(all, verdict.NodeReport{Reporter: r})
		}
	}
	return all
}

// SweepReport returns what the severer on severerNode reports about the connections to subjectNode, or about
// its own node. It returns false if the severer isn't online or has sent no such report.
func (c *Cache) SweepReport(now time.Time, subjectNode, severerNode string) (wire.SweepReport, bool) {
	severer := wire.KernelObserverName(severerNode)
	report, ok := c.nodeReports[record.SuspicionKey{Node: subjectNode, Reporter: severer}]
	return report.Sweep, ok && c.isAgentOnline(now, severer, assumeServerNotFailing)
}
