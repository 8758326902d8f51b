// Package recorder writes the state of a heartbeat server's sessions to etcd, in batches: which clients are
// online here, and which went offline. While etcd is down, it keeps one change per client. A pure state
// machine for each client decides what to write. The Recorder does the I/O.
//
// # Ownership of a session
//
// etcd has one record for each session. A server may overwrite another server's record only if the client is
// really connected to it now. So every write compares the record's revision, and needs proof: a packet that
// the client sent after the record was written. Reading the record for each packet would be slow, so
// revisions are compared instead: when a server reads a packet, it stamps it with the highest etcd revision
// that it has seen. The packet proves ownership over every record whose revision isn't higher.
//
// Every response of etcd raises that revision, at least every 1.7 s. So CONNECT alone takes over a record
// that is a few seconds old. A newer record needs one more packet, which is why the SDK pings right after
// CONNACK.
//
// # After a gap
//
// A gap is a stall of this process of more than 1 s, or the loss of its lease. After a gap, the process may
// read packets that arrived long ago. Then:
//
//   - A packet proves nothing until everything that had arrived on its connection was read.
//   - Nothing is written until the watch has caught up with a read made after the gap.
//   - Sessions that another server has taken over are dropped without a write.
//   - No client expires for a silence that may have been the server's own.
//   - Clients that came before the gap, aren't recorded yet and rarely send heartbeats must
//     reconnect, which proves that they are there.
//
// A client whose connection breaks stays Online until its lease ends, because it may reach another server.
// After a server was lost, its clients get one more interval for that.
package recorder

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Store is the subset of store.Store that the Recorder uses.
type Store interface {
	Revision() int64
	DataLossCount() uint32
	FetchRevision(ctx context.Context) (int64, error)
	UnavailableFor(now time.Time) time.Duration
	RequestWatchProgress(ctx context.Context) error
	NewLeaseBucket(ctx context.Context, server, incarnation string) (store.Bucket, error)
	WriteSessions(ctx context.Context, writes []store.SessionWrite) ([]store.SessionResult, error)
	ReadSessions(ctx context.Context, keys []record.SessionKey) ([]store.SessionResult, error)
	WatchSessions(ctx context.Context, from int64) (<-chan store.SessionEvents, error)
	ListServerSessions(ctx context.Context, server, incarnation string) iter.Seq2[store.KeyedSession, error]
}

// Config configures a Recorder. Retention, MaySleep, MaxPendingWrites and Registerer are optional.
type Config struct {
	// Server is the server's "namespace/name". Incarnation is a unique ID of this run of the server process.
	Server, Incarnation string
	Store               Store
	// GapCount returns the number of gaps so far. A gap is an event after which earlier packets no longer
	// prove that their clients are connected: this process stalled, it lost its lease, or the store was
	// restored from a backup.
	GapCount func() uint32
	// SetPacketForwarding asks the server to start or stop calling ObservePacket for a client's packets. It
	// must not call the Recorder.
	SetPacketForwarding func(key record.SessionKey, on bool)
	// OnSessionLost is called when this server has lost a session, for example to another server. It must end
	// the session, unless the client has reconnected since the connection that arrival identifies. It may
	// call the Recorder.
	OnSessionLost func(key record.SessionKey, arrival uint64, reason LossReason)
	// Retention returns how long the record of an offline client is kept. If it is nil or
	// returns 0, that is store.DefaultTombstoneRetention. It must not call the Recorder.
	Retention func(key record.SessionKey) time.Duration
	// MaySleep reports whether a client keeps its lease when it disconnects. It must not call the Recorder.
	MaySleep func(key record.SessionKey) bool
	// MaxPendingWrites is how many client records may be queued for writing to etcd. With more, IsQueueFull
	// returns true. The default is 65536.
	MaxPendingWrites int
	Logger           *slog.Logger
	Registerer       prometheus.Registerer
}

func (c *Config) validate() error {
	switch {
	case c.Server == "", c.Incarnation == "":
		return errors.New("recorder: Server and Incarnation are needed")
	case c.Store == nil, c.GapCount == nil, c.SetPacketForwarding == nil, c.OnSessionLost == nil, c.Logger == nil:
		return errors.New("recorder: Store, GapCount, SetPacketForwarding, OnSessionLost and Logger are needed")
	case c.MaxPendingWrites < 0:
		return errors.New("recorder: MaxPendingWrites is negative")
	}
	c.MaxPendingWrites = cmp.Or(c.MaxPendingWrites, 65536)
	return nil
}

