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
// A gap is a pause of this process of more than 1 s, or the loss of its lease. After a gap, the process may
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
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Store is the subset of store.Store that the Recorder uses.
type Store interface {
	Revision() int64
	DataLossCount() uint32
	FetchRevision(ctx context.Context) (int64, error)
	UnavailableFor(now time.Time) time.Duration
	RequestProgress(ctx context.Context) error
	NewBucket(ctx context.Context, server, incarnation string) (store.Bucket, error)
	WriteSessions(ctx context.Context, writes []store.SessionWrite) ([]store.SessionResult, error)
	ReadSessions(ctx context.Context, keys []record.SessionKey) ([]store.SessionResult, error)
	WatchSessions(ctx context.Context, from int64) (<-chan store.SessionEvents, error)
	ListServerSessions(ctx context.Context, server, incarnation string) iter.Seq2[store.KeyedSession, error]
}

// Config configures a Recorder. Retention, MaxPendingWrites and Registerer are optional.
type Config struct {
	// Server is "namespace/name". Incarnation identifies this process.
	Server, Incarnation string
	Store               Store
	// GapCount returns the number of gaps so far. A gap is an event after which earlier packets no longer
	// prove that their clients are connected: this process was paused, it lost its lease, or the store was
	// restored from a backup.
	GapCount func() uint32
	// SetPacketForwarding asks the server to start or stop calling ObservePacket for a client's packets. It
	// must not call the Recorder.
	SetPacketForwarding func(key record.SessionKey, on bool)
	// OnSessionLost must end the client's session, unless the client has reconnected and so has a newer
	// arrival number. It may call the Recorder.
	OnSessionLost func(key record.SessionKey, arrival uint64, reason LossReason)
	// Retention returns how long the record of an offline client is kept. If it is nil or
	// returns 0, that is store.DefaultTombstoneRetention. It must not call the Recorder.
	Retention func(key record.SessionKey) time.Duration
	// MaxPendingWrites is how many clients may wait to be written before IsQueueFull returns true; 0: 65536.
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
	cfg               Config
	metrics           *metrics
	buckets           *bucketPool
	smallBatchLimiter *rate.Limiter // for batches that aren't urgent

	mu      sync.Mutex
	entries *entryTable
	// queue contains the entries that may need a write or a read. Agents that went offline are in
	// priorityQueue, and are written first: the controller needs their records to detect that a node has
	// failed.
	priorityQueue, queue []*clientEntry

	queuedCount int // entries in priorityQueue and queue
	wakeWriter  chan struct{}
	// unprovenSince has the clients that must send a packet before they can be recorded, with the time since
	// which they have waited.
	unprovenSince map[*clientEntry]time.Time
	// lingerSemaphore is a semaphore that a writer holds while it waits for a batch to fill.
	lingerSemaphore chan struct{}
	// handledGaps is the last value of Config.GapCount that was handled. writesPaused is true from a gap
	// (such as a pause of this process) until the watch has caught up.
	handledGaps  uint32
	writesPaused bool
	// isStoreUnavailable is true while the store doesn't respond.
	isStoreUnavailable bool
	storeRecoveredAt   time.Time
	lastBatchFailedAt  time.Time
	watchRevision      int64  // the revision that the watch has reached
	restoreCount       uint32 // how often the store was restored; revisions are comparable only while this count is unchanged
	watchStarted       chan struct{}
	watchStartOnce     sync.Once
	takeovers          map[string]record.TakeoverCounts
	takeoverOrigins    []string // the keys of takeovers, the oldest first
}

// New makes a Recorder. Run starts it.
func New(cfg Config) (*Recorder, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	r := &Recorder{
		cfg: cfg, metrics: newMetrics(cfg.Registerer), buckets: &bucketPool{cfg: &cfg},
		entries: newEntryTable(), unprovenSince: map[*clientEntry]time.Time{}, smallBatchLimiter: rate.NewLimiter(rate.Every(smallBatchInterval), smallBatchBurst),
		wakeWriter: make(chan struct{}, 1), lingerSemaphore: make(chan struct{}, 1), watchStarted: make(chan struct{}),
		handledGaps: cfg.GapCount(), restoreCount: cfg.Store.DataLossCount(), takeovers: map[string]record.TakeoverCounts{},
	}
	return r, nil
}

