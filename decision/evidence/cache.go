// Package evidence holds what the controller knows about pods, clients and nodes. It
// comes from etcd and from the Leases of kubelets. The package doesn't judge: package
// verdict does.
//
// All times are those of this controller's clock, taken when a change arrived. Clocks of
// other machines are never compared with it.
package evidence

import (
	"maps"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// watchMask is a bit set with one bit for each etcd watch. The controller takes no action until every watch
// has delivered its initial contents.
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

// Cache holds the latest etcd records and kubelet Leases from which the controller derives the health of
// pods and nodes. It isn't safe for concurrent use. Callers must not change the maps that it returns.
type Cache struct {
	syncedWatches watchMask
	syncedAt      time.Time // when all etcd watches had delivered their initial contents; zero until then

	servers            map[string]*cachedServer    // by "namespace/pod"
	takeoverHistories  map[string]*takeoverHistory // by incarnation
	observations       map[record.ObservationKey]cachedObservation
	nodeReports        map[record.SuspicionKey]cachedNodeReport
	sessionsByNode     map[string]agentSessions
	agentSetGeneration int                        // changes whenever a node is added to sessionsByNode or removed
	observerProcesses  map[string]observerProcess // by observer
	kubeletLeases      map[string]leaseHistory    // by node

	directives          map[string]record.Directive // directives, fallbackAssignments, pendingFailbacks and flapPenalties are keyed by pod
	fallbackAssignments map[string]record.FallbackProbeAssignment
	pendingFailbacks    map[string]record.PendingFailback
	flapPenalties       map[string]record.FlapPenalty
	failoverPause       *record.FailoverPause

	// changes is what TakeChanges returns next. It is nil before the first call.
	changes *Changes
	// areObserversPruned is true if observerProcesses has no stale entry, so that Prune needn't scan it.
	areObserversPruned bool
	// agentStatuses is keyed like sessionsByNode. An entry must go when the agent's sessions change, and all must go
	// when a server appears, restarts or disappears.
	agentStatuses  map[string]agentStatus
	sweepReporters reporterIndex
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

// SyncedAt returns when all etcd watches had delivered their initial contents. It returns zero until then.
func (c *Cache) SyncedAt() time.Time { return c.syncedAt }

// markSynced records that an etcd watch has delivered its initial contents.
func (c *Cache) markSynced(now time.Time, s watchMask, reset bool) {
	if !reset || c.syncedWatches&s != 0 {
		return
	}
	c.syncedWatches |= s
	if c.syncedWatches == allWatches {
		c.syncedAt = now
	}
}

// applyUpdate applies the puts and deletes of a watch update to the cached map. It calls convert with each
// new record and the previously cached value, if any, and stores the result.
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

// observerProcess identifies the running process of an agent, heartbeat server or controller that probes
// servers. The controller uses it to detect restarts.
type observerProcess struct {
	bootTime int64
	// firstReportAt is when the controller first received a report from this process. It is zero if the
	// report was already in etcd when the controller started.
	firstReportAt time.Time
}

// trackObserverProcess records which process of an observer has sent a report. bootTime identifies the
// process. isInitialSync is true if the report was already in etcd when the controller started.
func (c *Cache) trackObserverProcess(observer string, bootTime int64, now time.Time, isInitialSync bool) {
	if a, known := c.observerProcesses[observer]; known && a.bootTime == bootTime {
		return
	}
	a := observerProcess{bootTime: bootTime}
	if !isInitialSync {
		a.firstReportAt = now
	}
	c.observerProcesses[observer], c.areObserversPruned = a, false
	c.changes.noteObserver(observer)
}

// NoteObserverStart records that a process of an observer has sent its first report at the given time.
func (c *Cache) NoteObserverStart(at time.Time, observer string, bootTime int64) {
	c.observerProcesses[observer], c.areObserversPruned = observerProcess{bootTime: bootTime, firstReportAt: at}, false
	c.changes.noteObserver(observer)
}

// cachedObservation is what one observer reports about one pod.
type cachedObservation struct {
	record.Observation
	firstSeenAt time.Time // when the observer first reported this probe result for this incarnation
}

// Apply applies a record.WatchUpdate. It ignores kinds of records that the controller doesn't read.
func (c *Cache) Apply(now time.Time, update any) {
	c.changes.note(update)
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

// UpdateObservations updates the cache with new and deleted probe results that observers have written about
// pods.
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

// Observations returns the probe results for a pod from the given observers. It skips observers that have
// reported nothing.
func (c *Cache) Observations(now time.Time, pod string, assigned []verdict.Observer, isFailing ServerFailingFunc) []verdict.Observation {
	all := make([]verdict.Observation, 0, len(assigned))
	for _, o := range assigned {
		report, ok := c.observations[record.ObservationKey{Pod: pod, Observer: o.Name}]
		if !ok {
			continue
		}
		all = append(all, verdict.Observation{
			Observer:          o,
			Result:            string(report.Result),
			FirstSeenAt:       report.firstSeenAt,
			ObserverStartedAt: c.observerProcesses[o.Name].firstReportAt,
			Incarnation:       report.Incarnation,
			PodHasAnswered:    report.PodHasAnswered,
			ObserverHealthy:   report.ObserverUnhealthyScore == 0,
			ObserverOnline:    c.isObserverOnline(now, o, pod, report.ObserverBootTime, isFailing),
			AnswerTime:        time.Duration(report.AnswerTimeMicros) * time.Microsecond,
			QueueDelay:        time.Duration(report.QueueDelayMicros) * time.Microsecond,
			Detail:            report.Detail,
			Progress:          report.Progress,
		})
	}
	return all
}

// KernelReport returns the state of a pod's TCP connections, as reported by the severer, Rollcall's
// socket-inspecting process on the pod's node. incarnation is the pod's UID.
func (c *Cache) KernelReport(now time.Time, pod, node, incarnation string) verdict.KernelObservation {
	severer := wire.KernelObserverName(node)
	report, ok := c.observations[record.ObservationKey{Pod: pod, Observer: severer}]
	if !ok || report.Incarnation != incarnation {
		return verdict.KernelObservation{Connections: -1}
	}
	k := verdict.KernelObservation{
		Result: string(report.Result), FirstSeenAt: report.firstSeenAt, ObserverStartedAt: c.observerProcesses[severer].firstReportAt, ObserverHealthy: report.ObserverUnhealthyScore == 0, ObserverOnline: c.isAgentOnline(now, severer, assumeServerNotFailing),
		Connections: -1, Detail: report.Detail, PressureKind: report.Pressure.Kind, PressureDetail: report.Pressure.Detail, Hang: report.Hang,
		CannotCloseConnections: report.CannotCloseConnections, CannotCloseDetail: report.CannotCloseDetail, CPULoadPercent: report.Load,
		OtherPortConnections: report.OtherPortConnections, Stuck: report.Stuck, CannotHandOver: report.CannotHandOver,
		Requests: report.Requests, CannotCountRequests: report.CannotCountRequests, UnmovableConnections: report.UnmovableConnections,
		AreClientsMovable: report.AreClientsMovable, Callers: report.Callers, HasRecentResets: report.HasRecentResets,
		HasMostlySessions: report.HasMostlySessions,
		HasPinnedCallers:  report.HasPinnedCallers, HasDirectHTTP2Callers: report.HasDirectHTTP2Callers, CannotTellOrigins: report.CannotTellOrigins,
	}
	if report.Connections != nil {
		k.Connections, k.BusyConnections = *report.Connections, report.BusyConnections
		k.WaitingConnections, k.Waits = report.WaitingConnections, report.Waits
	}
	return k
}

// assumeServerNotFailing is a ServerFailingFunc that always returns false. It is used for severers. A severer
// can be the only observer to report that the server holding its own session is failing, so that session must
// still count as online.
func assumeServerNotFailing(string, string) bool { return false }

// cachedNodeReport is what one agent reports about another node.
type cachedNodeReport struct {
	record.Suspicion
	firstSeenAt time.Time
}

// UpdateSuspicions updates the cache with new and deleted reports that agents have written about the health
// of other nodes.
func (c *Cache) UpdateSuspicions(now time.Time, u record.WatchUpdate[record.SuspicionKey, record.Suspicion]) {
	isInitialSync := u.Reset && c.syncedWatches&watchSuspicions == 0
	if u.Reset {
		c.ForgetSweepReporters()
	}
	applyUpdate(c.nodeReports, u, func(k record.SuspicionKey, old cachedNodeReport, known bool, s record.Suspicion) cachedNodeReport {
		c.sweepReporters.set(k, true)
		c.trackObserverProcess(k.Reporter, s.ReporterBootTime, now, isInitialSync)
		if known && old.State == s.State {
			return cachedNodeReport{s, old.firstSeenAt}
		}
		return cachedNodeReport{s, now}
	})
	for _, k := range u.Deleted {
		c.sweepReporters.set(k, false)
	}
	c.markSynced(now, watchSuspicions, u.Reset)
}

// NodeReports returns the reports of the given agents about a node. For an offline agent without a report, it
// returns an empty report, so that the caller can distinguish it from an online agent that has nothing to
// report.
func (c *Cache) NodeReports(now time.Time, node string, reporters []verdict.Observer, isFailing ServerFailingFunc) []verdict.NodeReport {
	all := make([]verdict.NodeReport, 0, len(reporters)+2) // the caller adds the reports of the kubelet and the severer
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
