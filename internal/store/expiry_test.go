package store

import (
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// When etcd's leader changes, for example after a restart, every lease gets its full TTL again.
func TestOfflineRecordsExpireDespiteEtcdElections(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	s := openStore(t, etcd.Endpoints())
	bucket := s.mustCreateBucket(t, serverA, "1")
	gone := func(at time.Duration) record.Session {
		return record.Session{Offline: true, Server: serverA, Since: at.Milliseconds()}
	}
	s.mustWrite(t,
		SessionWrite{Key: clientKey("hour"), Session: gone(0), TombstoneRetention: time.Hour},
		SessionWrite{Key: clientKey("day"), Session: gone(0), TombstoneRetention: 24 * time.Hour},
		SessionWrite{Key: clientKey("here"), Session: onlineSession(serverA), Bucket: bucket},
	)
	// An earlier version didn't store the end of its leases. Leases of other programs must stay.
	raw := etcd.Client()
	put := func(key string, ttl int64) {
		t.Helper()
		lease := must(raw.Grant(s.ctx, ttl))(t).ID
		must(raw.Put(s.ctx, key, `{"offline":true}`, clientv3.WithLease(lease)))(t)
	}
	put(sessionEtcdKey(clientKey("earlier")), 3*3600)
	put("/another/program", 3600)

	w := tombstoneCollector{store: s.Store, nonTombstoneLeases: map[clientv3.LeaseID]bool{}}
	for _, c := range []struct {
		name          string
		elapsed       time.Duration
		wantRemaining []string
	}{
		{"a record is kept before its retention ends", 30 * time.Minute, []string{"day", "earlier", "here", "hour"}},
		{"a record is removed when its own retention ends", time.Hour, []string{"day", "earlier", "here"}},
		{"a record of an earlier version is kept for one retention more at most", 3 * time.Hour, []string{"day", "here"}},
		{"the record of an online client is never removed", 48 * time.Hour, []string{"here"}},
	} {
		etcd.Stop()
		etcd.Restart()
		s.clockOffset.Add(int64(c.elapsed))
		if err := w.revokeOverdueLeases(s.ctx); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"day", "earlier", "here", "hour"} {
			kept := false
			for _, l := range c.wantRemaining {
				kept = kept || l == name
			}
			if found := s.mustRead(t, clientKey(name)).CurrentSession != nil; found != kept {
				t.Errorf("%s: record %s exists: %v, want %v", c.name, name, found, kept)
			}
		}
	}
	if countKeys(t, raw, "/another/") != 1 {
		t.Error("another program's key was removed")
	}
	if n := countKeys(t, raw, leaseExpiriesPrefix); n != 0 {
		t.Errorf("%d stored times are left after their leases ended", n)
	}
}
