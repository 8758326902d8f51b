package store

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// When etcd's leader changes, every lease starts again with its full TTL. If that happened more often than
// once per retention period, tombstones would never expire. So the store records when each tombstone lease
// expires, and Rollcall's leader revokes the leases that are overdue.

const (
	// overdueLeaseCheckInterval is how often the leader looks for overdue leases.
	overdueLeaseCheckInterval = time.Minute
	// leaseExpiryGracePeriod gives etcd time to expire a lease itself, and allows for clock skew.
	leaseExpiryGracePeriod = time.Minute
	// sleepBetweenLeases is how long the leader sleeps after revoking a tombstone lease. The
	// sleep lets other requests through: etcd blocks while it deletes a lease's records, of which there may
	// be MaxSessionsPerBucket.
	sleepBetweenLeases = time.Second
)

// leaseExpiry records when a tombstone lease expires. The record is attached to that lease, and disappears
// with it.
type leaseExpiry struct {
	ExpiresAt time.Time `json:"at"`
}

func (s *Store) putLeaseExpiry(ctx context.Context, lease clientv3.LeaseID, at time.Time) error {
	value, err := json.Marshal(leaseExpiry{ExpiresAt: at})
	if err != nil {
		return fmt.Errorf("store: encode expiry: %w", err)
	}
	key := leaseExpiriesPrefix + strconv.FormatInt(int64(lease), 16)
	return s.requestOnce(ctx, opManageLease, func(ctx context.Context) error {
		_, err := s.client.Put(ctx, key, string(value), clientv3.WithLease(lease))
		return err
	})
}

func (s *Store) listLeaseExpiries(ctx context.Context) (map[clientv3.LeaseID]time.Time, error) {
	got, err := s.getWithRetry(ctx, opList, leaseExpiriesPrefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	expiresAt := make(map[clientv3.LeaseID]time.Time, len(got.Kvs))
	for _, kv := range got.Kvs {
		id, err := strconv.ParseInt(strings.TrimPrefix(string(kv.Key), leaseExpiriesPrefix), 16, 64)
		if err != nil {
			s.logUnreadableRecord(kindLeaseExpiry, kv, err)
			continue
		}
		if e, ok := decodeRecord[leaseExpiry](s, kindLeaseExpiry, kv); ok && !e.ExpiresAt.IsZero() {
			expiresAt[clientv3.LeaseID(id)] = e.ExpiresAt
		}
	}
	return expiresAt, nil
}

// runTombstoneCollector deletes the records of offline clients that have outlived their retention period. It
// runs only in the leader.
func (s *Store) runTombstoneCollector(ctx context.Context) {
	for timing.Sleep(ctx, overdueLeaseCheckInterval) == nil {
		if err := s.revokeOverdueLeases(ctx, sleepBetweenLeases); err != nil && ctx.Err() == nil {
			s.log.Debug("Could not remove expired records of offline clients; trying again", "error", err)
		}
	}
}

func (s *Store) revokeOverdueLeases(ctx context.Context, sleepAfterEach time.Duration) error {
	expiresAt, err := s.listLeaseExpiries(ctx)
	if err != nil {
		return err
	}
	for lease, at := range expiresAt {
		if s.clock().Before(at.Add(leaseExpiryGracePeriod)) {
			continue
		}
		if err := s.revokeLease(ctx, lease); err != nil {
			return err
		}
		s.log.Debug("Removed expired records of offline clients", "lease", int64(lease), "expired", at)
		if err := timing.Sleep(ctx, sleepAfterEach); err != nil {
			return err
		}
	}
	return nil
}
