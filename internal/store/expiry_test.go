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
	// Leases of other programs must stay.
	raw := etcd.Client()
	foreignLease := must(raw.Grant(s.ctx, 3600))(t).ID
	must(raw.Put(s.ctx, "/another/program", `{"offline":true}`, clientv3.WithLease(foreignLease)))(t)

	for _, c := range []struct {
		name          string
		elapsed       time.Duration
		wantRemaining []string
	}{
		{"a record is kept before its retention ends", 30 * time.Minute, []string{"day", "here", "hour"}},
		{"a record is removed when its own retention ends", time.Hour, []string{"day", "here"}},
		{"the record of an online client is never removed", 48 * time.Hour, []string{"here"}},
	} {
		etcd.Stop()
		etcd.Restart()
		s.clockOffset.Add(int64(c.elapsed))
		if err := s.revokeOverdueLeases(s.ctx, 0); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"day", "here", "hour"} {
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
