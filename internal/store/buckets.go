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
	// MaxSessionsPerBucket is how many sessions can share one etcd lease (a bucket). The limit exists because
	// etcd removes all records of an expired lease in one step, and handles no other request meanwhile.
	MaxSessionsPerBucket = 4096
	// bucketRenewInterval allows at least three renewal attempts within a bucket's TTL.
	bucketRenewInterval = record.SessionLeaseTTL / 4
)

// BucketID identifies a bucket. It is also the ID of the bucket's etcd lease.
type BucketID int64

// Bucket is an etcd lease that up to MaxSessionsPerBucket sessions of one server incarnation share. The store
// uses the buckets to find the sessions of a lost server. The caller must count the sessions in a bucket.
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
	if err := validateServerName(server); err != nil {
		return Bucket{}, fmt.Errorf("store: %w", err)
	}
	value, err := json.Marshal(bucketRecord{Incarnation: incarnation})
	if err != nil {
		return Bucket{}, fmt.Errorf("store: encode bucket: %w", err)
	}
	var lease clientv3.LeaseID
	if err := s.retryRequest(ctx, opLease, func(ctx context.Context) (err error) {
		lease, _, err = s.grantLease(ctx, record.SessionLeaseTTL)
		return err
	}); err != nil {
		return Bucket{}, err
	}
	id := BucketID(lease)
	if err := s.retryRequest(ctx, opLease, func(ctx context.Context) error {
		_, err := s.client.Put(ctx, bucketEtcdKey(server, id), string(value), clientv3.WithLease(lease))
		return err
	}); err != nil {
		return Bucket{}, err
	}
	s.buckets.add(id)
	return Bucket{ID: id, Server: server, Incarnation: incarnation}, nil
}

// ListServerSessions returns the sessions that are online on a server. If incarnation is "", it returns
// the sessions of all incarnations. It stops at the first error. The result isn't a snapshot:
// sessions may begin and end while ListServerSessions reads them.
func (s *Store) ListServerSessions(ctx context.Context, server, incarnation string) iter.Seq2[KeyedSession, error] {
	return func(yield func(KeyedSession, error) bool) {
		ids, err := s.listBuckets(ctx, server, incarnation)
		if err != nil {
			yield(KeyedSession{}, err)
			return
		}
		for _, id := range ids {
			keys, err := s.listBucketKeys(ctx, id)
			if err != nil {
				yield(KeyedSession{}, err)
				return
			}
			for batch := range slices.Chunk(keys, MaxBatchSize) {
				found, err := s.ReadSessions(ctx, batch)
				if err != nil {
					yield(KeyedSession{}, err)
					return
				}
				for i, f := range found {
					if f.Current == nil || f.Current.Offline || f.Current.Server != server ||
						incarnation != "" && !f.IsOwnedBy(incarnation) {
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

func (s *Store) listBuckets(ctx context.Context, server, incarnation string) ([]BucketID, error) {
	if err := validateServerName(server); err != nil {
		return nil, fmt.Errorf("store: %w", err)
	}
	prefix := serverBucketsPrefix(server)
	got, err := s.getWithRetry(ctx, opList, prefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	var ids []BucketID
	for _, kv := range got.Kvs {
		id, ok := parseBucketID(strings.TrimPrefix(string(kv.Key), prefix))
		if !ok {
			s.logUnreadableRecord(kindBucket, kv, errors.New("not a bucket's key"))
			continue
		}
		rec, ok := decodeRecord[bucketRecord](s, kindBucket, kv)
		if ok && (incarnation == "" || rec.Incarnation == incarnation) {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// listBucketKeys returns the keys of the sessions in a bucket.
func (s *Store) listBucketKeys(ctx context.Context, id BucketID) ([]record.SessionKey, error) {
	got, err := s.leaseTimeToLive(ctx, opList, clientv3.LeaseID(id), clientv3.WithAttachedKeys())
	if err != nil {
		return nil, err
	}
	var keys []record.SessionKey
	for _, k := range got.Keys {
		rest, ok := strings.CutPrefix(string(k), sessionsPrefix)
		if !ok {
			continue // skip the bucketRecord, which isn't a session
		}
		if key, ok := parseSessionKey(rest); ok {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// ListServerInstances returns all server instances that have session leases (buckets), and so may have
// sessions.
func (s *Store) ListServerInstances(ctx context.Context) (map[record.ServerInstance]bool, error) {
	got, err := s.getWithRetry(ctx, opList, bucketsPrefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	instances := map[record.ServerInstance]bool{}
	for _, kv := range got.Kvs {
		path := strings.TrimPrefix(string(kv.Key), bucketsPrefix)
		server, ok := parseServerKey(path[:max(0, strings.LastIndexByte(path, '/'))])
		if !ok {
			s.logUnreadableRecord(kindBucket, kv, errors.New("not a bucket's key"))
			continue
		}
		if rec, ok := decodeRecord[bucketRecord](s, kindBucket, kv); ok {
			instances[record.ServerInstance{Server: server, Incarnation: rec.Incarnation}] = true
		}
	}
	return instances, nil
}

// bucketSet holds the buckets whose leases this Store renews.
type bucketSet struct {
	mu     sync.Mutex
	active map[BucketID]bool
}

func (b *bucketSet) add(id BucketID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.active == nil {
		b.active = make(map[BucketID]bool)
	}
	b.active[id] = true
}

// remove stops renewing a bucket, and reports whether the set contained it.
func (b *bucketSet) remove(id BucketID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	wasActive := b.active[id]
	delete(b.active, id)
	return wasActive
}

func (b *bucketSet) ids() []BucketID {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.active))
}

func (s *Store) runBucketRenewal() {
	for timing.Sleep(s.ctx, timing.Jitter(bucketRenewInterval, 0.1)) == nil {
		if err := s.renewBuckets(s.ctx); err != nil && s.ctx.Err() == nil {
			s.log.Warn("Could not renew buckets of sessions", "error", err)
		}
	}
}

// renewBuckets renews every bucket once, and forgets the buckets that have expired.
func (s *Store) renewBuckets(ctx context.Context) error {
	for _, id := range s.buckets.ids() {
		err := s.retryRequest(ctx, opRenewLease, func(ctx context.Context) error {
			_, err := s.renewLease(ctx, clientv3.LeaseID(id))
			return err
		})
		switch {
		case errors.Is(err, ErrLeaseLost):
			s.forgetExpiredBucket(id)
		case err != nil:
			return err
		}
	}
	return nil
}

func (s *Store) forgetExpiredBucket(id BucketID) {
	if s.buckets.remove(id) {
		s.metrics.leasesLost.WithLabelValues(kindBucket).Inc()
		s.log.Warn("A bucket of sessions has ended", "bucket", int64(id))
	}
}

// findExpiredLeases asks etcd which of the leases have expired, and stops using them, so that the next
// tombstone gets a new lease. The value in the map is true for a tombstone lease and false for a bucket.
func (s *Store) findExpiredLeases(ctx context.Context, leases map[clientv3.LeaseID]bool) (expiredBuckets []BucketID, tombstoneLeaseExpired bool, _ error) {
	for id, isTombstoneLease := range leases {
		got, err := s.leaseTimeToLive(ctx, opLease, id)
		switch {
		case err != nil:
			return nil, false, err
		case got.TTL > 0:
		case isTombstoneLease:
			s.tombstoneLeases.forget(id)
			tombstoneLeaseExpired = true
		default:
			expiredBuckets = append(expiredBuckets, BucketID(id))
			s.forgetExpiredBucket(BucketID(id))
		}
	}
	return expiredBuckets, tombstoneLeaseExpired, nil
}
