// Package recorder writes what a heartbeat server knows of its sessions to etcd, in batches:
// who is online here, and who has gone. While etcd is down, it keeps one change per client.
// A pure state machine for each client decides what to write. The Recorder does the I/O.
//
// # Who owns a session
//
// etcd has one record for each session. A server may overwrite another server's record
// only if the client is really connected to it now. So every write compares the record's
// revision, and needs proof: a packet that the client sent after the record was written.
// Reading the record for each packet would be slow, so revisions are compared instead:
// when a server reads a packet, it stamps it with the highest etcd revision that it has
// seen. The packet proves ownership over every record whose revision isn't higher.
//
// Every answer of etcd raises that revision, at least every 1.7 s. So CONNECT alone takes
// over a record that is a few seconds old. A newer one needs one more packet, and this is why
// the SDK pings right after CONNACK.
//
// # After a suspension
//
// A process that was suspended for more than 1 s, or that lost its lease, may read packets
// that arrived long ago. Then:
//
//   - A packet proves nothing until everything that had arrived on its connection was read.
//   - Nothing is written until the watch has caught up with a read made after the gap.
//   - Sessions that another server has taken over are dropped without a write.
//   - No client expires for a silence that may have been the server's own.
//   - Clients that came before the gap, aren't recorded yet and rarely send heartbeats must
//     reconnect, which proves that they are there.
//
// A client whose connection breaks stays Online until its lease ends, because it may reach
// another server. After a server was lost, its clients get one more interval for that.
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

// Store is what the Recorder needs of store.Store.
type Store interface {
	Revision() int64
	Rewinds() uint32
	Sync(ctx context.Context) (int64, error)
	Away(now time.Time) time.Duration
	RequestProgress(ctx context.Context) error
	NewBucket(ctx context.Context, server, incarnation string) (store.Bucket, error)
	WriteSessions(ctx context.Context, writes []store.SessionWrite) ([]store.SessionResult, error)
	ReadSessions(ctx context.Context, keys []record.SessionKey) ([]store.SessionResult, error)
	WatchSessions(ctx context.Context, from int64) (<-chan store.SessionEvents, error)
	SessionsOf(ctx context.Context, server, incarnation string) iter.Seq2[store.KeyedSession, error]
}

// Config is what a Recorder needs. Retention, Limit and Registerer are optional.
type Config struct {
	// Server is "namespace/name". Incarnation identifies this process.
	Server, Incarnation string
	Store               Store
	// Gaps counts the moments after which nothing is proven any more: this process was
	// suspended, it lost its lease, or the store was restored from a backup.
	Gaps func() uint32
	// Attend starts or stops calls of Packet for a client's next packets. It must not call the
	// Recorder.
	Attend func(key record.SessionKey, on bool)
	// Lost ends a session, unless the client has connected again since that arrival. It may
	// call the Recorder.
	Lost func(key record.SessionKey, arrival uint64, why Loss)
	// Retention returns how long the record of an offline client is kept. If it is nil or
	// returns 0, that is store.DefaultRetention. It must not call the Recorder.
	Retention func(key record.SessionKey) time.Duration
	// Limit is how many clients may wait to be written before Full returns true; 0: 65536.
	Limit      int
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

func (c *Config) validate() error {
	switch {
	case c.Server == "", c.Incarnation == "":
		return errors.New("record: Server and Incarnation are needed")
	case c.Store == nil, c.Gaps == nil, c.Attend == nil, c.Lost == nil, c.Logger == nil:
		return errors.New("record: Store, Gaps, Attend, Lost and Logger are needed")
	case c.Limit < 0:
		return errors.New("record: Limit is negative")
	}
	c.Limit = cmp.Or(c.Limit, 65536)
	return nil
}

// Recorder writes sessions to the store. Its methods are safe for concurrent use and don't wait
// for the store. Only Run and Flush do.
type Recorder struct {
	cfg     Config
	metrics *metrics
	buckets *buckets
	small   *rate.Limiter // for batches that aren't urgent

	mu      sync.Mutex
	entries *entries
	// queue contains entries that may have something to write. Agents that went offline are in
	// first, and are written before the others: the controller needs these records to find out
	// that a node has failed.
	first, queue []*entry

	waiting int // entries in first and queue
	wake    chan struct{}
	// doubtful are clients that must send a packet before they can be recorded, and since when.
	doubtful map[*entry]time.Time
	// gathering holds a value while a writer waits for a batch to fill.
	gathering chan struct{}
	// gaps is the number of gaps that was handled. held: the watch hasn't caught up since the
	// last one, and nothing is written until it has.
	gaps uint32
	held bool
	// away: the store doesn't answer. back is when it last answered again, failed when it last
	// refused a batch.
	away      bool
	back      time.Time
	failed    time.Time
	watched   int64  // the revision that the watch has reached
	history   uint32 // counts restores of the store; watched and all revisions in entries belong to it
	started   chan struct{}
	start     sync.Once
	takeovers map[string]record.TakeoverCounts
	origins   []string // of takeovers, the oldest first
}

// New makes a Recorder. Run starts it.
func New(cfg Config) (*Recorder, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	r := &Recorder{
		cfg: cfg, metrics: newMetrics(cfg.Registerer), buckets: &buckets{cfg: &cfg},
		entries: newEntries(), doubtful: map[*entry]time.Time{}, small: rate.NewLimiter(rate.Every(smallEvery), smallBurst),
		wake: make(chan struct{}, 1), gathering: make(chan struct{}, 1), started: make(chan struct{}),
		gaps: cfg.Gaps(), history: cfg.Store.Rewinds(), takeovers: map[string]record.TakeoverCounts{},
	}
	return r, nil
}

// Run writes until the context ends. Flush writes what is left then.
func (r *Recorder) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.watch(ctx) })
	group.Go(func() error { return r.observe(ctx) })
	for range writers {
		group.Go(func() error { return r.write(ctx) })
	}
	return group.Wait()
}

