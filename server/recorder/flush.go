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
	// writerGoroutines is the number of goroutines that write to the store. Each has at most one batch in
	// flight.
	writerGoroutines = 2
	// storeRequestTimeout limits how long a batch of store requests may take. It is short, so that a process
	// that stalled doesn't send an outdated batch when it resumes.
	storeRequestTimeout = 3 * time.Second
	// batchFillDelay is how long the first entry of a batch waits for more entries. On common disks etcd takes 1
	// to 10 ms to commit a batch of any size, so few large batches cost less than many small ones.
	batchFillDelay = 20 * time.Millisecond
	// When clients connect continuously, as in a failover, batches that aren't full are rate-limited to one
	// per partialBatchInterval, with a burst of partialBatchBurst. Urgent batches are exempt.
	partialBatchBurst    = 5
	partialBatchInterval = 100 * time.Millisecond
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
			hasFullBatch = full && r.PendingWrites() >= store.MaxBatchSize
			if full && !hasFullBatch {
				r.wakeWriterIfQueued() // too few entries remain for a full batch, so send them through awaitBatch
			}
		}
	}
}

// awaitBatch blocks until an entry is queued, and then waits briefly for more entries to fill the batch. Only
// one writer waits at a time, so the additional entries don't wake another goroutine.
func (r *Recorder) awaitBatch(ctx context.Context) error {
	r.batchWaitSemaphore <- struct{}{}
	defer func() { <-r.batchWaitSemaphore }()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-r.wakeWriter:
	}
	err := timing.Sleep(ctx, batchFillDelay)
	for err == nil && !r.isNextBatchUrgent() && !r.partialBatchLimiter.Allow() {
		err = timing.Sleep(ctx, batchFillDelay)
	}
	select {
	case <-r.wakeWriter: // discard the wake-up signal, because this batch includes the entries that were queued during the wait
	default:
	}
	return err
}

// isNextBatchUrgent reports whether the next batch is full, or contains an agent that went offline.
func (r *Recorder) isNextBatchUrgent() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.queuedCount >= store.MaxBatchSize || len(r.offlineAgentQueue) > 0
}

