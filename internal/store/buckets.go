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
	// bucketLeaseRenewInterval is how often the etcd leases of sessions are renewed. It leaves time for at
	// least three attempts before a lease expires.
	bucketLeaseRenewInterval = record.SessionLeaseTTL / 4
)

// BucketID identifies a bucket. It is also the ID of the bucket's etcd lease.
type BucketID int64

// Bucket is an etcd lease that is shared by up to MaxSessionsPerBucket sessions of one server process. The
// store finds the sessions of a lost server through that server's buckets. The caller is responsible for
// keeping within the limit.
type Bucket struct {
	ID                BucketID
	Server            string // "namespace/pod"
	ServerIncarnation string
}

// leaseBucketRecord is the etcd record that links a session lease to its server, so that the store can list
// the leases of a server.
type leaseBucketRecord struct {
	Incarnation string `json:"incarnation"`
}

// NewLeaseBucket creates an etcd lease for sessions of the given server to share. The store renews the lease
// until the store is closed.
func (s *Store) NewLeaseBucket(ctx context.Context, server, incarnation string) (Bucket, error) {
	if err := validatePodName(server); err != nil {
		return Bucket{}, fmt.Errorf("store: %w", err)
	}
	value, err := json.Marshal(leaseBucketRecord{Incarnation: incarnation})
	if err != nil {
		return Bucket{}, fmt.Errorf("store: encode bucket: %w", err)
	}
	var lease clientv3.LeaseID
	if err := s.retryRequest(ctx, opManageLease, func(ctx context.Context) (err error) {
		lease, _, err = s.grantLease(ctx, record.SessionLeaseTTL)
		return err
	}); err != nil {
		return Bucket{}, err
	}
	id := BucketID(lease)
	if err := s.retryRequest(ctx, opManageLease, func(ctx context.Context) error {
		_, err := s.client.Put(ctx, bucketEtcdKey(server, id), string(value), clientv3.WithLease(lease))
		return err
	}); err != nil {
		return Bucket{}, err
	}
	s.renewedBuckets.add(id)
	return Bucket{ID: id, Server: server, ServerIncarnation: incarnation}, nil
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
					if f.CurrentSession == nil || f.CurrentSession.Offline || f.CurrentSession.Server != server ||
						incarnation != "" && !f.IsOwnedBy(incarnation) {
						continue
					}
					if !yield(KeyedSession{Key: batch[i], Session: f.CurrentSession, Revision: f.Revision}, nil) {
						return
					}
				}
			}
		}
	}
}

func (s *Store) listBuckets(ctx context.Context, server, incarnation string) ([]BucketID, error) {
	if err := validatePodName(server); err != nil {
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
			s.logUnreadableRecord(kindLeaseBucket, kv, errors.New("not a bucket's key"))
			continue
		}
		rec, ok := decodeRecord[leaseBucketRecord](s, kindLeaseBucket, kv)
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
			continue // skip the leaseBucketRecord, which isn't a session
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
		server, ok := parsePodKey(path[:max(0, strings.LastIndexByte(path, '/'))])
		if !ok {
			s.logUnreadableRecord(kindLeaseBucket, kv, errors.New("not a bucket's key"))
			continue
		}
		if rec, ok := decodeRecord[leaseBucketRecord](s, kindLeaseBucket, kv); ok {
			instances[record.ServerInstance{Server: server, Incarnation: rec.Incarnation}] = true
		}
	}
	return instances, nil
}

// leaseBucketSet holds the buckets whose leases this Store renews.
type leaseBucketSet struct {
	mu     sync.Mutex
	active map[BucketID]bool
}

func (b *leaseBucketSet) add(id BucketID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.active == nil {
		b.active = make(map[BucketID]bool)
	}
	b.active[id] = true
}

// remove stops renewing a bucket, and reports whether the set contained it.
func (b *leaseBucketSet) remove(id BucketID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	wasActive := b.active[id]
	delete(b.active, id)
	return wasActive
}

func (b *leaseBucketSet) ids() []BucketID {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.active))
}

func (s *Store) runBucketRenewal() {
	for timing.Sleep(s.ctx, timing.Jitter(bucketLeaseRenewInterval, 0.1)) == nil {
		if err := s.renewBuckets(s.ctx); err != nil && s.ctx.Err() == nil {
			s.log.Warn("Could not renew buckets of sessions", "error", err)
		}
	}
}

// renewBuckets renews each of this Store's session leases once, and stops tracking the leases that have
// expired.
func (s *Store) renewBuckets(ctx context.Context) error {
	return s.renewBucketsByID(ctx, s.renewedBuckets.ids())
}

func (s *Store) renewBucketsByID(ctx context.Context, ids []BucketID) error {
	r := renewer{store: s}
	defer r.close()
	for _, id := range ids {
		err := s.retryRequest(ctx, opRenewLease, func(ctx context.Context) error {
			_, err := r.renew(ctx, clientv3.LeaseID(id))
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

// RenewServerBuckets renews the session leases of a lost server once. Its clients may sleep for longer than
// these leases last, and etcd would delete their records without marking them offline.
func (s *Store) RenewServerBuckets(ctx context.Context, server, incarnation string) error {
	ids, err := s.listBuckets(ctx, server, incarnation)
	if err != nil {
		return err
	}
	return s.renewBucketsByID(ctx, ids)
}

func (s *Store) forgetExpiredBucket(id BucketID) {
	if s.renewedBuckets.remove(id) {
		s.metrics.leasesLost.WithLabelValues(kindLeaseBucket).Inc()
		s.log.Warn("A bucket of sessions has ended", "bucket", int64(id))
	}
}

// findExpiredLeases asks etcd which of the given leases have expired, and stops using the expired ones.
// leases maps each lease to true if it holds tombstones, and to false if it holds online sessions.
func (s *Store) findExpiredLeases(ctx context.Context, leases map[clientv3.LeaseID]bool) (expiredBuckets []BucketID, tombstoneLeaseExpired bool, _ error) {
	for id, isTombstoneLease := range leases {
		got, err := s.leaseTimeToLive(ctx, opManageLease, id)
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
