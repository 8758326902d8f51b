package store

import (
	"context"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

func TestWatchedRecordIsProvenOnlyAfterAskingEtcd(t *testing.T) {
	c := &restoreDetector{}
	c.openedConnCount.Store(1)
	c.connCountAtLastCheck.Store(1)
	c.observeRecord(0, []byte("known"), nil, 5)
	c.openedConnCount.Store(2)
	c.observeRecord(0, []byte("of the backup"), nil, 9)
	backup := restoreCanary{"of the backup", "", 9}
	if verified, latest := c.recordsToCheck(0); verified != (restoreCanary{"known", "", 5}) || latest != backup {
		t.Errorf("got %+v and %+v to check, want the last record before the connection and the latest one", verified, latest)
	}
	c.markVerified(0, backup, 2)
	c.observeRecord(0, []byte("next"), nil, 10)
	if verified, latest := c.recordsToCheck(0); verified != (restoreCanary{"next", "", 10}) || latest != verified {
		t.Errorf("got %+v and %+v to check, want the latest record for both", verified, latest)
	}
}

func TestRestoredEtcdIsDetectedAfterReconnect(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name              string
		whileDisconnected func(t *testing.T, etcd *storetest.Server, before, after storetest.Backup)
		wantDataLosses    uint32
	}{
		{"nothing has happened", func(*testing.T, *storetest.Server, storetest.Backup, storetest.Backup) {}, 0},
		{"etcd was restarted", func(_ *testing.T, etcd *storetest.Server, _, _ storetest.Backup) { etcd.Stop(); etcd.Restart() }, 0},
		{"etcd was compacted", func(t *testing.T, etcd *storetest.Server, _, _ storetest.Backup) {
			putServers(t, etcd.Client(), "ns/x", "ns/y")
			etcd.Compact()
		}, 0},
		{"a complete backup was restored", func(_ *testing.T, etcd *storetest.Server, _, after storetest.Backup) {
			etcd.Restore(after)
		}, 0},
		{"an older backup was restored", func(_ *testing.T, etcd *storetest.Server, before, _ storetest.Backup) {
			etcd.Restore(before)
		}, 1},
		{"an older backup was restored, and etcd has a higher revision than before", func(t *testing.T, etcd *storetest.Server, before, _ storetest.Backup) {
			etcd.Restore(before)
			putServers(t, etcd.Client(), "ns/p", "ns/q", "ns/r", "ns/s", "ns/t", "ns/u", "ns/v", "ns/w")
		}, 1},
		{"an older backup was restored, and the last known key was written at the same revision", func(t *testing.T, etcd *storetest.Server, before, _ storetest.Backup) {
			etcd.Restore(before)
			raw := etcd.Client()
			putServers(t, raw, "ns/p", "ns/q", "ns/r")
			must(raw.Put(t.Context(), serversPrefix+"ns/a", `{"incarnation":"2"}`))(t)
		}, 1},
		{"an older backup was restored and compacted, and etcd has a higher revision than before", func(t *testing.T, etcd *storetest.Server, before, _ storetest.Backup) {
			etcd.Restore(before)
			putServers(t, etcd.Client(), "ns/p", "ns/q", "ns/r", "ns/s", "ns/t", "ns/u", "ns/v", "ns/w")
			etcd.Compact()
		}, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			etcd := storetest.Start(t)
			proxy := etcd.NewProxy()
			s := openStore(t, proxy.Endpoints())
			putServers(t, etcd.Client(), "ns/a", "ns/b")
			before := etcd.TakeBackup()
			var w watchedServers
			watch := s.WatchServers(s.ctx)
			w.waitForServers(t, watch, "ns/a", "ns/b")
			putServers(t, etcd.Client(), "ns/a", "ns/b") // write the same keys again
			putServers(t, etcd.Client(), "ns/c")
			w.waitForServers(t, watch, "ns/a", "ns/b", "ns/c")
			// This record is in the first backup too, with an older revision.
			putServers(t, etcd.Client(), "ns/a")
			waitUntil(t, "the last change is known", func() bool {
				verified, _ := s.restoreDetector.recordsToCheck(0)
				return verified.key == serversPrefix+"ns/a" && s.Revision() == must(s.FetchRevision(s.ctx))(t)
			})
			after := etcd.TakeBackup()
			proxy.Disconnect()
			connections := s.restoreDetector.openedConnCount.Load()
			c.whileDisconnected(t, etcd, before, after)
			proxy.Heal()
			waitUntil(t, "the store has checked etcd after a new connection", func() bool {
				return s.restoreDetector.openedConnCount.Load() > connections && s.restoreDetector.connCountAtLastCheck.Load() == s.restoreDetector.openedConnCount.Load()
			})
			if got := s.DataLossCount(); got != c.wantDataLosses {
				t.Errorf("detected %d restored backups, want %d", got, c.wantDataLosses)
			}
		})
	}
}

// After a new connection, the store may see a record before it has checked for a restore. The next check must
// ask etcd for this record too, because there may be no newer one that shows a restore.
func TestRecordSeenBeforeCheckShowsLaterRestore(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	s := openStore(t, etcd.Endpoints())
	raw := etcd.Client()
	putServers(t, raw, "ns/a")
	before := etcd.TakeBackup()
	var w watchedServers
	watch := s.WatchServers(s.ctx)
	w.waitForServers(t, watch, "ns/a")
	waitUntil(t, "the connection is checked", s.restoreDetector.allConnectionsChecked)
	s.restoreDetector.openedConnCount.Add(1) // as if there were a new connection, which the health check covers within a second
	putServers(t, raw, "ns/b")
	waitUntil(t, "the change is known, and the connection is checked", func() bool {
		verified, _ := s.restoreDetector.recordsToCheck(0)
		return verified.key == serversPrefix+"ns/b" && s.restoreDetector.allConnectionsChecked()
	})
	etcd.Restore(before)
	putServers(t, etcd.Client(), "ns/p", "ns/q")
	waitUntil(t, "the restored backup is detected", func() bool { return s.DataLossCount() == 1 })
}

// If a server's clients don't change, it only renews leases. The backup contains these leases, so a renewal
// doesn't show that etcd was restored.
func TestRestoreIsDetectedIfOnlyLeasesAreRenewed(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	s := openStore(t, etcd.Endpoints())
	before := etcd.TakeBackup()
	putServers(t, etcd.Client(), "ns/a", "ns/b")
	must(s.FetchRevision(s.ctx))(t)
	busy, idle := context.WithCancel(s.ctx)
	defer idle()
	go func() { // like lease renewals, but so frequent that the health check makes no request
		for timing.Sleep(busy, healthCheckInterval/100) == nil {
			s.etcdContact.recordContact(s.clock())
		}
	}()
	waitUntil(t, "the connection is checked", func() bool { return s.restoreDetector.allConnectionsChecked() })
	etcd.Restore(before)
	waitUntil(t, "the restored backup is detected", func() bool { return s.DataLossCount() == 1 })
}
