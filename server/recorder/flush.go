package recorder

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// writers is how many batches may be in flight.
	writers = 2
	// answerWithin limits the time for a batch. It is short, so that a process that was
	// suspended doesn't send an old batch when it resumes.
	answerWithin = 3 * time.Second
	// linger is how long the first entry of a batch waits for others. On common disks etcd
	// takes 1 to 10 ms to commit a batch of any size, so few large batches cost less than many
	// small ones.
	linger = 20 * time.Millisecond
	// If clients keep coming, as in a failover, only the first smallBurst batches go that soon. Then
	// one batch goes in smallEvery, unless it is urgent.
	smallBurst = 5
	smallEvery = 100 * time.Millisecond
)

// write sends batches until the context ends.
func (r *Recorder) write(ctx context.Context) error {
	var b batch
	backoff := 100 * time.Millisecond
	for {
		if err := r.gather(ctx); err != nil {
			return err
		}
		for more := true; more && ctx.Err() == nil; {
			sent, err := r.flush(ctx, &b)
			if err != nil {
				r.troubled(time.Now())
				r.cfg.Logger.Warn("Can't write sessions, trying again", "error", err, "waiting", r.Waiting())
				_ = timing.Sleep(ctx, timing.Jitter(backoff, 0.5))
				backoff = min(backoff*2, time.Second)
				r.rouse()
				break
			}
			backoff = 100 * time.Millisecond
			full := sent >= store.MaxBatch
			if more = full && r.Waiting() >= store.MaxBatch; full && !more {
				r.rouse() // the rest waits for others again
			}
		}
	}
}

// gather waits for an entry, and then for others to join its batch. One writer gathers at a time, so
// the entries that follow wake no goroutine.
func (r *Recorder) gather(ctx context.Context) error {
	r.gathering <- struct{}{}
	defer func() { <-r.gathering }()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-r.wake:
	}
	err := timing.Sleep(ctx, linger)
	for err == nil && !r.urgent() && !r.small.Allow() {
		err = timing.Sleep(ctx, linger)
	}
	select {
	case <-r.wake: // this writer takes those entries, too
	default:
	}
	return err
}

// urgent reports whether the next batch is full, or says that an agent is offline.
func (r *Recorder) urgent() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.waiting >= store.MaxBatch || len(r.first) > 0
}

// Waiting returns how many clients wait to be written.
func (r *Recorder) Waiting() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.waiting
}

// Flush writes everything that can be written at once, for a server that ends.
func (r *Recorder) Flush(ctx context.Context) error {
	var b batch
	for {
		if sent, err := r.flush(ctx, &b); err != nil || sent == 0 {
			return err
		}
	}
}

