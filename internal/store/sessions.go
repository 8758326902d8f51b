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

// MaxBatch is how many sessions fit into one transaction. etcd allows 128 operations by default
// (max-txn-ops), and the transaction itself counts as one.
const MaxBatch = 127

// usualSession is how many bytes of JSON few sessions exceed.
const usualSession = 256

const (
	resultWon  = "won"
	resultLost = "lost"
)

// SessionWrite changes the record of one session. It applies only if the record still has
// Revision.
type SessionWrite struct {
	Key     record.SessionKey
	Session record.Session
	// Revision at which the record was last changed. 0: there must be no record.
	Revision int64
	// Bucket is the lease of an online session. Leave it 0 for tombstones: the store gives them
	// a lease that lasts for Retention.
	Bucket BucketID
	// Retention is how long a tombstone is kept. 0: DefaultRetention.
	Retention time.Duration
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
	case w.Retention < 0:
		return fmt.Errorf("session %q: the retention is negative", w.Key)
	}
	return nil
}

// SessionResult is the outcome of a write, or a record that was read.
type SessionResult struct {
	// Won means that the record had the expected revision and was written.
	Won bool
	// Revision of the record, after the write if it was made.
	Revision int64
	// AsOf is etcd's revision when it answered. Changes with a higher revision are newer than
	// this result.
	AsOf int64
	// Current is the record if it wasn't written. nil: there is none. A record that can't be
	// read gives an empty Session.
	Current *record.Session
}

// Ours reports whether an earlier write of this incarnation was made, if its outcome was
// unknown. Then continue with Revision.
func (r SessionResult) Ours(incarnation string) bool {
	return r.Current != nil && incarnation != "" && r.Current.Incarnation == incarnation
}

// WriteSessions makes up to MaxBatch writes in one transaction. Each write succeeds or fails on
// its own, and the results are in the same order. It tries only once, because the caller must
// look at what has changed before it tries again.
//
// With ErrUnknownOutcome, some of the writes may have been made: read the records, and see
// SessionResult.Ours. With ErrTooMany, a *BucketGoneError or any other error, nothing was
// written.
func (s *Store) WriteSessions(ctx context.Context, writes []SessionWrite) ([]SessionResult, error) {
	return s.writeSessions(ctx, opWrite, writes)
}

// writeSessions writes nothing and returns ErrNotLeader unless all guards hold.
func (s *Store) writeSessions(ctx context.Context, op string, writes []SessionWrite, guards ...clientv3.Cmp) ([]SessionResult, error) {
	if len(writes) > MaxBatch {
		return nil, fmt.Errorf("store: %s: %d: %w", op, len(writes), ErrTooMany)
	}
	if len(writes) == 0 {
		return nil, nil
	}
	ctx, cancel := s.bound(ctx)
	defer cancel()
	d := drafts.Get().(*draft)
	defer drafts.Put(d)
	for first := true; ; first = false {
		if err := s.draft(ctx, d, writes); err != nil {
			return nil, err
		}
		var results []SessionResult
		err := s.attempt(ctx, op, func(ctx context.Context) (err error) {
			results, err = s.commitSessions(ctx, d.edits, guards)
			return err
		})
		switch {
		case err == nil:
			return results, nil
		case !errors.Is(err, rpctypes.ErrLeaseNotFound):
			return nil, err
		}
		// The store replaces leases of tombstones itself. The caller must know about a bucket that
		// has ended, because the bucket's other records have disappeared as well.
		gone, retentions, askErr := s.endedAmong(ctx, d.leases)
		switch {
		case askErr != nil:
			return nil, askErr
		case len(gone) > 0:
			return nil, &BucketGoneError{Buckets: gone}
		case !retentions || !first:
			return nil, err
		}
		s.metrics.retries.WithLabelValues(op).Inc()
	}
}

// draft is what etcd must do for a batch of writes. Its memory is used again.
type draft struct {
	edits  []edit
	values []byte // all values of edits, one after the other
	keys   map[string]bool
	// leases are those of the records: false for buckets, true for leases of tombstones.
	leases map[clientv3.LeaseID]bool
}

var drafts = sync.Pool{New: func() any {
	return &draft{keys: map[string]bool{}, leases: map[clientv3.LeaseID]bool{}, values: make([]byte, 0, MaxBatch*usualSession)}
}}

// draft fills d with what etcd must do for each write.
func (s *Store) draft(ctx context.Context, d *draft, writes []SessionWrite) error {
	clear(d.keys)
	clear(d.leases)
	d.edits, d.values = d.edits[:0], d.values[:0]
	for i := range writes {
		w := &writes[i]
		if err := w.validate(); err != nil {
			return fmt.Errorf("store: %w", err)
		}
		e := edit{key: sessionPath(w.Key), revision: w.Revision}
		if d.keys[e.key] {
			return fmt.Errorf("store: session %q appears twice in one batch", w.Key)
		}
		d.keys[e.key] = true
		if !w.Delete {
			begin := len(d.values)
			d.values = appendSession(d.values, &w.Session)
			e.value, e.lease = d.values[begin:len(d.values):len(d.values)], clientv3.LeaseID(w.Bucket)
			tombstone := e.lease == 0
			if tombstone {
				var err error
				if e.lease, err = s.retentions.lease(ctx, s, w.Retention); err != nil {
					return err
				}
			}
			d.leases[e.lease] = tombstone
		}
		d.edits = append(d.edits, e)
	}
	return nil
}

