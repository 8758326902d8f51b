package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// MaxBatchSize is how many sessions fit into one transaction. etcd allows 128 operations by default
// (max-txn-ops), and the transaction itself counts as one.
const MaxBatchSize = 127

const (
	writeResultWritten  = "won"
	writeResultConflict = "lost"
)

// SessionWrite changes the record of one session. It applies only if the record still has
// Revision.
type SessionWrite struct {
	Key     record.SessionKey
	Session record.Session
	// Revision is the modification revision that the record must have for the write to apply. Zero requires
	// that the record doesn't exist.
	Revision int64
	// Bucket is the lease of an online session. Leave it 0 for tombstones: the store gives them
	// a lease that lasts for TombstoneRetention.
	Bucket BucketID
	// TombstoneRetention is how long the record of an offline client is kept. It defaults to
	// DefaultTombstoneRetention.
	TombstoneRetention time.Duration
	// Delete removes the record. Session is ignored.
	Delete bool
}

func (w *SessionWrite) validate() error {
	if err := validateSessionKey(w.Key); err != nil {
		return err
	}
	switch {
	case w.Delete && w.Revision == 0:
		return fmt.Errorf("session %q: deleting it requires its revision", w.Key)
	case !w.Delete && !w.Session.Offline && w.Bucket == 0:
		return fmt.Errorf("session %q: an online session requires a bucket", w.Key)
	case w.TombstoneRetention < 0:
		return fmt.Errorf("session %q: the retention is negative", w.Key)
	}
	return nil
}

// SessionResult is the outcome of a write, or a record that was read.
type SessionResult struct {
	// Written reports that the record had the expected revision and was written.
	Written bool
	// Revision is the revision at which the record was last changed, including by this write.
	Revision int64
	// ResponseRevision is etcd's revision when it answered. Changes with a higher revision are newer than
	// this result.
	ResponseRevision int64
	// CurrentSession is the record that etcd holds, or nil if there is none. It is set after a read or a
	// conflicting write. An unreadable record yields an empty Session.
	CurrentSession *record.Session
}

// IsOwnedBy reports whether the stored session belongs to the server process with the given incarnation ID.
// After a write with an unknown outcome, true means that the write succeeded, and that the caller can use
// Revision for its next write.
func (r SessionResult) IsOwnedBy(incarnation string) bool {
	return r.CurrentSession != nil && incarnation != "" && r.CurrentSession.Incarnation == incarnation
}

// WriteSessions makes up to MaxBatchSize writes in one transaction. Each write succeeds or fails on its own,
// and the results are in the same order. It tries only once, because the caller must look at what has changed
// before it tries again.
//
// With ErrUnknownOutcome, some of the writes may have been made: read the records, and see
// SessionResult.IsOwnedBy. With ErrBatchTooLarge, a *BucketExpiredError or any other error, nothing was
// written.
func (s *Store) WriteSessions(ctx context.Context, writes []SessionWrite) ([]SessionResult, error) {
	return s.writeSessions(ctx, opWriteSessions, writes)
}

