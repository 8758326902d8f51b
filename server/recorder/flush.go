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
	// writerCount is the number of writer goroutines, and so of batches in flight.
	writerCount = 2
	// storeTimeout limits the time for a batch. It is short, so that a paused process doesn't send an old
	// batch when it resumes.
	storeTimeout = 3 * time.Second
	// batchLinger is how long the first entry of a batch waits for more entries. On common disks etcd takes 1
	// to 10 ms to commit a batch of any size, so few large batches cost less than many small ones.
	batchLinger = 20 * time.Millisecond
	// If clients keep coming, as in a failover, only the first smallBatchBurst batches are sent after
	// batchLinger. Later batches are sent once per smallBatchInterval, unless they are urgent.
	smallBatchBurst    = 5
	smallBatchInterval = 100 * time.Millisecond
)

// runWriter sends batches until the context ends.
func (r *Recorder) runWriter(ctx context.Context) error {
	var b storeBatch
	backoff := 100 * time.Millisecond
	for {
		if err := r.awaitBatch(ctx); err != nil {
			return err
		}
		for hasFullBatch := true; hasFullBatch && ctx.Err() == nil; {
			sent, err := r.flushBatch(ctx, &b)
			if err != nil {
				r.noteBatchFailure(time.Now())
				r.cfg.Logger.Warn("Can't write sessions, trying again", "error", err, "waiting", r.PendingWrites())
				_ = timing.Sleep(ctx, timing.Jitter(backoff, 0.5))
				backoff = min(backoff*2, time.Second)
				r.wakeWriterIfQueued()
				break
			}
			backoff = 100 * time.Millisecond
			full := sent >= store.MaxBatchSize
			if hasFullBatch = full && r.PendingWrites() >= store.MaxBatchSize; full && !hasFullBatch {
				r.wakeWriterIfQueued() // the remaining entries wait for the next batch to fill
			}
		}
	}
}

// awaitBatch waits for an entry, and then for more entries to join its batch. Only one writer waits at a
// time, so the later entries wake no goroutine.
func (r *Recorder) awaitBatch(ctx context.Context) error {
	r.lingerSemaphore <- struct{}{}
	defer func() { <-r.lingerSemaphore }()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-r.wakeWriter:
	}
	err := timing.Sleep(ctx, batchLinger)
	for err == nil && !r.hasUrgentBatch() && !r.smallBatchLimiter.Allow() {
		err = timing.Sleep(ctx, batchLinger)
	}
	select {
	case <-r.wakeWriter: // this batch includes the entries that came meanwhile
	default:
	}
	return err
}

// hasUrgentBatch reports whether the next batch is full, or contains an agent that went offline.
func (r *Recorder) hasUrgentBatch() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.queuedCount >= store.MaxBatchSize || len(r.priorityQueue) > 0
}

// PendingWrites returns how many clients wait to be written.
func (r *Recorder) PendingWrites() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.queuedCount
}

// Flush writes all changes that can be written now. A server calls it when it shuts down.
func (r *Recorder) Flush(ctx context.Context) error {
	var b storeBatch
	for {
		if sent, err := r.flushBatch(ctx, &b); err != nil || sent == 0 {
			return err
		}
	}
}