// Run writes sessions until the context ends. Call Flush afterwards to write the remaining changes.
func (r *Recorder) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.watchSessions(ctx) })
	group.Go(func() error { return r.runMonitor(ctx) })
	for range writerCount {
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
	// ProvenRevision is the highest revision of the store that was known before the client's packet was read,
	// or 0 if the packet may be stale. GapCount is the value of Config.GapCount at that time.
	ProvenRevision int64
	GapCount       uint32
	// LeaveReason is the client's reason for leaving its last server (a wire.LeaveReason… constant), if it
	// has sent one.
	LeaveReason string
	// IsAgent reports whether the client is an agent. The controller never treats an agent as offline only
	// because it is silent.
	IsAgent bool
}

// RecordOnline records that a client has connected.
func (r *Recorder) RecordOnline(a ConnectEvent) {
	a.Session.Server, a.Session.Incarnation, a.Session.Offline = r.cfg.Server, r.cfg.Incarnation, false
	r.updateEntry(a.Key, func() *clientEntry {
		e := r.entries.get(a.Key)
		if e == nil {
			e = r.entries.add(a.Key)
		} else if e.arrivalNumber > a.ArrivalNumber {
			return e
		}
		if len(a.Session.Attributes) == 0 {
			a.Session.Attributes = r.desiredRecord(e).Attributes // attributes are kept until the session ends
		}
		e.onConnect(r.validProof(a.ProvenRevision, a.GapCount), !recordsEqual(r.desiredRecord(e), a.Session))
		e.arrivalNumber, e.isAgent = a.ArrivalNumber, a.IsAgent
		e.setRecord(a.Session)
		e.setTakeover(takeoverInfo{e.takeoverOrZero().fromIncarnation, a.LeaveReason})
		return e
	})
}

// RecordInterval records a client's new heartbeat interval.
func (r *Recorder) RecordInterval(key record.SessionKey, arrival uint64, interval time.Duration) {
	r.updateOnlineRecord(key, func(e *clientEntry, s *record.Session) bool {
		s.Interval = interval.Milliseconds()
		return e.arrivalNumber == arrival
	})
}

// RecordAttributes records new attributes of a client.
func (r *Recorder) RecordAttributes(key record.SessionKey, principal string, attributes map[string]string) {
	r.updateOnlineRecord(key, func(e *clientEntry, s *record.Session) bool {
		s.Attributes = attributes
		return e.principal == principal
	})
}

// updateOnlineRecord changes the desired record of an online client. f returns false to discard its change.
func (r *Recorder) updateOnlineRecord(key record.SessionKey, f func(*clientEntry, *record.Session) bool) {
	r.updateEntry(key, func() *clientEntry {
		e := r.entries.get(key)
		if e == nil || !e.isOnline {
			return nil
		}
		if s := r.desiredRecord(e); f(e, &s) && !recordsEqual(s, r.desiredRecord(e)) {
			e.setRecord(s)
			e.stateMachine.markChanged()
		}
		return e
	})
}

// ObservePacket takes a packet as proof that its client is online. proof is the highest store revision that
// was known before the packet was read, and gaps is the value of Config.GapCount at that time.
func (r *Recorder) ObservePacket(key record.SessionKey, proof int64, gaps uint32) {
	r.updateEntry(key, func() *clientEntry {
		e := r.entries.get(key)
		if e != nil {
			e.onPacket(r.validProof(proof, gaps))
		}
		return e
	})
}

// validProof returns the proven revision of a packet, or 0 if a gap (such as a pause of this process) has
// made the packet stale since it was read. The caller holds r.mu.
func (r *Recorder) validProof(proof int64, gaps uint32) int64 {
	if gaps != r.handledGaps {
		return 0
	}
	return proof
}

// RecordOffline records that a client's session has ended, and when the client was last seen. It does nothing
// if the client has reconnected and so has a newer arrival number.
func (r *Recorder) RecordOffline(key record.SessionKey, arrival uint64, now, lastSeen time.Time) {
	r.markOffline(key, arrival, now, lastSeen, false)
}

// RecordLeave records that a client has left on purpose. Its will isn't published.
func (r *Recorder) RecordLeave(key record.SessionKey, arrival uint64, now time.Time) {
	r.markOffline(key, arrival, now, now, true)
}