// Recorder writes sessions to the store. Its methods are safe for concurrent use and don't wait
// for the store. Only Run and Flush do.
type Recorder struct {
	cfg                 Config
	metrics             *metrics
	leaseBuckets        *leaseBucketPool
	partialBatchLimiter *rate.Limiter // limits the rate of batches that are neither full nor urgent

	mu            sync.Mutex
	clientEntries *entryTable
	// queue holds the entries whose records may need a write or a read. offlineAgentQueue holds the entries
	// of node agents that went offline. These are written first, because the controller needs them to detect
	// a node failure.
	offlineAgentQueue, queue []*clientEntry

	queuedCount int // entries in offlineAgentQueue and queue
	wakeWriter  chan struct{}
	// awaitingPacketSince holds the clients that can't be recorded as online until they send another packet.
	// The value is the time at which the Recorder began to wait for that packet.
	awaitingPacketSince map[*clientEntry]time.Time
	// batchWaitSemaphore ensures that only one writer at a time waits for a batch to fill.
	batchWaitSemaphore chan struct{}
	// lastHandledGapCount is the value of Config.GapCount that the Recorder saw last. That count increases
	// when this process stalls or loses its lease. areWritesHeld is then true until the etcd watch has
	// caught up.
	lastHandledGapCount uint32
	areWritesHeld       bool
	// isStoreUnavailable is true while the store doesn't respond.
	isStoreUnavailable     bool
	storeRecoveredAt       time.Time
	lastBatchFailedAt      time.Time
	batchesFailSince       time.Time // the start of the latest series of failed batches
	lastWriteOutageAt      time.Time // the last failure of a series that outlasted storeUnavailableAfter
	watchRevision          int64     // the revision that the watch has reached
	storeRestoreCount      uint32    // how often the store was restored from a backup; revisions from before and after a restore can't be compared
	watchStarted           chan struct{}
	watchStartOnce         sync.Once
	takeoversByIncarnation map[string]record.TakeoverCounts
	takeoverSourceOrder    []string // the keys of takeoversByIncarnation, oldest first
}

// New makes a Recorder. Run starts it.
func New(cfg Config) (*Recorder, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	r := &Recorder{
		cfg: cfg, metrics: newMetrics(cfg.Registerer), leaseBuckets: &leaseBucketPool{cfg: &cfg},
		clientEntries: newEntryTable(), awaitingPacketSince: map[*clientEntry]time.Time{}, partialBatchLimiter: rate.NewLimiter(rate.Every(partialBatchInterval), partialBatchBurst),
		wakeWriter: make(chan struct{}, 1), batchWaitSemaphore: make(chan struct{}, 1), watchStarted: make(chan struct{}),
		lastHandledGapCount: cfg.GapCount(), storeRestoreCount: cfg.Store.DataLossCount(), takeoversByIncarnation: map[string]record.TakeoverCounts{},
	}
	return r, nil
}

// Run writes sessions until the context ends. Call Flush afterwards to write the remaining changes.
func (r *Recorder) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.watchSessions(ctx) })
	group.Go(func() error { return r.monitorStallsAndStore(ctx) })
	for range writerGoroutines {
		group.Go(func() error { return r.runWriter(ctx) })
	}
	return group.Wait()
}

// WatchStarted returns a channel that is closed when the watch has begun. Clients must not connect before that.
func (r *Recorder) WatchStarted() <-chan struct{} { return r.watchStarted }

// ConnectEvent describes a client that has connected or reconnected.
type ConnectEvent struct {
	Key record.SessionKey
	// ArrivalNumber increases each time a client connects, and so identifies one connection.
	ArrivalNumber uint64
	// Session is the record to write. The Recorder fills in Server and Incarnation.
	Session record.Session
	// ProvenRevision is the highest store revision that the server knew when it read the client's CONNECT. It
	// shows that the client was connected here after that revision. It is 0 if the packet may be stale.
	// GapCount is the value of Config.GapCount when the packet was read.
	ProvenRevision int64
	GapCount       uint32
	// LeaveReason is the client's reason for leaving its last server (a wire.LeaveReason… constant), if it
	// has sent one.
	LeaveReason string
	// IsAgent reports whether the client is a node agent. The record of an agent that went offline is written
	// before other records. The controller never treats an agent as offline only because the agent is silent.
	IsAgent bool
}

// RecordOnline records that a client has connected.
func (r *Recorder) RecordOnline(a ConnectEvent) {
	a.Session.Server, a.Session.Incarnation, a.Session.Offline = r.cfg.Server, r.cfg.Incarnation, false
	r.updateEntry(a.Key, func() *clientEntry {
		e := r.clientEntries.get(a.Key)
		if e == nil {
			e = r.clientEntries.add(a.Key)
		} else if e.connectSequence > a.ArrivalNumber {
			return e
		}
		if len(a.Session.Attributes) == 0 {
			a.Session.Attributes = r.desiredRecord(e).Attributes // a client that reconnects without attributes keeps those of its session
		}
		e.onConnect(r.provenRevisionUnlessStale(a.ProvenRevision, a.GapCount), !recordsEqual(r.desiredRecord(e), a.Session))
		e.connectSequence, e.isAgent = a.ArrivalNumber, a.IsAgent
		e.setRecord(a.Session)
		e.setTakeover(takeoverInfo{e.takeoverOrZero().previousIncarnation, a.LeaveReason})
		return e
	})
}

