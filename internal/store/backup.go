package store

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// Tombstone is the session record of an offline client, in the form that backups use.
type Tombstone struct {
	Key       record.SessionKey `json:"key"`
	Session   record.Session    `json:"session"`
	ExpiresAt time.Time         `json:"until"`
}

// ForEachTombstone calls fn for the record of every offline client, all read at the same revision, and stops
// at the first error from fn. A backup needs only these records and the failover pause, because running
// servers, agents and controllers rewrite everything else.
//
// ForEachTombstone calls progress for every record that it reads, because millions of online clients may lie
// between two tombstones.
func (s *Store) ForEachTombstone(ctx context.Context, progress func(), fn func(Tombstone) error) error {
	expiresAt, err := s.listLeaseExpiries(ctx) // thousands of records share a lease
	if err != nil {
		return err
	}
	_, err = s.listSessions(ctx, sessionsPrefix, func(k KeyedSession, lease clientv3.LeaseID) error {
		progress()
		if !k.Session.Offline {
			return nil
		}
		end, known := expiresAt[lease]
		if !known {
			ttl, err := s.leaseTimeToLive(ctx, opRead, lease)
			if err != nil {
				return err
			}
			if ttl.TTL > 0 {
				end = s.clock().Add(time.Duration(ttl.TTL) * time.Second)
			}
			expiresAt[lease] = end
		}
		if !end.After(s.clock()) {
			return nil
		}
		return fn(Tombstone{Key: k.Key, Session: *k.Session, ExpiresAt: end})
	})
	return err
}

// RestoreTombstones writes up to MaxBatchSize tombstones, and returns how many it wrote. It skips expired
// tombstones. It also skips clients that already have a record, because that record is newer. It makes one
// attempt, and is safe to call again after an error.
func (s *Store) RestoreTombstones(ctx context.Context, tombstones []Tombstone) (int, error) {
	now := s.clock()
	var writes []SessionWrite
	for _, t := range tombstones {
		if !t.Session.Offline {
			return 0, fmt.Errorf("store: session %q is online, and only offline clients can be restored", t.Key)
		}
		if retention := t.ExpiresAt.Sub(now); retention > 0 {
			// Round up to hours, so that tombstones that shared a lease share one again.
			writes = append(writes, SessionWrite{Key: t.Key, Session: t.Session, TombstoneRetention: (retention + time.Hour - 1).Truncate(time.Hour)})
		}
	}
	results, err := s.WriteSessions(ctx, writes)
	restored := 0
	for _, r := range results {
		if r.Written {
			restored++
		}
	}
	return restored, err
}