// Started is closed when the watch has begun. Clients must not connect before that.
func (r *Recorder) Started() <-chan struct{} { return r.started }

// Arrival is a client that has connected, or reconnected.
type Arrival struct {
	Key record.SessionKey
	// Number grows with every arrival of a client.
	Number uint64
	// Session is what to record. Server and Incarnation are filled in.
	Session record.Session
	// Proof is the highest revision of the store that was known before the client's packet was
	// read, and Gaps the number of gaps at that time. Proof is 0 if the packet proves nothing.
	Proof int64
	Gaps  uint32
	// Left is why the client left its last server, if it says so (wire.Left…).
	Left string
	// Witness: the client is an agent. Its silence alone never makes it offline for the
	// controller.
	Witness bool
}

// Online records that a client has connected.
func (r *Recorder) Online(a Arrival) {
	a.Session.Server, a.Session.Incarnation, a.Session.Offline = r.cfg.Server, r.cfg.Incarnation, false
	r.change(a.Key, func() *entry {
		e := r.entries.get(a.Key)
		if e == nil {
			e = r.entries.add(a.Key)
		} else if e.arrival > a.Number {
			return e
		}
		if len(a.Session.Attributes) == 0 {
			a.Session.Attributes = r.session(e).Attributes // they are kept until the session ends
		}
		e.connect(r.still(a.Proof, a.Gaps), !same(r.session(e), a.Session))
		e.arrival, e.witness = a.Number, a.Witness
		e.set(a.Session)
		e.comes(transit{e.from().origin, a.Left})
		return e
	})
}

// Renew records a client's new interval.
func (r *Recorder) Renew(key record.SessionKey, arrival uint64, interval time.Duration) {
	r.update(key, func(e *entry, s *record.Session) bool {
		s.Interval = interval.Milliseconds()
		return e.arrival == arrival
	})
}

// Describe records new attributes of a client.
func (r *Recorder) Describe(key record.SessionKey, principal string, attributes map[string]string) {
	r.update(key, func(e *entry, s *record.Session) bool {
		s.Attributes = attributes
		return e.principal == principal
	})
}

// update changes the record of a client that is online. f returns false if it doesn't apply.
func (r *Recorder) update(key record.SessionKey, f func(*entry, *record.Session) bool) {
	r.change(key, func() *entry {
		e := r.entries.get(key)
		if e == nil || !e.online {
			return nil
		}
		if s := r.session(e); f(e, &s) && !same(s, r.session(e)) {
			e.set(s)
			e.machine.change()
		}
		return e
	})
}

// Packet takes a packet as proof that its client is online. proof is the highest revision that
// was known before the packet was read, gaps the number of gaps at that time.
func (r *Recorder) Packet(key record.SessionKey, proof int64, gaps uint32) {
	r.change(key, func() *entry {
		e := r.entries.get(key)
		if e != nil {
			e.packet(r.still(proof, gaps))
		}
		return e
	})
}