// PendingWrites returns the number of clients whose records are queued for writing.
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
	ctx, cancel := context.WithTimeout(ctx, storeRequestTimeout)
	defer cancel()
	if err := r.leaseBuckets.ensureCapacity(ctx); err != nil {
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

// storeBatch holds the writes and reads that are sent to the store together. The slices writes, writeEntries
// and writeSnapshots are parallel. storeRestoreCount lets the Recorder ignore the response if the store was
// restored from a backup while the batch was in flight.
type storeBatch struct {
	storeRestoreCount uint32
	writes            []store.SessionWrite
	writeEntries      []*clientEntry
	writeSnapshots    []writeSnapshot
	readEntries       []*clientEntry
}

// reset empties the batch and keeps its memory.
func (b *storeBatch) reset() {
	clear(b.writes)
	clear(b.writeEntries)
	clear(b.readEntries)
	b.writes, b.writeEntries, b.writeSnapshots, b.readEntries = b.writes[:0], b.writeEntries[:0], b.writeSnapshots[:0], b.readEntries[:0]
}

func (b *storeBatch) readKeys() []record.SessionKey {
	keys := make([]record.SessionKey, len(b.readEntries))
	for i, e := range b.readEntries {
		keys[i] = e.key()
	}
	return keys
}

// fillBatch moves queued entries into b. It leaves b empty while writes are held, for example after a
// stall of this process.
func (r *Recorder) fillBatch(b *storeBatch, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b.reset()
	b.storeRestoreCount = r.storeRestoreCount
	r.updateStoreAvailability(now)
	r.holdWritesAfterGap()
	if r.areWritesHeld {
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
		if a == actionWriteRecord && !e.isOnline && r.mustDelayOfflineWrite(e, now) {
			postponed = append(postponed, e)
			continue
		}
		e.isQueued = false
		r.adjustQueuedCount(-1)
		switch a {
		case actionWriteRecord:
			w, ok := r.buildWrite(e)
			if !ok {
				r.enqueue(e) // no etcd lease has room for the record, because another writer has taken the last slot
				return
			}
			b.writes, b.writeEntries, b.writeSnapshots = append(b.writes, w), append(b.writeEntries, e), append(b.writeSnapshots, e.beginRequest())
		case actionReadRecord:
			e.beginRequest()
			b.readEntries = append(b.readEntries, e)
		default: // the entry no longer needs a write or a read
		}
	}
}

func (r *Recorder) buildWrite(e *clientEntry) (store.SessionWrite, bool) {
	w := store.SessionWrite{Key: e.key(), Session: r.desiredRecord(e), Revision: e.expectedModRevision}
	if !e.isOnline {
		w.Session.Offline, w.Session.LastSeen, w.Session.OfflineReason = true, e.lastSeenMillis, offlineReasons[e.offlineReason]
		if r.cfg.Retention != nil {
			w.TombstoneRetention = r.cfg.Retention(w.Key)
		}
		return w, true // no shared lease is needed, because the record of an offline client gets its own etcd lease
	}
	if e.leaseBucket == 0 {
		e.leaseBucket = r.leaseBuckets.acquireSlot()
	}
	w.Bucket = e.leaseBucket
	return w, e.leaseBucket != 0
}

// handleWriteResults passes the result of each write to the state machine of its client. If the writes failed
// because shared etcd leases have expired, it stops using those leases.
func (r *Recorder) handleWriteResults(b *storeBatch, results []store.SessionResult, err error) {
	var expired *store.BucketExpiredError
	errors.As(err, &expired)
	r.updateEntries(b.writeEntries, func(i int, e *clientEntry) {
		switch {
		case b.storeRestoreCount != r.storeRestoreCount: // the store was restored from a backup while the batch was in flight
			e.onRequestFailed()
		case expired != nil:
			if slices.Contains(expired.Buckets, e.leaseBucket) {
				e.leaseBucket = 0
			}
			e.onRequestFailed()
		case err != nil:
			r.metrics.recordWrites.WithLabelValues("failed").Inc()
			e.onRequestFailed()
		case results[i].Written:
			r.metrics.recordWrites.WithLabelValues("won").Inc()
			e.onWriteSucceeded(b.writeSnapshots[i], results[i].Revision)
		default:
			r.metrics.recordWrites.WithLabelValues("refused").Inc()
			r.applyStoredRecord(e, results[i])
		}
	})
	if expired != nil {
		r.forgetExpiredBuckets(expired.Buckets)
	}
}

func (r *Recorder) handleReadResults(b *storeBatch, results []store.SessionResult, err error) {
	r.updateEntries(b.readEntries, func(i int, e *clientEntry) {
		if err != nil || b.storeRestoreCount != r.storeRestoreCount {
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

// applyStoredRecord updates an entry from the record that is currently in the store. The record comes from a
// read, or from a write that failed with a conflict.
func (r *Recorder) applyStoredRecord(e *clientEntry, result store.SessionResult) {
	e.clientStateMachine.onRecordRead(r.compareStoredRecord(e, result.ResponseRevision, result.Revision, result.CurrentSession))
}

// updateEntries calls f for each entry and then reconciles the entry. Afterwards it calls
// Config.OnSessionLost for each session that this server has lost.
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
			lost = append(lost, lostSession{e.key(), e.connectSequence, reason})
		}
	}
	r.mu.Unlock()
	for _, l := range lost {
		r.cfg.OnSessionLost(l.key, l.arrival, l.reason)
	}
}

// forgetExpiredBuckets stops using the buckets (shared etcd leases) that have expired. etcd has deleted the
// records attached to these leases, or soon will.
func (r *Recorder) forgetExpiredBuckets(expired []store.BucketID) {
	r.leaseBuckets.removeExpired(expired)
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.clientEntries.compactEntries.all() {
		if slices.Contains(expired, c.leaseBucket) {
			c.leaseBucket = 0
		}
	}
	for e := range r.clientEntries.all() {
		if slices.Contains(expired, e.leaseBucket) {
			e.leaseBucket = 0
		}
	}
}

// leaseBucketPool assigns this server's records to buckets. A bucket is an etcd lease that many records share.
type leaseBucketPool struct {
	cfg           *Config
	createLeaseMu sync.Mutex // held while a lease is created
	mu            sync.Mutex
	recordCounts  map[store.BucketID]int
}

// ensureCapacity creates another bucket (a shared etcd lease) if the existing buckets have too little room
// for a full batch from every writer.
func (b *leaseBucketPool) ensureCapacity(ctx context.Context) error {
	b.createLeaseMu.Lock()
	defer b.createLeaseMu.Unlock()
	if b.freeSlots() >= writerGoroutines*store.MaxBatchSize {
		return nil
	}
	created, err := b.cfg.Store.NewLeaseBucket(ctx, b.cfg.Server, b.cfg.Incarnation)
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

func (b *leaseBucketPool) freeSlots() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := 0
	for _, members := range b.recordCounts {
		n += store.MaxSessionsPerBucket - members
	}
	return n
}

// acquireSlot reserves a slot in a bucket and returns the bucket, or 0 if all buckets are full.
func (b *leaseBucketPool) acquireSlot() store.BucketID {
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

func (b *leaseBucketPool) releaseSlot(id store.BucketID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.recordCounts[id] > 0 {
		b.recordCounts[id]--
	}
}

func (b *leaseBucketPool) removeExpired(expired []store.BucketID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range expired {
		delete(b.recordCounts, id)
	}
}
