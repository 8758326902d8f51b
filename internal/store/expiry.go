package store

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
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
	// sleepBetweenLeases is how long the leader sleeps after revoking or examining a tombstone lease. The
	// sleep lets other requests through: etcd blocks while it deletes a lease's records, of which there may
	// be MaxSessionsPerBucket.
	sleepBetweenLeases = time.Second
	// maxExpiryBackfillsPerRound limits how many leases without a stored expiry time are examined in one round.
	// Other programs that share etcd may have many leases, which must not delay the revocation of overdue
	// ones.
	maxExpiryBackfillsPerRound = 60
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

// tombstoneCollector deletes the records of offline clients that have outlived their retention period. It
// runs only in the leader.
type tombstoneCollector struct {
	store *Store
	// nonTombstoneLeases caches the leases that were found to hold other records than tombstones, so that
	// they aren't examined again.
	nonTombstoneLeases map[clientv3.LeaseID]bool
	sleepBetweenLeases time.Duration
}

func (s *Store) runTombstoneCollector(ctx context.Context) {
	w := tombstoneCollector{store: s, nonTombstoneLeases: map[clientv3.LeaseID]bool{}, sleepBetweenLeases: sleepBetweenLeases}
	for timing.Sleep(ctx, overdueLeaseCheckInterval) == nil {
		if err := w.revokeOverdueLeases(ctx); err != nil && ctx.Err() == nil {
			s.log.Debug("Could not remove expired records of offline clients; trying again", "error", err)
		}
	}
}

func (w *tombstoneCollector) revokeOverdueLeases(ctx context.Context) error {
	expiresAt, err := w.store.listLeaseExpiries(ctx)
	if err != nil {
		return err
	}
	for lease, at := range expiresAt {
		if w.store.clock().Before(at.Add(leaseExpiryGracePeriod)) {
			continue
		}
		if err := w.store.revokeLease(ctx, lease); err != nil {
			return err
		}
		w.store.log.Debug("Removed expired records of offline clients", "lease", int64(lease), "expired", at)
		if err := timing.Sleep(ctx, w.sleepBetweenLeases); err != nil {
			return err
		}
	}
	return w.backfillLeaseExpiries(ctx, expiresAt)
}

// backfillLeaseExpiries stores an expiry time for each tombstone lease that lacks one because an older
// Rollcall version created it. The tombstones of such a lease stay for at most one more retention period.
func (w *tombstoneCollector) backfillLeaseExpiries(ctx context.Context, known map[clientv3.LeaseID]time.Time) error {
	var all *clientv3.LeaseLeasesResponse
	if err := w.store.requestOnce(ctx, opList, func(ctx context.Context) (err error) {
		all, err = w.store.client.Leases(ctx)
		return err
	}); err != nil {
		return err
	}
	live := make(map[clientv3.LeaseID]bool, len(all.Leases))
	examined := 0
	for _, l := range all.Leases {
		live[l.ID] = true
		if _, stored := known[l.ID]; stored || w.nonTombstoneLeases[l.ID] || examined == maxExpiryBackfillsPerRound {
			continue
		}
		examined++
		remaining, unrelated, err := w.tombstoneLeaseTTL(ctx, l.ID)
		switch {
		case err != nil && isPermanentError(err):
			unrelated = true // Rollcall may have no permission to read other programs' keys
		case err != nil:
			return err
		}
		if unrelated {
			w.nonTombstoneLeases[l.ID] = true
		}
		if remaining > 0 {
			if err := w.store.putLeaseExpiry(ctx, l.ID, w.store.clock().Add(remaining)); err != nil {
				return err
			}
		}
		if err := timing.Sleep(ctx, w.sleepBetweenLeases); err != nil {
			return err
		}
	}
	for id := range w.nonTombstoneLeases {
		if !live[id] {
			delete(w.nonTombstoneLeases, id)
		}
	}
	return nil
}

// tombstoneLeaseTTL returns the remaining TTL of a lease whose records are all tombstones. unrelated is true
// if the lease has other records, perhaps of another program.
func (w *tombstoneCollector) tombstoneLeaseTTL(ctx context.Context, id clientv3.LeaseID) (remaining time.Duration, unrelated bool, err error) {
	got, err := w.store.leaseTimeToLive(ctx, opList, id, clientv3.WithAttachedKeys())
	if err != nil || got.TTL <= 0 || len(got.Keys) == 0 {
		return 0, false, err // the lease has expired, or isn't used yet
	}
	for _, k := range got.Keys {
		if !strings.HasPrefix(string(k), sessionsPrefix) {
			return 0, true, nil
		}
	}
	key, ok := parseSessionKey(strings.TrimPrefix(string(got.Keys[0]), sessionsPrefix))
	if !ok {
		return 0, true, nil
	}
	found, err := w.store.ReadSessions(ctx, []record.SessionKey{key})
	if err != nil || found[0].CurrentSession == nil || !found[0].CurrentSession.Offline {
		return 0, false, err
	}
	return time.Duration(got.TTL) * time.Second, false, nil
}