// still returns what a packet proves now. It proves nothing if there was a gap since it was
// read. The caller holds r.mu.
func (r *Recorder) still(proof int64, gaps uint32) int64 {
	if gaps != r.gaps {
		return 0
	}
	return proof
}

// Offline records that the session of an arrival has ended. lastSeen is when the client sent
// its last heartbeat.
func (r *Recorder) Offline(key record.SessionKey, arrival uint64, now, lastSeen time.Time) {
	r.offline(key, arrival, now, lastSeen, false)
}

// Left records that a client has left on purpose. Its will isn't published.
func (r *Recorder) Left(key record.SessionKey, arrival uint64, now time.Time) {
	r.offline(key, arrival, now, now, true)
}

func (r *Recorder) offline(key record.SessionKey, arrival uint64, now, lastSeen time.Time, unwilling bool) {
	r.change(key, func() *entry {
		e := r.entries.get(key)
		if e == nil || e.arrival > arrival {
			return e
		}
		e.leave()
		e.since, e.lastSeen, e.silent = now.UnixMilli(), lastSeen.UnixMilli(), lastSeen.Before(now)
		if unwilling && e.says != nil {
			e.says = &says{attributes: e.says.attributes}
		}
		return e
	})
}

// change applies f to an entry, and does what follows from it.
func (r *Recorder) change(key record.SessionKey, f func() *entry) {
	r.mu.Lock()
	r.noteGaps()
	e := f()
	var why Loss
	var arrival uint64
	if e != nil {
		why, arrival = r.settle(e), e.arrival
	}
	r.mu.Unlock()
	if why != Kept {
		r.cfg.Lost(key, arrival, why)
	}
}

// settle does what an entry's machine wants next. If it returns another value than Kept, the
// caller must call Config.Lost after it has released r.mu. The caller holds r.mu.
func (r *Recorder) settle(e *entry) Loss {
	if !r.entries.has(e) {
		return Kept // it was removed while r.mu wasn't held
	}
	if e.own && e.from().origin != "" {
		r.tookOver(e)
	}
	if !e.machine.doubtful() {
		delete(r.doubtful, e)
	} else if r.doubtful[e].IsZero() {
		r.doubtful[e] = time.Now()
	}
	switch a := e.next(); a {
	case idle:
		if !e.inFlight {
			r.cfg.Attend(e.key(), false)
			r.entries.settle(e)
		}
	case wait:
		r.cfg.Attend(e.key(), true)
	case write, read:
		if e.online {
			r.cfg.Attend(e.key(), true)
		}
		r.enqueue(e)
	case give, forget:
		r.entries.remove(e)
		r.buckets.leave(e.bucket)
		if a == give {
			r.metrics.lost.WithLabelValues(e.lost.String()).Inc()
			return e.lost
		}
	}
	return Kept
}

func (r *Recorder) enqueue(e *entry) {
	if e.queued {
		return
	}
	e.queued = true
	r.push(e)
	r.count(1)
	timing.Wake(r.wake)
}

func (r *Recorder) push(e *entry) {
	if e.witness && !e.online {
		r.first = append(r.first, e)
	} else {
		r.queue = append(r.queue, e)
	}
}

// pop removes the next entry, or returns nil.
func (r *Recorder) pop() (e *entry) {
	switch {
	case len(r.first) > 0:
		e, r.first[0], r.first = r.first[0], nil, r.first[1:]
	case len(r.queue) > 0:
		e, r.queue[0], r.queue = r.queue[0], nil, r.queue[1:]
	}
	return e
}

func (r *Recorder) count(d int) {
	r.waiting += d
	r.metrics.waiting.Set(float64(r.waiting))
}

// Full reports whether more clients than Config.Limit wait to be written.
func (r *Recorder) Full() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.waiting > r.cfg.Limit
}

// Takeovers returns how many clients came from other server processes, for the newest 64 of
// these.
func (r *Recorder) Takeovers() map[string]record.TakeoverCounts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.takeovers)
}

func (l Loss) String() string {
	return [...]string{"kept", "taken", "foreign", "unproven"}[l]
}

// same reports whether two records of one incarnation are equal. The start time doesn't count,
// because a client that reconnects continues its session.
func same(a, b record.Session) bool {
	return a.Incarnation == b.Incarnation && a.Offline == b.Offline && a.Principal == b.Principal &&
		a.Interval == b.Interval && maps.Equal(a.Attributes, b.Attributes) && bytes.Equal(a.Will, b.Will) && (a.Will == nil) == (b.Will == nil)
}