// flush writes one batch and reads another one, and returns how many entries these had. It reuses
// the memory of b.
func (r *Recorder) flush(ctx context.Context, b *batch) (int, error) {
	if r.Waiting() == 0 {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	if err := r.buckets.prepare(ctx); err != nil {
		return 0, err
	}
	r.take(b, time.Now())
	if len(b.writes) > 0 {
		results, err := r.cfg.Store.WriteSessions(ctx, b.writes)
		r.wrote(b, results, err)
		if err != nil {
			r.unread(b)
			return 0, err
		}
	}
	if len(b.reads) > 0 {
		results, err := r.cfg.Store.ReadSessions(ctx, b.keys())
		r.read(b, results, err)
		if err != nil {
			return 0, err
		}
	}
	return len(b.writes) + len(b.reads), nil
}

// batch is what is written and read at once. written[i] and tickets[i] belong to writes[i]. If
// history has changed when the answer comes, the answer is meaningless.
type batch struct {
	history uint32
	writes  []store.SessionWrite
	written []*entry
	tickets []ticket
	reads   []*entry
}

// empty empties a batch, and keeps its memory.
func (b *batch) empty() {
	clear(b.writes)
	clear(b.written)
	clear(b.reads)
	b.writes, b.written, b.tickets, b.reads = b.writes[:0], b.written[:0], b.tickets[:0], b.reads[:0]
}

func (b *batch) keys() []record.SessionKey {
	keys := make([]record.SessionKey, len(b.reads))
	for i, e := range b.reads {
		keys[i] = e.key()
	}
	return keys
}

// take takes a batch from the queue. It takes nothing after a gap until the watch has caught
// up.
func (r *Recorder) take(b *batch, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b.empty()
	b.history = r.history
	r.noteAway(now)
	r.noteGaps()
	if r.held {
		return
	}
	var later []*entry
	defer func() {
		for _, e := range later {
			r.push(e)
		}
	}()
	for len(b.writes) < store.MaxBatch && len(b.reads) < store.MaxBatch {
		e := r.pop()
		if e == nil {
			break
		}
		a := e.next()
		if a == write && !e.online && r.tooSoon(e, now) {
			later = append(later, e)
			continue
		}
		e.queued = false
		r.count(-1)
		switch a {
		case write:
			w, ok := r.compose(e)
			if !ok {
				r.enqueue(e) // another batch has taken the last room in the buckets
				return
			}
			b.writes, b.written, b.tickets = append(b.writes, w), append(b.written, e), append(b.tickets, e.begin())
		case read:
			e.begin()
			b.reads = append(b.reads, e)
		default: // there is nothing to do any more, or a packet must come first
		}
	}
}

func (r *Recorder) compose(e *entry) (store.SessionWrite, bool) {
	w := store.SessionWrite{Key: e.key(), Session: r.session(e), Revision: e.base}
	if !e.online {
		w.Session.Offline, w.Session.LastSeen = true, e.lastSeen
		if r.cfg.Retention != nil {
			w.Retention = r.cfg.Retention(w.Key)
		}
		return w, true // the record of an offline client has a lease of its own
	}
	if e.bucket == 0 {
		e.bucket = r.buckets.join()
	}
	w.Bucket = e.bucket
	return w, e.bucket != 0
}

// wrote handles the results of a batch of writes.
func (r *Recorder) wrote(b *batch, results []store.SessionResult, err error) {
	var gone *store.BucketGoneError
	errors.As(err, &gone)
	r.each(b.written, func(i int, e *entry) {
		switch {
		case b.history != r.history: // the store was restored from a backup since
			e.failed()
		case gone != nil:
			if slices.Contains(gone.Buckets, e.bucket) {
				e.bucket = 0
			}
			e.failed()
		case err != nil:
			r.metrics.writes.WithLabelValues("failed").Inc()
			e.failed()
		case results[i].Won:
			r.metrics.writes.WithLabelValues("won").Inc()
			e.won(b.tickets[i], results[i].Revision)
		default:
			r.metrics.writes.WithLabelValues("refused").Inc()
			r.learned(e, results[i])
		}
	})
	if gone != nil {
		r.forgetBuckets(gone.Buckets)
	}
}

func (r *Recorder) read(b *batch, results []store.SessionResult, err error) {
	r.each(b.reads, func(i int, e *entry) {
		if err != nil || b.history != r.history {
			e.failed()
			return
		}
		r.learned(e, results[i])
	})
}

// unread puts entries back that were to be read after the writes, if these have failed.
func (r *Recorder) unread(b *batch) {
	r.each(b.reads, func(_ int, e *entry) { e.failed() })
}

// learned handles what a read or a failed compare has shown.
func (r *Recorder) learned(e *entry, got store.SessionResult) {
	e.machine.found(r.found(e, got.AsOf, got.Revision, got.Current))
}

// each calls f for every entry, and then does what follows from it.
func (r *Recorder) each(entries []*entry, f func(int, *entry)) {
	type loss struct {
		key     record.SessionKey
		arrival uint64
		why     Loss
	}
	var lost []loss
	r.mu.Lock()
	for i, e := range entries {
		f(i, e)
		if why := r.settle(e); why != Kept {
			lost = append(lost, loss{e.key(), e.arrival, why})
		}
	}
	r.mu.Unlock()
	for _, l := range lost {
		r.cfg.Lost(l.key, l.arrival, l.why)
	}
}

// forgetBuckets handles the end of leases. The records in these buckets are deleted, or will
// be.
func (r *Recorder) forgetBuckets(gone []store.BucketID) {
	r.buckets.forget(gone)
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.entries.settled.each() {
		if slices.Contains(gone, c.bucket) {
			c.bucket = 0
		}
	}
	for e := range r.entries.each() {
		if slices.Contains(gone, e.bucket) {
			e.bucket = 0
		}
	}
}

// buckets are the leases of this server's records. Many records share one.
type buckets struct {
	cfg     *Config
	making  sync.Mutex // held while a lease is made
	mu      sync.Mutex
	members map[store.BucketID]int
}

// prepare makes sure that there is room for all batches in flight.
func (b *buckets) prepare(ctx context.Context) error {
	b.making.Lock()
	defer b.making.Unlock()
	if b.room() >= writers*store.MaxBatch {
		return nil
	}
	made, err := b.cfg.Store.NewBucket(ctx, b.cfg.Server, b.cfg.Incarnation)
	if err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.members == nil {
		b.members = map[store.BucketID]int{}
	}
	b.members[made.ID] = 0
	return nil
}

func (b *buckets) room() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := 0
	for _, members := range b.members {
		n += store.BucketSize - members
	}
	return n
}

// join returns a bucket with room, or 0.
func (b *buckets) join() store.BucketID {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, members := range b.members {
		if members < store.BucketSize {
			b.members[id]++
			return id
		}
	}
	return 0
}

func (b *buckets) leave(id store.BucketID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.members[id] > 0 {
		b.members[id]--
	}
}

func (b *buckets) forget(gone []store.BucketID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range gone {
		delete(b.members, id)
	}
}
