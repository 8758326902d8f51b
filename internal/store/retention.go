package store

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// DefaultTombstoneRetention is how long the records of offline clients (tombstones) are kept by default.
	DefaultTombstoneRetention = 24 * time.Hour
	// leasesPerRetentionPeriod is the number of leases that are created for tombstones during one retention
	// period. Each lease takes new tombstones for 1/24 of the period, and its TTL exceeds the period by that
	// time.
	leasesPerRetentionPeriod = 24
)

// tombstoneLeasePool holds the leases that new tombstones get, one for each retention period. The leases are
// never renewed. A lease that is full or too old is replaced.
type tombstoneLeasePool struct {
	mu          sync.Mutex
	byRetention map[time.Duration]*tombstoneLease
}

type tombstoneLease struct {
	id               clientv3.LeaseID
	keyCount         int
	acceptsKeysUntil time.Time // later tombstones get a new lease
}

// acquire returns the lease for one more tombstone. A retention of 0 means DefaultTombstoneRetention.
func (r *tombstoneLeasePool) acquire(ctx context.Context, s *Store, retention time.Duration) (clientv3.LeaseID, error) {
	if retention == 0 {
		retention = DefaultTombstoneRetention
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := s.clock()
	if t := r.byRetention[retention]; t != nil && t.keyCount < MaxSessionsPerBucket && now.Before(t.acceptsKeysUntil) {
		t.keyCount++
		return t.id, nil
	}
	reuseFor := retention / leasesPerRetentionPeriod
	var (
		id  clientv3.LeaseID
		ttl time.Duration
	)
	if err := s.requestOnce(ctx, opManageLease, func(ctx context.Context) (err error) {
		id, ttl, err = s.grantLease(ctx, retention+reuseFor)
		return err
	}); err != nil {
		return 0, err
	}
	// No tombstone may use a lease without a stored expiry time. If this write fails, the lease stays empty.
	if err := s.putLeaseExpiry(ctx, id, now.Add(ttl)); err != nil {
		return 0, err
	}
	if r.byRetention == nil {
		r.byRetention = make(map[time.Duration]*tombstoneLease)
	}
	r.byRetention[retention] = &tombstoneLease{id: id, keyCount: 1, acceptsKeysUntil: now.Add(reuseFor)}
	return id, nil
}

// forget stops using a lease that has expired.
func (r *tombstoneLeasePool) forget(id clientv3.LeaseID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for retention, t := range r.byRetention {
		if t.id == id {
			delete(r.byRetention, retention)
		}
	}
}
