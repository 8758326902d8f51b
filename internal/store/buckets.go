package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// BucketSize is how many sessions a bucket can hold. etcd removes all records of a lease in
	// one step and handles no other request during it.
	BucketSize = 4096
	// renewBucketsEvery gives at least three attempts within the TTL.
	renewBucketsEvery = record.SessionLeaseTTL / 4
)

// BucketID names a bucket. It is also the ID of its lease.
type BucketID int64

// Bucket is a lease that up to BucketSize sessions of one incarnation share. The store finds
// the sessions of a lost server by its buckets. The caller counts the sessions in a bucket.
type Bucket struct {
	ID          BucketID
	Server      string // "namespace/pod"
	Incarnation string
}

// bucketRecord is stored for each bucket, so that the store can find the buckets of a server.
type bucketRecord struct {
	Incarnation string `json:"incarnation"`
}

// NewBucket creates a bucket. The store renews it until the store is closed.
func (s *Store) NewBucket(ctx context.Context, server, incarnation string) (Bucket, error) {
	if err := validServer(server); err != nil {
		return Bucket{}, fmt.Errorf("store: %w", err)
	}
	value, err := json.Marshal(bucketRecord{Incarnation: incarnation})
	if err != nil {
		return Bucket{}, fmt.Errorf("store: encode bucket: %w", err)
	}
	var lease clientv3.LeaseID
	if err := s.retry(ctx, opLease, func(ctx context.Context) (err error) {
		lease, _, err = s.grant(ctx, record.SessionLeaseTTL)
		return err
	}); err != nil {
		return Bucket{}, err
	}
	id := BucketID(lease)
	if err := s.retry(ctx, opLease, func(ctx context.Context) error {
		_, err := s.client.Put(ctx, bucketPath(server, id), string(value), clientv3.WithLease(lease))
		return err
	}); err != nil {
		return Bucket{}, err
	}
	s.buckets.add(id)
	return Bucket{ID: id, Server: server, Incarnation: incarnation}, nil
}

// SessionsOf returns the sessions that are online on a server. If incarnation is "", it returns
// the sessions of all incarnations. It stops at the first error. The result isn't a snapshot:
// sessions may begin and end while SessionsOf reads them.
func (s *Store) SessionsOf(ctx context.Context, server, incarnation string) iter.Seq2[KeyedSession, error] {
	return func(yield func(KeyedSession, error) bool) {
		ids, err := s.bucketsOf(ctx, server, incarnation)
		if err != nil {
			yield(KeyedSession{}, err)
			return
		}
		for _, id := range ids {
			keys, err := s.keysOf(ctx, id)
			if err != nil {
				yield(KeyedSession{}, err)
				return
			}
			for batch := range slices.Chunk(keys, MaxBatch) {
				found, err := s.ReadSessions(ctx, batch)
				if err != nil {
					yield(KeyedSession{}, err)
					return
				}
				for i, f := range found {
					if f.Current == nil || f.Current.Offline || f.Current.Server != server ||
						incarnation != "" && !f.Ours(incarnation) {
						continue
					}
					if !yield(KeyedSession{Key: batch[i], Session: f.Current, Revision: f.Revision}, nil) {
						return
					}
				}
			}
		}
	}
}

func (s *Store) bucketsOf(ctx context.Context, server, incarnation string) ([]BucketID, error) {
	if err := validServer(server); err != nil {
		return nil, fmt.Errorf("store: %w", err)
	}
	prefix := bucketsPath(server)
	got, err := s.get(ctx, opList, prefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	var ids []BucketID
	for _, kv := range got.Kvs {
		id, ok := parseBucket(strings.TrimPrefix(string(kv.Key), prefix))
		if !ok {
			s.unreadable(kindBucket, kv, errors.New("not a bucket's key"))
			continue
		}
		rec, ok := decode[bucketRecord](s, kindBucket, kv)
		if ok && (incarnation == "" || rec.Incarnation == incarnation) {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// keysOf lists the sessions in a bucket.
func (s *Store) keysOf(ctx context.Context, id BucketID) ([]record.SessionKey, error) {
	got, err := s.timeToLive(ctx, opList, clientv3.LeaseID(id), clientv3.WithAttachedKeys())
	if err != nil {
		return nil, err
	}
	var keys []record.SessionKey
	for _, k := range got.Keys {
		rest, ok := strings.CutPrefix(string(k), sessionsRoot)
		if !ok {
			continue // the bucket's own record
		}
		if key, ok := parseSession(rest); ok {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// Lives returns all incarnations that have buckets, and so may have sessions.
func (s *Store) Lives(ctx context.Context) (map[record.ServerInstance]bool, error) {
	got, err := s.get(ctx, opList, bucketsRoot, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	lives := map[record.ServerInstance]bool{}
	for _, kv := range got.Kvs {
		path := strings.TrimPrefix(string(kv.Key), bucketsRoot)
		server, ok := parseServer(path[:max(0, strings.LastIndexByte(path, '/'))])
		if !ok {
			s.unreadable(kindBucket, kv, errors.New("not a bucket's key"))
			continue
		}
		if rec, ok := decode[bucketRecord](s, kindBucket, kv); ok {
			lives[record.ServerInstance{server, rec.Incarnation}] = true
		}
	}
	return lives, nil
}

// buckets holds the buckets that this Store renews.
type buckets struct {
	mu   sync.Mutex
	live map[BucketID]bool
}

func (b *buckets) add(id BucketID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.live == nil {
		b.live = make(map[BucketID]bool)
	}
	b.live[id] = true
}

// remove forgets a bucket, and reports whether this Store renewed it.
func (b *buckets) remove(id BucketID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	was := b.live[id]
	delete(b.live, id)
	return was
}

func (b *buckets) ids() []BucketID {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.live))
}

func (s *Store) renewBucketsForever() {
	for timing.Sleep(s.ctx, timing.Jitter(renewBucketsEvery, 0.1)) == nil {
		if err := s.renewBuckets(s.ctx); err != nil && s.ctx.Err() == nil {
			s.log.Warn("Could not renew buckets of sessions", "error", err)
		}
	}
}

// renewBuckets renews every bucket once, and forgets those that have ended.
func (s *Store) renewBuckets(ctx context.Context) error {
	for _, id := range s.buckets.ids() {
		err := s.retry(ctx, opRenew, func(ctx context.Context) error {
			_, err := s.renew(ctx, clientv3.LeaseID(id))
			return err
		})
		switch {
		case errors.Is(err, ErrLost):
			s.bucketGone(id)
		case err != nil:
			return err
		}
	}
	return nil
}

func (s *Store) bucketGone(id BucketID) {
	if s.buckets.remove(id) {
		s.metrics.leases.WithLabelValues(kindBucket).Inc()
		s.log.Warn("A bucket of sessions has ended", "bucket", int64(id))
	}
}

// endedAmong asks etcd which of these leases have ended. The value in the map is true for leases
// of tombstones. gone has the buckets that have ended. If a lease of tombstones has ended,
// retentions is true, and the next tombstone gets a new lease.
func (s *Store) endedAmong(ctx context.Context, leases map[clientv3.LeaseID]bool) (gone []BucketID, retentions bool, _ error) {
	for id, tombstones := range leases {
		got, err := s.timeToLive(ctx, opLease, id)
		switch {
		case err != nil:
			return nil, false, err
		case got.TTL > 0:
		case tombstones:
			s.retentions.drop(id)
			retentions = true
		default:
			gone = append(gone, BucketID(id))
			s.bucketGone(BucketID(id))
		}
	}
	return gone, retentions, nil
}