// writeSessions writes a batch of sessions if all conditions in guards hold. Otherwise it writes nothing and
// returns ErrNotLeader.
func (s *Store) writeSessions(ctx context.Context, op string, writes []SessionWrite, guards ...clientv3.Cmp) ([]SessionResult, error) {
	if len(writes) > MaxBatchSize {
		return nil, fmt.Errorf("store: %s: %d: %w", op, len(writes), ErrBatchTooLarge)
	}
	if len(writes) == 0 {
		return nil, nil
	}
	ctx, cancel := s.withCancelOnClose(ctx)
	defer cancel()
	batch := writeBatchPool.Get().(*writeBatch)
	defer writeBatchPool.Put(batch)
	for first := true; ; first = false {
		if err := s.fillWriteBatch(ctx, batch, writes); err != nil {
			return nil, err
		}
		var results []SessionResult
		err := s.requestOnce(ctx, op, func(ctx context.Context) (err error) {
			results, err = s.commitSessions(ctx, batch.writes, guards)
			return err
		})
		switch {
		case err == nil:
			return results, nil
		case !errors.Is(err, rpctypes.ErrLeaseNotFound):
			return nil, err
		}
		// Find out which lease has expired. The store replaces an expired tombstone lease itself. An expired
		// session lease is reported to the caller, because all other sessions on that lease are gone too.
		expiredBuckets, tombstoneLeaseExpired, findErr := s.findExpiredLeases(ctx, batch.isTombstoneByLease)
		switch {
		case findErr != nil:
			return nil, findErr
		case len(expiredBuckets) > 0:
			return nil, &BucketExpiredError{Buckets: expiredBuckets}
		case !tombstoneLeaseExpired || !first:
			return nil, err
		}
		s.metrics.requestRetries.WithLabelValues(op).Inc()
	}
}

// writeBatch is a batch of session writes, encoded for etcd. Its memory is reused through writeBatchPool.
type writeBatch struct {
	writes   []conditionalWrite
	seenKeys map[string]bool
	// isTombstoneByLease has the leases that the writes use. The value is true for a lease of tombstones, and
	// false for a lease of online sessions.
	isTombstoneByLease map[clientv3.LeaseID]bool
}

var writeBatchPool = sync.Pool{New: func() any {
	return &writeBatch{seenKeys: map[string]bool{}, isTombstoneByLease: map[clientv3.LeaseID]bool{}}
}}

// fillWriteBatch validates the writes and encodes them into batch.
func (s *Store) fillWriteBatch(ctx context.Context, batch *writeBatch, writes []SessionWrite) error {
	clear(batch.seenKeys)
	clear(batch.isTombstoneByLease)
	batch.writes = batch.writes[:0]
	for i := range writes {
		w := &writes[i]
		if err := w.validate(); err != nil {
			return fmt.Errorf("store: %w", err)
		}
		e := conditionalWrite{key: sessionEtcdKey(w.Key), expectedRevision: w.Revision}
		if batch.seenKeys[e.key] {
			return fmt.Errorf("store: session %q appears twice in one batch", w.Key)
		}
		batch.seenKeys[e.key] = true
		if !w.Delete {
			value, err := json.Marshal(&w.Session)
			if err != nil {
				return fmt.Errorf("store: encode session %q: %w", w.Key, err)
			}
			e.value, e.lease = value, clientv3.LeaseID(w.Bucket)
			tombstone := e.lease == 0
			if tombstone {
				if e.lease, err = s.tombstoneLeases.acquire(ctx, s, w.TombstoneRetention); err != nil {
					return err
				}
			}
			batch.isTombstoneByLease[e.lease] = tombstone
		}
		batch.writes = append(batch.writes, e)
	}
	return nil
}

// commitSessions makes the changes whose records still have the expected revision.
func (s *Store) commitSessions(ctx context.Context, changes []conditionalWrite, guards []clientv3.Cmp) ([]SessionResult, error) {
	historyID := s.DataLossCount()
	// Usually no record has changed. Then an all-or-nothing transaction is enough, and costs half as much as
	// a transaction with a separate condition for each write.
	if len(guards) == 0 && s.lastBatchConflictFree.Load() {
		o, err := s.commitAllOrNone(ctx, changes)
		switch {
		case err != nil:
			return nil, err
		case o.succeeded:
			return s.buildSessionResults(changes, nil, o.header.Revision, historyID), nil
		}
	}
	ops := make([]clientv3.Op, len(changes))
	for i := range changes {
		ops[i] = opIfKeyUnchanged(changes[i].key, changes[i].expectedRevision, changes[i].toOp())
	}
	resp, err := s.client.Txn(ctx).If(guards...).Then(ops...).Commit()
	switch {
	case err != nil:
		return nil, err
	case !resp.Succeeded:
		return nil, ErrNotLeader
	}
	return s.buildSessionResults(changes, resp.Responses, resp.Header.Revision, historyID), nil
}