// commitSessions makes the changes whose records still have the expected revision.
func (s *Store) commitSessions(ctx context.Context, changes []edit, guards []clientv3.Cmp) ([]SessionResult, error) {
	history := s.Rewinds()
	// Usually no record has changed. Then a transaction with one condition for all writes is enough,
	// and costs half as much as one that decides about each.
	if len(guards) == 0 && s.undisputed.Load() {
		o, err := s.commitAll(ctx, changes)
		switch {
		case err != nil:
			return nil, err
		case o.succeeded:
			return s.sessionResults(changes, nil, o.header.Revision, history), nil
		}
	}
	each := make([]clientv3.Op, len(changes))
	for i := range changes {
		each[i] = ifUnchanged(changes[i].key, changes[i].revision, changes[i].op())
	}
	resp, err := s.client.Txn(ctx).If(guards...).Then(each...).Commit()
	switch {
	case err != nil:
		return nil, err
	case !resp.Succeeded:
		return nil, ErrNotLeader
	}
	return s.sessionResults(changes, resp.Responses, resp.Header.Revision, history), nil
}

// sessionResults returns the results of changes at a revision. answers are those of etcd for each
// change; nil: all were made.
func (s *Store) sessionResults(changes []edit, answers []*pb.ResponseOp, revision int64, history uint32) []SessionResult {
	results := make([]SessionResult, len(changes))
	won, written := 0, (*edit)(nil)
	for i := range changes {
		if answers != nil {
			if one := answers[i].GetResponseTxn(); !one.Succeeded {
				results[i] = s.sessionFound(one.Responses[0].GetResponseRange().Kvs, revision)
				continue
			}
		}
		results[i] = SessionResult{Won: true, Revision: revision, AsOf: revision}
		won++
		if changes[i].value != nil {
			written = &changes[i]
		}
	}
	if written != nil {
		s.canary.witness(history, []byte(written.key), written.value, revision)
	}
	s.undisputed.Store(won == len(changes))
	s.metrics.sessions.WithLabelValues(resultWon).Add(float64(won))
	s.metrics.sessions.WithLabelValues(resultLost).Add(float64(len(changes) - won))
	return results
}

func (s *Store) sessionFound(kvs []*mvccpb.KeyValue, asOf int64) SessionResult {
	if len(kvs) == 0 {
		return SessionResult{AsOf: asOf}
	}
	session, _ := decode[record.Session](s, kindSession, kvs[0])
	return SessionResult{Revision: kvs[0].ModRevision, AsOf: asOf, Current: &session}
}

// ReadSessions reads any number of records, confirmed by etcd's quorum. The results are in the
// order of the keys.
func (s *Store) ReadSessions(ctx context.Context, keys []record.SessionKey) ([]SessionResult, error) {
	results := make([]SessionResult, 0, len(keys))
	for len(results) < len(keys) {
		batch := keys[len(results):min(len(keys), len(results)+MaxBatch)]
		ops := make([]clientv3.Op, len(batch))
		for i, k := range batch {
			if err := validateSessionKey(k); err != nil {
				return nil, fmt.Errorf("store: %w", err)
			}
			ops[i] = clientv3.OpGet(sessionPath(k))
		}
		var resp *clientv3.TxnResponse
		if err := s.retry(ctx, opRead, func(ctx context.Context) (err error) {
			resp, err = s.client.Txn(ctx).Then(ops...).Commit()
			return err
		}); err != nil {
			return nil, err
		}
		for _, r := range resp.Responses {
			results = append(results, s.sessionFound(r.GetResponseRange().Kvs, resp.Header.Revision))
		}
	}
	return results, nil
}

// decode parses a record. If it can't, it logs and counts that, and returns the zero value and
// false.
func decode[T any](s *Store, kind string, kv *mvccpb.KeyValue) (T, bool) {
	var v T
	if session, ok := any(&v).(*record.Session); ok && readSession(kv.Value, session) {
		return v, true
	}
	if err := json.Unmarshal(kv.Value, &v); err != nil {
		s.unreadable(kind, kv, err)
		var zero T
		return zero, false
	}
	return v, true
}

func (s *Store) unreadable(kind string, kv *mvccpb.KeyValue, err error) {
	s.metrics.unread.WithLabelValues(kind).Inc()
	s.log.Warn("Skipped a record in etcd that can't be read", "kind", kind, "key", string(kv.Key), "revision", kv.ModRevision, "error", err)
}
