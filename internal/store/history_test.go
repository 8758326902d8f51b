package store

import (
	"testing"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestWatchReportsGapBeforeRestoredData(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name     string
		loseData func(etcd *storetest.Server, saved storetest.Backup)
	}{
		{"wiped", func(etcd *storetest.Server, _ storetest.Backup) { etcd.Wipe() }},
		{"restored", func(etcd *storetest.Server, saved storetest.Backup) { etcd.Restore(saved) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			etcd := storetest.Start(t)
			s := openStore(t, etcd.Endpoints())
			bucket := s.mustCreateBucket(t, serverA, "1")
			s.mustWrite(t, SessionWrite{Key: clientKey("a"), Session: onlineSession(serverA), Bucket: bucket})
			saved := etcd.TakeBackup()
			events := must(s.WatchSessions(s.ctx, 0))(t)
			writeNumberedSessions(t, s, s.mustCreateBucket(t, serverA, "1"), 300)
			high := s.Revision()

			var historyIDs []uint32 // the value of DataLossCount at each call
			var revisions []int64
			calledTwice := make(chan struct{})
			s.OnDataLoss(func() {
				if historyIDs, revisions = append(historyIDs, s.DataLossCount()), append(revisions, s.Revision()); len(historyIDs) == 2 {
					close(calledTwice)
				}
			})
			c.loseData(etcd, saved)
			waitForClose(t, "OnRewind was called twice", calledTwice)
			if len(historyIDs) != 2 || historyIDs[0] != 0 || historyIDs[1] != 1 || revisions[0] != high || revisions[1] >= high {
				t.Errorf("called after %v rewinds at revisions %v, want 0 and 1 rewinds, first at revision %d, then lower", historyIDs, revisions, high)
			}
			if now := s.Revision(); now >= high {
				t.Errorf("the revision is %d, want less than the %d before the restore", now, high)
			}

			gap := false
			waitUntil(t, "the watch has caught up with the new history", func() bool {
				target := must(s.FetchRevision(s.ctx))(t)
				if err := s.RequestWatchProgress(s.ctx); err != nil {
					t.Fatal(err)
				}
				for {
					select {
					case e := <-events:
						gap = gap || e.MayHaveMissedChanges && e.HistoryID == 1
						if e.HistoryID == 1 && !gap {
							t.Errorf("got %+v before the gap was reported", e)
						}
						if e.HistoryID == 1 && e.Revision >= target {
							return true
						}
					default:
						return false
					}
				}
			})
			bucket = s.mustCreateBucket(t, serverA, "1")
			key := record.SessionKey{Namespace: "im", Presence: "android", Client: "new"}
			s.mustWrite(t, SessionWrite{Key: key, Session: onlineSession(serverA), Bucket: bucket})
			waitUntil(t, "the watch shows what is written", func() bool {
				for _, change := range receive(t, events).Changes {
					if change.Key == key {
						return true
					}
				}
				return false
			})
		})
	}
}