// buildSessionResults returns the results of changes that were committed at a revision. responses has etcd's
// response to each change, or is nil if all changes were made.
func (s *Store) buildSessionResults(changes []conditionalWrite, responses []*pb.ResponseOp, revision int64, historyID uint32) []SessionResult {
	results := make([]SessionResult, len(changes))
	writtenCount, lastPut := 0, (*conditionalWrite)(nil)
	for i := range changes {
		if responses != nil {
			if txn := responses[i].GetResponseTxn(); !txn.Succeeded {
				results[i] = s.sessionResultFromKVs(txn.Responses[0].GetResponseRange().Kvs, revision)
				continue
			}
		}
		results[i] = SessionResult{Written: true, Revision: revision, ResponseRevision: revision}
		writtenCount++
		if changes[i].value != nil {
			lastPut = &changes[i]
		}
	}
	if lastPut != nil {
		s.restoreDetector.observeRecord(historyID, []byte(lastPut.key), lastPut.value, revision)
	}
	s.lastBatchConflictFree.Store(writtenCount == len(changes))
	s.metrics.sessionWrites.WithLabelValues(writeResultWritten).Add(float64(writtenCount))
	s.metrics.sessionWrites.WithLabelValues(writeResultConflict).Add(float64(len(changes) - writtenCount))
	return results
}

func (s *Store) sessionResultFromKVs(kvs []*mvccpb.KeyValue, asOf int64) SessionResult {
	if len(kvs) == 0 {
		return SessionResult{ResponseRevision: asOf}
	}
	session, _ := decodeRecord[record.Session](s, kindSession, kvs[0])
	return SessionResult{Revision: kvs[0].ModRevision, ResponseRevision: asOf, CurrentSession: &session}
}

// ReadSessions reads any number of records, confirmed by etcd's quorum. The results are in the
// order of the keys.
func (s *Store) ReadSessions(ctx context.Context, keys []record.SessionKey) ([]SessionResult, error) {
	results := make([]SessionResult, 0, len(keys))
	for len(results) < len(keys) {
		batch := keys[len(results):min(len(keys), len(results)+MaxBatchSize)]
		ops := make([]clientv3.Op, len(batch))
		for i, k := range batch {
			if err := validateSessionKey(k); err != nil {
				return nil, fmt.Errorf("store: %w", err)
			}
			ops[i] = clientv3.OpGet(sessionEtcdKey(k))
		}
		var resp *clientv3.TxnResponse
		if err := s.retryRequest(ctx, opRead, func(ctx context.Context) (err error) {
			resp, err = s.client.Txn(ctx).Then(ops...).Commit()
			return err
		}); err != nil {
			return nil, err
		}
		for _, r := range resp.Responses {
			results = append(results, s.sessionResultFromKVs(r.GetResponseRange().Kvs, resp.Header.Revision))
		}
	}
	return results, nil
}

// decodeRecord parses a record's JSON. On failure it logs and counts the error, and returns the zero value
// and false.
func decodeRecord[T any](s *Store, kind string, kv *mvccpb.KeyValue) (T, bool) {
	var v T
	if session, ok := any(&v).(*record.Session); ok && decodeSessionFast(kv.Value, session) {
		return v, true
	}
	if err := json.Unmarshal(kv.Value, &v); err != nil {
		s.logUnreadableRecord(kind, kv, err)
		var zero T
		return zero, false
	}
	return v, true
}

func (s *Store) logUnreadableRecord(kind string, kv *mvccpb.KeyValue, err error) {
	s.metrics.unreadableRecords.WithLabelValues(kind).Inc()
	s.log.Warn("Skipped a record in etcd that can't be read", "kind", kind, "key", string(kv.Key), "revision", kv.ModRevision, "error", err)
}
