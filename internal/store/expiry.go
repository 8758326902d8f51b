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

// When etcd's leader changes, every lease starts again with its full TTL. If that happened more
// often than once per retention, tombstones would never expire. So the store writes down when
// each of their leases ends, and Rollcall's leader revokes those that are overdue.

const (
	// expireEvery is how often the leader looks for overdue leases.
	expireEvery = time.Minute
	// expireSlack gives etcd time to end the lease itself, and allows for clocks that differ.
	expireSlack = time.Minute
	// expirePause is the pause after each lease that the leader revokes or examines. A lease
	// may have BucketSize records, and etcd handles no other request while it removes them.
	expirePause = time.Second
	// adoptMost limits how many unknown leases are examined in one round. Other programs may have
	// many, and overdue leases must not wait for them.
	adoptMost = 60
)

// expiry is the end of a lease. Its own record has the same lease, and disappears with it.
type expiry struct {
	At time.Time `json:"at"`
}

func (s *Store) putExpiry(ctx context.Context, lease clientv3.LeaseID, at time.Time) error {
	value, err := json.Marshal(expiry{At: at})
	if err != nil {
		return fmt.Errorf("store: encode expiry: %w", err)
	}
	key := expiriesRoot + strconv.FormatInt(int64(lease), 16)
	return s.attempt(ctx, opLease, func(ctx context.Context) error {
		_, err := s.client.Put(ctx, key, string(value), clientv3.WithLease(lease))
		return err
	})
}

func (s *Store) expiries(ctx context.Context) (map[clientv3.LeaseID]time.Time, error) {
	got, err := s.get(ctx, opList, expiriesRoot, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	ends := make(map[clientv3.LeaseID]time.Time, len(got.Kvs))
	for _, kv := range got.Kvs {
		id, err := strconv.ParseInt(strings.TrimPrefix(string(kv.Key), expiriesRoot), 16, 64)
		if err != nil {
			s.unreadable(kindExpiry, kv, err)
			continue
		}
		if e, ok := decode[expiry](s, kindExpiry, kv); ok && !e.At.IsZero() {
			ends[clientv3.LeaseID(id)] = e.At
		}
	}
	return ends, nil
}

// sweeper removes overdue tombstones while this process leads.
type sweeper struct {
	s *Store
	// others are leases without tombstones. They aren't examined again.
	others map[clientv3.LeaseID]bool
	pause  time.Duration
}

func (s *Store) sweep(ctx context.Context) {
	w := sweeper{s: s, others: map[clientv3.LeaseID]bool{}, pause: expirePause}
	for timing.Sleep(ctx, expireEvery) == nil {
		if err := w.once(ctx); err != nil && ctx.Err() == nil {
			s.log.Debug("Could not remove expired records of offline clients; trying again", "error", err)
		}
	}
}

func (w *sweeper) once(ctx context.Context) error {
	ends, err := w.s.expiries(ctx)
	if err != nil {
		return err
	}
	for lease, at := range ends {
		if w.s.clock().Before(at.Add(expireSlack)) {
			continue
		}
		if err := w.s.revoke(ctx, lease); err != nil {
			return err
		}
		w.s.log.Debug("Removed expired records of offline clients", "lease", int64(lease), "expired", at)
		if err := timing.Sleep(ctx, w.pause); err != nil {
			return err
		}
	}
	return w.adopt(ctx, ends)
}

// adopt looks for leases of tombstones whose end isn't stored, because an earlier version created
// them. It stores an end for them. Their records stay for at most one more retention.
func (w *sweeper) adopt(ctx context.Context, known map[clientv3.LeaseID]time.Time) error {
	var all *clientv3.LeaseLeasesResponse
	if err := w.s.attempt(ctx, opList, func(ctx context.Context) (err error) {
		all, err = w.s.client.Leases(ctx)
		return err
	}); err != nil {
		return err
	}
	live := make(map[clientv3.LeaseID]bool, len(all.Leases))
	examined := 0
	for _, l := range all.Leases {
		live[l.ID] = true
		if _, stored := known[l.ID]; stored || w.others[l.ID] || examined == adoptMost {
			continue
		}
		examined++
		left, other, err := w.tombstones(ctx, l.ID)
		switch {
		case err != nil && permanent(err):
			other = true // Rollcall may have no permission to read other programs' keys
		case err != nil:
			return err
		}
		if other {
			w.others[l.ID] = true
		}
		if left > 0 {
			if err := w.s.putExpiry(ctx, l.ID, w.s.clock().Add(left)); err != nil {
				return err
			}
		}
		if err := timing.Sleep(ctx, w.pause); err != nil {
			return err
		}
	}
	for id := range w.others {
		if !live[id] {
			delete(w.others, id)
		}
	}
	return nil
}

// tombstones returns how much longer a lease lasts if all its records are tombstones. other is
// true if the lease has different records, perhaps of another program.
func (w *sweeper) tombstones(ctx context.Context, id clientv3.LeaseID) (left time.Duration, other bool, err error) {
	got, err := w.s.timeToLive(ctx, opList, id, clientv3.WithAttachedKeys())
	if err != nil || got.TTL <= 0 || len(got.Keys) == 0 {
		return 0, false, err // it has ended, or isn't used yet
	}
	for _, k := range got.Keys {
		if !strings.HasPrefix(string(k), sessionsRoot) {
			return 0, true, nil
		}
	}
	key, ok := parseSession(strings.TrimPrefix(string(got.Keys[0]), sessionsRoot))
	if !ok {
		return 0, true, nil
	}
	found, err := w.s.ReadSessions(ctx, []record.SessionKey{key})
	if err != nil || found[0].Current == nil || !found[0].Current.Offline {
		return 0, false, err
	}
	return time.Duration(got.TTL) * time.Second, false, nil
}