// RecordInterval records a client's new heartbeat interval.
func (r *Recorder) RecordInterval(key record.SessionKey, arrival uint64, interval time.Duration) {
	r.updateOnlineRecord(key, func(e *clientEntry, s *record.Session) bool {
		s.HeartbeatIntervalMillis = interval.Milliseconds()
		return e.connectSequence == arrival
	})
}

// RecordAttributes records new attributes of a client.
func (r *Recorder) RecordAttributes(key record.SessionKey, principal string, attributes map[string]string) {
	r.updateOnlineRecord(key, func(e *clientEntry, s *record.Session) bool {
		s.Attributes = attributes
		return e.principal == principal
	})
}

// DiscardWill removes the will of a client that stays online.
func (r *Recorder) DiscardWill(key record.SessionKey, arrival uint64) {
	r.updateOnlineRecord(key, func(e *clientEntry, s *record.Session) bool {
		s.Will, s.WillDelaySeconds = nil, 0
		return e.connectSequence == arrival
	})
}

// updateOnlineRecord calls f to modify the desired record of an online client. The modification is discarded
// if f returns false.
func (r *Recorder) updateOnlineRecord(key record.SessionKey, f func(*clientEntry, *record.Session) bool) {
	r.updateEntry(key, func() *clientEntry {
		e := r.clientEntries.get(key)
		if e == nil || !e.isOnline {
			return nil
		}
		if s := r.desiredRecord(e); f(e, &s) && !recordsEqual(s, r.desiredRecord(e)) {
			e.setRecord(s)
			e.clientStateMachine.markRecordOutdated()
		}
		return e
	})
}

// ObservePacket takes a packet as proof that its client is online. proof is the highest store revision that
// was known before the packet was read, and gaps is the value of Config.GapCount at that time.
func (r *Recorder) ObservePacket(key record.SessionKey, proof int64, gaps uint32) {
	r.updateEntry(key, func() *clientEntry {
		e := r.clientEntries.get(key)
		if e != nil {
			e.onPacket(r.provenRevisionUnlessStale(proof, gaps))
		}
		return e
	})
}

// provenRevisionUnlessStale returns proof, the store revision that was known when a packet was read. It
// returns 0 if this process has stalled or has lost its lease since then, because the packet no longer
// shows that its client is connected. The caller must hold r.mu.
func (r *Recorder) provenRevisionUnlessStale(proof int64, gaps uint32) int64 {
	if gaps != r.lastHandledGapCount {
		return 0
	}
	return proof
}

// EndEvent describes a session that has ended.
type EndEvent struct {
	Key record.SessionKey
	// ArrivalNumber is that of the client's last ConnectEvent.
	ArrivalNumber uint64
	Reason        wire.OfflineReason
	// At is when the session ended, and LastSeen is the time of its last heartbeat.
	At, LastSeen time.Time
	// DiscardWill keeps the client's will from being published.
	DiscardWill bool
}

// RecordEnd records that a client is offline. It does nothing if the client has reconnected and so has a newer
// arrival number.
func (r *Recorder) RecordEnd(end EndEvent) {
	r.updateEntry(end.Key, func() *clientEntry {
		e := r.clientEntries.get(end.Key)
		if e == nil || e.connectSequence > end.ArrivalNumber {
			return e
		}
		e.onSessionEnd()
		e.stateSinceMillis, e.lastSeenMillis, e.hasSessionExpired = end.At.UnixMilli(), end.LastSeen.UnixMilli(), end.LastSeen.Before(end.At)
		e.offlineReason = uint8(max(0, slices.Index(offlineReasons, end.Reason)))
		if end.DiscardWill && e.attributesAndWill != nil {
			e.attributesAndWill, e.willDelaySeconds = &attributesAndWill{attributes: e.attributesAndWill.attributes}, 0
		}
		return e
	})
}

// RecordOffline is RecordEnd for a client with an expired lease.
func (r *Recorder) RecordOffline(key record.SessionKey, arrival uint64, now, lastSeen time.Time) {
	r.RecordEnd(EndEvent{Key: key, ArrivalNumber: arrival, Reason: wire.OfflineLeaseEnded, At: now, LastSeen: lastSeen})
}