// flushBatch sends one batch of writes and reads, and returns the number of entries in it. It reuses the
// memory of b.
func (r *Recorder) flushBatch(ctx context.Context, b *storeBatch) (int, error) {
	if r.PendingWrites() == 0 {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if err := r.buckets.ensureCapacity(ctx); err != nil {
		return 0, err
	}
	r.fillBatch(b, time.Now())
	if len(b.writes) > 0 {
		results, err := r.cfg.Store.WriteSessions(ctx, b.writes)
		r.handleWriteResults(b, results, err)
		if err != nil {
			r.requeueReads(b)
			return 0, err
		}
	}
	if len(b.readEntries) > 0 {
		results, err := r.cfg.Store.ReadSessions(ctx, b.readKeys())
		r.handleReadResults(b, results, err)
		if err != nil {
			return 0, err
		}
	}
	return len(b.writes) + len(b.readEntries), nil
}

// storeBatch holds the writes and reads that are sent together. writeEntries[i] and snapshots[i] belong to
// writes[i]. If the store is restored before the response comes, restoreCount differs from the Recorder's,
// and the response is ignored.
type storeBatch struct {
	restoreCount uint32
	writes       []store.SessionWrite
	writeEntries []*clientEntry
	snapshots    []writeSnapshot
	readEntries  []*clientEntry
}

// reset empties the batch and keeps its memory.
func (b *storeBatch) reset() {
	clear(b.writes)
	clear(b.writeEntries)
	clear(b.readEntries)
	b.writes, b.writeEntries, b.snapshots, b.readEntries = b.writes[:0], b.writeEntries[:0], b.snapshots[:0], b.readEntries[:0]
}

func (b *storeBatch) readKeys() []record.SessionKey {
	keys := make([]record.SessionKey, len(b.readEntries))
	for i, e := range b.readEntries {
		keys[i] = e.key()
	}
	return keys
}

// fillBatch moves entries from the queues into b. After a gap (such as a pause of this process), it leaves b
// empty until the watch has caught up.
func (r *Recorder) fillBatch(b *storeBatch, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b.reset()
	b.restoreCount = r.restoreCount
	r.updateStoreAvailability(now)
	r.handleGaps()
	if r.writesPaused {
		return
	}
	var postponed []*clientEntry
	defer func() {
		for _, e := range postponed {
			r.pushEntry(e)
		}
	}()
	for len(b.writes) < store.MaxBatchSize && len(b.readEntries) < store.MaxBatchSize {
		e := r.popEntry()
		if e == nil {
			break
		}
		a := e.nextAction()
		if a == actionWrite && !e.isOnline && r.mustDelayOffline(e, now) {
			postponed = append(postponed, e)
			continue
		}
		e.isQueued = false
		r.addQueuedCount(-1)
		switch a {
		case actionWrite:
			w, ok := r.buildWrite(e)
			if !ok {
				r.enqueue(e) // the other writer has taken the last free slot in the shared leases
				return
			}
			b.writes, b.writeEntries, b.snapshots = append(b.writes, w), append(b.writeEntries, e), append(b.snapshots, e.beginRequest())
		case actionRead:
			e.beginRequest()
			b.readEntries = append(b.readEntries, e)
		default: // the entry is in sync by now, or waits for a packet
		}
	}
}

func (r *Recorder) buildWrite(e *clientEntry) (store.SessionWrite, bool) {
	w := store.SessionWrite{Key: e.key(), Session: r.desiredRecord(e), Revision: e.baseRevision}
	if !e.isOnline {
		w.Session.Offline, w.Session.LastSeen = true, e.lastSeenMillis
		if r.cfg.Retention != nil {
			w.Retention = r.cfg.Retention(w.Key)
		}
		return w, true // the record of an offline client has a lease of its own
	}
	if e.bucket == 0 {
		e.bucket = r.buckets.acquireSlot()
	}
	w.Bucket = e.bucket
	return w, e.bucket != 0
}

// handleWriteResults passes the outcome of each write to its entry's state machine, and forgets expired
// buckets.
func (r *Recorder) handleWriteResults(b *storeBatch, results []store.SessionResult, err error) {
	var expired *store.BucketExpiredError
	errors.As(err, &expired)
	r.updateEntries(b.writeEntries, func(i int, e *clientEntry) {
		switch {
		case b.restoreCount != r.restoreCount: // the store was restored from a backup while the batch was in flight
			e.onRequestFailed()
		case expired != nil:
			if slices.Contains(expired.Buckets, e.bucket) {
				e.bucket = 0
			}
			e.onRequestFailed()
		case err != nil:
			r.metrics.writes.WithLabelValues("failed").Inc()
			e.onRequestFailed()
		case results[i].Written:
			r.metrics.writes.WithLabelValues("won").Inc()
			e.onWriteSucceeded(b.snapshots[i], results[i].Revision)
		default:
			r.metrics.writes.WithLabelValues("refused").Inc()
			r.applyStoredRecord(e, results[i])
		}
	})
	if expired != nil {
		r.forgetBuckets(expired.Buckets)
	}
}

func (r *Recorder) handleReadResults(b *storeBatch, results []store.SessionResult, err error) {
	r.updateEntries(b.readEntries, func(i int, e *clientEntry) {
		if err != nil || b.restoreCount != r.restoreCount {
			e.onRequestFailed()
			return
		}
		r.applyStoredRecord(e, results[i])
	})
}

// requeueReads queues the reads of a batch again, after its writes have failed.
func (r *Recorder) requeueReads(b *storeBatch) {
	r.updateEntries(b.readEntries, func(_ int, e *clientEntry) { e.onRequestFailed() })
}

// applyStoredRecord updates an entry with the stored record that a read or a conflicting write has returned.
func (r *Recorder) applyStoredRecord(e *clientEntry, result store.SessionResult) {
	e.stateMachine.onRecordRead(r.observeRecord(e, result.AsOfRevision, result.Revision, result.Current))
}

// updateEntries calls f for every entry and reconciles it. Then it reports the lost sessions to Config.OnSessionLost.
func (r *Recorder) updateEntries(entries []*clientEntry, f func(int, *clientEntry)) {
	type lostSession struct {
		key     record.SessionKey
		arrival uint64
		reason  LossReason
	}
	var lost []lostSession
	r.mu.Lock()
	for i, e := range entries {
		f(i, e)
		if reason := r.reconcileEntry(e); reason != NotLost {
			lost = append(lost, lostSession{e.key(), e.arrivalNumber, reason})
		}
	}
	r.mu.Unlock()
	for _, l := range lost {
		r.cfg.OnSessionLost(l.key, l.arrival, l.reason)
	}
}

// forgetBuckets handles buckets whose leases have expired. etcd has deleted the records in them, or soon
// will.
func (r *Recorder) forgetBuckets(expired []store.BucketID) {
	r.buckets.forget(expired)
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.entries.compacted.all() {
		if slices.Contains(expired, c.bucket) {
			c.bucket = 0
		}
	}
	for e := range r.entries.all() {
		if slices.Contains(expired, e.bucket) {
			e.bucket = 0
		}
	}
}

// bucketPool assigns this server's records to buckets. A bucket is an etcd lease that many records share.
type bucketPool struct {
	cfg          *Config
	createMu     sync.Mutex // held while a lease is created
	mu           sync.Mutex
	recordCounts map[store.BucketID]int
}

// ensureCapacity creates a bucket unless the existing buckets have room for all batches in flight.
func (b *bucketPool) ensureCapacity(ctx context.Context) error {
	b.createMu.Lock()
	defer b.createMu.Unlock()
	if b.freeSlots() >= writerCount*store.MaxBatchSize {
		return nil
	}
	created, err := b.cfg.Store.NewBucket(ctx, b.cfg.Server, b.cfg.Incarnation)
	if err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.recordCounts == nil {
		b.recordCounts = map[store.BucketID]int{}
	}
	b.recordCounts[created.ID] = 0
	return nil
}

func (b *bucketPool) freeSlots() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := 0
	for _, members := range b.recordCounts {
		n += store.MaxSessionsPerBucket - members
	}
	return n
}

// acquireSlot reserves a slot in a bucket and returns the bucket, or 0 if all buckets are full.
func (b *bucketPool) acquireSlot() store.BucketID {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, members := range b.recordCounts {
		if members < store.MaxSessionsPerBucket {
			b.recordCounts[id]++
			return id
		}
	}
	return 0
}

func (b *bucketPool) releaseSlot(id store.BucketID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.recordCounts[id] > 0 {
		b.recordCounts[id]--
	}
}

func (b *bucketPool) forget(expired []store.BucketID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range expired {
		delete(b.recordCounts, id)
	}
}