func (r *Recorder) markOffline(key record.SessionKey, arrival uint64, now, lastSeen time.Time, discardWill bool) {
	r.updateEntry(key, func() *clientEntry {
		e := r.entries.get(key)
		if e == nil || e.arrivalNumber > arrival {
			return e
		}
		e.onSessionEnd()
		e.sinceMillis, e.lastSeenMillis, e.hasExpired = now.UnixMilli(), lastSeen.UnixMilli(), lastSeen.Before(now)
		if discardWill && e.extras != nil {
			e.extras = &recordExtras{attributes: e.extras.attributes}
		}
		return e
	})
}

// updateEntry calls f with r.mu held, and reconciles the entry that f returns. If the session is lost, it
// calls Config.OnSessionLost.
func (r *Recorder) updateEntry(key record.SessionKey, f func() *clientEntry) {
	r.mu.Lock()
	r.handleGaps()
	e := f()
	var reason LossReason
	var arrival uint64
	if e != nil {
		reason, arrival = r.reconcileEntry(e), e.arrivalNumber
	}
	r.mu.Unlock()
	if reason != NotLost {
		r.cfg.OnSessionLost(key, arrival, reason)
	}
}

// reconcileEntry carries out the next action of an entry's state machine. Unless it returns NotLost, the
// caller must call Config.OnSessionLost after it has released r.mu. The caller holds r.mu.
func (r *Recorder) reconcileEntry(e *clientEntry) LossReason {
	if !r.entries.contains(e) {
		return NotLost // the entry was removed while r.mu wasn't held
	}
	if e.ownsRecord && e.takeoverOrZero().fromIncarnation != "" {
		r.countTakeover(e)
	}
	if !e.stateMachine.isUnproven() {
		delete(r.unprovenSince, e)
	} else if r.unprovenSince[e].IsZero() {
		r.unprovenSince[e] = time.Now()
	}
	switch a := e.nextAction(); a {
	case actionNone:
		if !e.inFlight {
			r.cfg.SetPacketForwarding(e.key(), false)
			r.entries.compact(e)
		}
	case actionAwaitPacket:
		r.cfg.SetPacketForwarding(e.key(), true)
	case actionWrite, actionRead:
		if e.isOnline {
			r.cfg.SetPacketForwarding(e.key(), true)
		}
		r.enqueue(e)
	case actionDropSession, actionForget:
		r.entries.remove(e)
		r.buckets.releaseSlot(e.bucket)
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
	r.addQueuedCount(1)
	timing.Wake(r.wakeWriter)
}

func (r *Recorder) pushEntry(e *clientEntry) {
	if e.isAgent && !e.isOnline {
		r.priorityQueue = append(r.priorityQueue, e)
	} else {
		r.queue = append(r.queue, e)
	}
}

// popEntry removes and returns the next queued entry, or nil if both queues are empty.
func (r *Recorder) popEntry() (e *clientEntry) {
	switch {
	case len(r.priorityQueue) > 0:
		e, r.priorityQueue[0], r.priorityQueue = r.priorityQueue[0], nil, r.priorityQueue[1:]
	case len(r.queue) > 0:
		e, r.queue[0], r.queue = r.queue[0], nil, r.queue[1:]
	}
	return e
}

func (r *Recorder) addQueuedCount(delta int) {
	r.queuedCount += delta
	r.metrics.queuedClients.Set(float64(r.queuedCount))
}

// IsQueueFull reports whether more than Config.MaxPendingWrites clients wait to be written.
func (r *Recorder) IsQueueFull() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.queuedCount > r.cfg.MaxPendingWrites
}

// TakeoverCounts returns how many clients came from each other server process, for the newest 64 processes.
func (r *Recorder) TakeoverCounts() map[string]record.TakeoverCounts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.takeovers)
}

func (l LossReason) String() string {
	return [...]string{"kept", "taken", "foreign", "unproven"}[l]
}

// recordsEqual reports whether two records of one incarnation are equal. The start time doesn't count,
// because a client that reconnects continues its session.
func recordsEqual(a, b record.Session) bool {
	return a.Incarnation == b.Incarnation && a.Offline == b.Offline && a.Principal == b.Principal &&
		a.Interval == b.Interval && maps.Equal(a.Attributes, b.Attributes) && bytes.Equal(a.Will, b.Will) && (a.Will == nil) == (b.Will == nil)
}
