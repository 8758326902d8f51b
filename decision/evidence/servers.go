package evidence

import (
	"maps"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

const (
	// minTakeoverAgeForBaseline is how long ago a client must have left a healthy server before it is
	// included in the server's ClientBaseline. It is longer than failure detection takes. Clients that leave
	// just before a failure is detected therefore count as moved by the resulting Failover.
	minTakeoverAgeForBaseline = 5 * time.Second
	// RecentTakeoverWindow is how long a client that has switched servers counts as recently moved. During
	// that time, its reason for leaving is used as evidence about the old server's health.
	RecentTakeoverWindow = 5 * time.Second
	// takeoverRetention is how long the cache keeps the count of clients that left a server instance, after
	// the last server record that mentions the instance.
	takeoverRetention = time.Hour
	// lostServerRetention is how long the cache keeps a server whose record has expired. It matches how long
	// etcd keeps the index of that server's sessions.
	lostServerRetention = record.SessionLeaseTTL
)

// cachedServer is the last known record of a server.
type cachedServer struct {
	record record.Server
	// hasLiveRecord is true while the server's record exists in etcd.
	hasLiveRecord     bool
	livenessChangedAt time.Time
	// registeredAt is when this instance of the server first appeared in etcd. It is zero if the instance was
	// already there when the controller started.
	registeredAt           time.Time
	recordWrittenAt        time.Time
	recordWriteCount       int
	takeoversAtRecordWrite int // how many clients had moved to other servers when this server last wrote its record
	clientsWhenLastHealthy ClientBaseline
	writeCountWhenHealthy  int // the value of recordWriteCount when clientsWhenLastHealthy.ClientCount was set
}

// ClientBaseline holds the client counts of a server at the time when it was last healthy.
type ClientBaseline struct {
	ClientCount int
	// TakenOverClients is the number of clients that had already moved from this server to other servers when
	// the baseline was taken.
	TakenOverClients record.TakeoverCounts
}

// takeoverHistory counts, over time, the clients that have moved from one server instance to other servers.
type takeoverHistory struct {
	total          record.TakeoverCounts
	samples        []takeoverSample // the totals after each recent change, oldest first
	lastReportedAt time.Time
}

type takeoverSample struct {
	at    time.Time
	total record.TakeoverCounts
}

// totalAt returns how many clients had moved to other servers by the given time.
func (h *takeoverHistory) totalAt(at time.Time) record.TakeoverCounts {
	total := record.TakeoverCounts{}
	if h == nil {
		return total
	}
	for _, g := range h.samples {
		if g.at.After(at) {
			break
		}
		total = g.total
	}
	return total
}

// add records that more clients have moved to other servers. at is the time of the move, or zero if it is
// unknown.
func (h *takeoverHistory) add(added record.TakeoverCounts, at, now time.Time) {
	h.total = h.total.Plus(added)
	h.samples = append(h.samples, takeoverSample{at: at, total: h.total})
	cutoff := now.Add(-max(minTakeoverAgeForBaseline, RecentTakeoverWindow) - time.Second)
	for len(h.samples) > 1 && h.samples[1].at.Before(cutoff) {
		h.samples = h.samples[1:]
	}
}

// UpdateServers applies changes of the servers' records.
func (c *Cache) UpdateServers(now time.Time, u record.WatchUpdate[string, record.Server]) {
	if u.Reset {
		for name, s := range c.servers {
			if _, ok := u.Put[name]; !ok {
				c.markGone(s, now)
			}
		}
	}
	isInitialSync := c.syncedWatches&watchServers == 0
	for name, latest := range u.Put { // count takeovers first, because storeServer needs the counts from all records
		c.countTakeovers(name, latest, now, isInitialSync)
	}
	for name, latest := range u.Put {
		c.storeServer(name, latest, now, isInitialSync)
	}
	for _, name := range u.Deleted {
		if s := c.servers[name]; s != nil {
			c.markGone(s, now)
		}
	}
	maps.DeleteFunc(c.takeoverHistories, func(_ string, o *takeoverHistory) bool { return now.Sub(o.lastReportedAt) > takeoverRetention })
	c.markSynced(now, watchServers, u.Reset)
}

func (c *Cache) markGone(s *cachedServer, now time.Time) {
	if s.hasLiveRecord {
		s.hasLiveRecord, s.livenessChangedAt = false, now
		clear(c.agentStatuses)
	}
}

// countTakeovers adds the clients that a server has received from other servers since its previous record to
// the takeover histories of those servers. The counts survive a restart of the receiving server.
func (c *Cache) countTakeovers(name string, latest record.Server, now time.Time, isInitialSync bool) {
	var before map[string]record.TakeoverCounts
	if s := c.servers[name]; s != nil && s.record.Incarnation == latest.Incarnation {
		before = s.record.Takeovers
	}
	at := now
	if isInitialSync {
		at = time.Time{}
	}
	for from, t := range latest.Takeovers {
		o := c.takeoverHistories[from]
		if o == nil {
			o = &takeoverHistory{}
			c.takeoverHistories[from] = o
		}
		o.lastReportedAt = now
		if grown := t.IncreaseSince(before[from]); grown.Total() > 0 {
			o.add(grown, at, now)
		}
	}
}

func (c *Cache) storeServer(name string, latest record.Server, now time.Time, isInitialSync bool) {
	s := c.servers[name]
	if s == nil {
		s = &cachedServer{}
		c.servers[name] = s
	}
	if !s.hasLiveRecord {
		s.hasLiveRecord, s.livenessChangedAt = true, now
		clear(c.agentStatuses)
	}
	isNewIncarnation := s.record.Incarnation != latest.Incarnation
	s.record, s.recordWrittenAt = latest, now
	s.recordWriteCount++
	taken := c.Takeovers(latest.Incarnation)
	// Keep the old count while the server catches up after a stall, because its record still lists clients that
	// have left.
	if isNewIncarnation || !latest.CatchingUpWithEtcd {
		s.takeoversAtRecordWrite = taken.Total()
	}
	if !isNewIncarnation {
		return
	}
	s.clientsWhenLastHealthy, s.writeCountWhenHealthy = ClientBaseline{ClientCount: latest.TotalSessions(), TakenOverClients: taken}, s.recordWriteCount
	clear(c.agentStatuses)
	s.registeredAt = now
	if isInitialSync {
		s.registeredAt = time.Time{}
	}
}

// Takeovers returns how many clients have moved from the given server instance to other servers.
func (c *Cache) Takeovers(incarnation string) record.TakeoverCounts {
	if o := c.takeoverHistories[incarnation]; o != nil {
		return o.total
	}
	return record.TakeoverCounts{}
}

// LastTakeoverAt returns when a client last moved from the given server instance to another server, or zero if
// this controller hasn't seen one move.
func (c *Cache) LastTakeoverAt(incarnation string) time.Time {
	if o := c.takeoverHistories[incarnation]; o != nil && len(o.samples) > 0 {
		return o.samples[len(o.samples)-1].at
	}
	return time.Time{}
}

// ServerInfo is what is known about one heartbeat server.
type ServerInfo struct {
	Record record.Server
	// RecordEverSeen is true if the controller has ever seen the server's record in etcd. HasLiveRecord is
	// true if the record still exists.
	RecordEverSeen bool
	HasLiveRecord  bool
	// RegisteredAt is when the current instance of the server first appeared in etcd. It is zero if that was
	// before this controller started.
	RegisteredAt time.Time
	// LivenessChangedAt is when HasLiveRecord last changed, and RecordWrittenAt when the record was last written.
	LivenessChangedAt time.Time
	RecordWrittenAt   time.Time
	// ClientsWhenLastHealthy has the server's client counts at the time when it was last healthy.
	ClientsWhenLastHealthy ClientBaseline
	// TakenOverClients counts the clients that have moved from the current instance of this server to other
	// servers.
	TakenOverClients record.TakeoverCounts
	// TakeoversSinceRecordWrite is the number of clients that have moved to other servers since this server
	// last wrote its record. The record still counts these clients.
	TakeoversSinceRecordWrite int
	// RecentlyMovedClients is the number of clients that have moved from this server to other servers within
	// RecentTakeoverWindow. ClientsLeftOnTimeout counts those that left because the server answered late, and
	// ClientsLeftOnDisconnect those whose connection broke.
	RecentlyMovedClients    int
	ClientsLeftOnTimeout    int
	ClientsLeftOnDisconnect int
}

// LeaseState returns whether the server's record in etcd exists, has expired, or was never seen.
func (s ServerInfo) LeaseState() verdict.LeaseState {
	switch {
	case !s.RecordEverSeen:
		return verdict.LeaseUnknown
	case s.HasLiveRecord:
		return verdict.LeaseLive
	default:
		return verdict.LeaseGone
	}
}

// AcceptsClients reports whether the server is registered in etcd and isn't still catching up after a stall.
func (s ServerInfo) AcceptsClients() bool { return s.HasLiveRecord && !s.Record.CatchingUpWithEtcd }

// Server returns what is known about a server now.
func (c *Cache) Server(now time.Time, name string) ServerInfo {
	s := c.servers[name]
	if s == nil {
		return ServerInfo{}
	}
	total := c.Takeovers(s.record.Incarnation)
	recent := total.IncreaseSince(c.takeoverHistories[s.record.Incarnation].totalAt(now.Add(-RecentTakeoverWindow)))
	return ServerInfo{
		Record: s.record, RecordEverSeen: true, HasLiveRecord: s.hasLiveRecord, LivenessChangedAt: s.livenessChangedAt, RecordWrittenAt: s.recordWrittenAt,
		RegisteredAt:              s.registeredAt,
		ClientsWhenLastHealthy:    s.clientsWhenLastHealthy,
		TakenOverClients:          total,
		TakeoversSinceRecordWrite: max(0, total.Total()-s.takeoversAtRecordWrite),
		RecentlyMovedClients:      recent.Total(),
		ClientsLeftOnTimeout:      recent.TimedOut, ClientsLeftOnDisconnect: recent.ConnectionLost,
	}
}

// Servers returns what is known about all servers now, in a new map.
func (c *Cache) Servers(now time.Time) map[string]ServerInfo {
	all := make(map[string]ServerInfo, len(c.servers))
	for name := range c.servers {
		all[name] = c.Server(now, name)
	}
	return all
}

// UpdateClientBaseline saves the client counts of a healthy server, so that a later Failover knows how many
// clients it must move. If the server has written its record since the last call, the counts come from that
// record. Otherwise only TakenOverClients changes, to include the clients that left at least
// minTakeoverAgeForBaseline ago.
func (c *Cache) UpdateClientBaseline(now time.Time, name string) {
	s := c.servers[name]
	if s == nil || !s.hasLiveRecord {
		return
	}
	inc := s.record.Incarnation
	if s.writeCountWhenHealthy != s.recordWriteCount {
		s.clientsWhenLastHealthy, s.writeCountWhenHealthy = ClientBaseline{ClientCount: s.record.TotalSessions(), TakenOverClients: c.Takeovers(inc)}, s.recordWriteCount
		return
	}
	if old := c.takeoverHistories[inc].totalAt(now.Add(-minTakeoverAgeForBaseline)); old.Total() > s.clientsWhenLastHealthy.TakenOverClients.Total() {
		s.clientsWhenLastHealthy.TakenOverClients = old
	}
}

// ClearSessions sets the cached session counts of a lost server instance to zero.
func (c *Cache) ClearSessions(name, incarnation string) {
	if s := c.servers[name]; s != nil && !s.hasLiveRecord && s.record.Incarnation == incarnation {
		s.record.Sessions, s.record.LateSessions = nil, nil
	}
}

// Prune removes servers that were lost long ago and have no pod, and the processes of observers that are
// gone.
func (c *Cache) Prune(now time.Time, hasPod func(server string) bool) {
	for name, s := range c.servers {
		if !s.hasLiveRecord && !hasPod(name) && now.Sub(s.livenessChangedAt) > lostServerRetention {
			delete(c.servers, name)
			clear(c.agentStatuses)
		}
	}
	if c.areObserversPruned {
		return
	}
	c.areObserversPruned = true
	fallbackObservers := map[string]bool{}
	for _, a := range c.fallbackAssignments {
		for _, s := range a.Observers {
			fallbackObservers[s.Name] = true
		}
	}
	for observer := range c.observerProcesses {
		if c.sessionsByNode[observer] == nil && !fallbackObservers[observer] {
			delete(c.observerProcesses, observer)
			c.changes.noteObserver(observer)
		}
	}
}