// RecordLeave is RecordEnd for a client that has left on purpose. Its will isn't published.
func (r *Recorder) RecordLeave(key record.SessionKey, arrival uint64, now time.Time) {
	r.RecordEnd(EndEvent{Key: key, ArrivalNumber: arrival, Reason: wire.OfflineDisconnected, At: now, LastSeen: now, DiscardWill: true})
}

// updateEntry calls f with r.mu held, and reconciles the entry that f returns. If the session is lost, it
// calls Config.OnSessionLost.
func (r *Recorder) updateEntry(key record.SessionKey, f func() *clientEntry) {
	r.mu.Lock()
	r.holdWritesAfterGap()
	e := f()
	var reason LossReason
	var arrival uint64
	if e != nil {
		reason, arrival = r.reconcileEntry(e), e.connectSequence
	}
	r.mu.Unlock()
	if reason != NotLost {
		r.cfg.OnSessionLost(key, arrival, reason)
	}
}

// reconcileEntry carries out the next action of an entry's state machine. If the session is lost, it returns
// the reason, and the caller must call Config.OnSessionLost after releasing r.mu. Otherwise it returns
// NotLost. The caller must hold r.mu.
func (r *Recorder) reconcileEntry(e *clientEntry) LossReason {
	if !r.clientEntries.contains(e) {
		return NotLost // the entry was removed while r.mu wasn't held
	}
	if e.ownsRecord && e.takeoverOrZero().previousIncarnation != "" {
		r.countTakeover(e)
	}
	if !e.clientStateMachine.isAwaitingProofOfLife() {
		delete(r.awaitingPacketSince, e)
	} else if r.awaitingPacketSince[e].IsZero() {
		r.awaitingPacketSince[e] = time.Now()
	}
	switch a := e.nextAction(); a {
	case actionNone:
		if !e.isRequestInFlight {
			r.cfg.SetPacketForwarding(e.key(), false)
			r.clientEntries.compactEntry(e)
		}
	case actionAwaitClientPacket:
		r.cfg.SetPacketForwarding(e.key(), true)
	case actionWriteRecord, actionReadRecord:
		if e.isOnline {
			r.cfg.SetPacketForwarding(e.key(), true)
		}
		r.enqueue(e)
	case actionDropSession, actionRemoveEntry:
		r.clientEntries.remove(e)
		r.leaseBuckets.releaseSlot(e.leaseBucket)
		if a == actionDropSession {
			r.metrics.lostSessions.WithLabelValues(e.lossReason.String()).Inc()
			return e.lossReason
		}
	}
	return NotLost
}

func (r *Recorder) enqueue(e *clientEntry) {
	if e.isQueued {
		return
	}
	e.isQueued = true
	r.pushEntry(e)
	r.adjustQueuedCount(1)
	timing.Wake(r.wakeWriter)
}

func (r *Recorder) pushEntry(e *clientEntry) {
	if e.isAgent && !e.isOnline {
		r.offlineAgentQueue = append(r.offlineAgentQueue, e)
	} else {
		r.queue = append(r.queue, e)
	}
}

// popEntry removes and returns the next queued entry, or nil if both queues are empty.
func (r *Recorder) popEntry() (e *clientEntry) {
	switch {
	case len(r.offlineAgentQueue) > 0:
		e, r.offlineAgentQueue[0], r.offlineAgentQueue = r.offlineAgentQueue[0], nil, r.offlineAgentQueue[1:]
	case len(r.queue) > 0:
		e, r.queue[0], r.queue = r.queue[0], nil, r.queue[1:]
	}
	return e
}

func (r *Recorder) adjustQueuedCount(delta int) {
	r.queuedCount += delta
	r.metrics.queuedClients.Set(float64(r.queuedCount))
}

// IsQueueFull reports whether more than Config.MaxPendingWrites clients wait to be written.
func (r *Recorder) IsQueueFull() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.queuedCount > r.cfg.MaxPendingWrites
}

// TakeoverCounts returns how many clients have moved here from each other server process, keyed by the ID of
// that process (its incarnation). It covers the 64 most recent processes.
func (r *Recorder) TakeoverCounts() map[string]record.TakeoverCounts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.takeoversByIncarnation)
}

func (l LossReason) String() string {
	return [...]string{"kept", "taken", "foreign", "unproven"}[l]
}

// recordsEqual reports whether two records of one incarnation are equal. The start time doesn't count,
// because a client that reconnects continues its session.
func recordsEqual(a, b record.Session) bool {
	return a.Incarnation == b.Incarnation && a.Offline == b.Offline && a.Principal == b.Principal && a.WillDelaySeconds == b.WillDelaySeconds &&
		a.HeartbeatIntervalMillis == b.HeartbeatIntervalMillis && maps.Equal(a.Attributes, b.Attributes) && bytes.Equal(a.Will, b.Will) && (a.Will == nil) == (b.Will == nil)
}
