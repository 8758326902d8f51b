package store

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// Tombstone is the record of an offline client.
type Tombstone struct {
	Key     record.SessionKey `json:"key"`
	Session record.Session    `json:"session"`
	// Until is when the record expires.
	Until time.Time `json:"until"`
}

// Tombstones calls the function each for every offline client. All records are from the same
// revision. Tombstones stops when each returns an error. A backup needs only these records and
// the pause, because running servers, agents and controllers write everything else in etcd
// again.
//
// It calls progress for every record that it reads, because millions of online clients may lie
// between two tombstones.
func (s *Store) Tombstones(ctx context.Context, progress func(), each func(Tombstone) error) error {
	ends, err := s.expiries(ctx) // thousands of records share a lease
	if err != nil {
		return err
	}
	_, err = s.listSessions(ctx, sessionsRoot, func(k KeyedSession, lease clientv3.LeaseID) error {
		progress()
		if !k.Session.Offline {
			return nil
		}
		end, known := ends[lease]
		if !known {
			left, err := s.timeToLive(ctx, opRead, lease)
			if err != nil {
				return err
			}
			if left.TTL > 0 {
				end = s.clock().Add(time.Duration(left.TTL) * time.Second)
			}
			ends[lease] = end
		}
		if !end.After(s.clock()) {
			return nil
		}
		return each(Tombstone{Key: k.Key, Session: *k.Session, Until: end})
	})
	return err
}

// Bury writes up to MaxBatch tombstones, and returns how many it wrote. It skips expired
// tombstones. It also skips clients that already have a record, because that record is newer.
// Bury tries only once. If it fails, it can be called again.
func (s *Store) Bury(ctx context.Context, tombstones []Tombstone) (int, error) {
	now := s.clock()
	var writes []SessionWrite
	for _, t := range tombstones {
		if !t.Session.Offline {
			return 0, fmt.Errorf("store: session %q is online, and only offline clients can be restored", t.Key)
		}
		if keep := t.Until.Sub(now); keep > 0 {
			// Round up to hours, so that tombstones that shared a lease share one again.
			writes = append(writes, SessionWrite{Key: t.Key, Session: t.Session, Retention: (keep + time.Hour - 1).Truncate(time.Hour)})
		}
	}
	results, err := s.WriteSessions(ctx, writes)
	buried := 0
	for _, r := range results {
		if r.Won {
			buried++
		}
	}
	return buried, err
}
