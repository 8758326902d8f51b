package store

import (
	"testing"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestForEachTombstoneReturnsOnlyOfflineClients(t *testing.T) {
	s := openStore(t, storetest.Start(t).Endpoints())
	bucket := s.mustCreateBucket(t, serverA, "1")
	gone := onlineSession(serverA)
	gone.Offline = true
	s.mustWrite(t, SessionWrite{Key: clientKey("a"), Session: onlineSession(serverA), Bucket: bucket},
		SessionWrite{Key: clientKey("b"), Session: onlineSession(serverA), Bucket: bucket}, SessionWrite{Key: clientKey("c"), Session: gone})
	progressCalls, offline := 0, []record.SessionKey{}
	if err := s.ForEachTombstone(s.ctx, func() { progressCalls++ }, func(t Tombstone) error {
		offline = append(offline, t.Key)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if progressCalls != 3 || len(offline) != 1 || offline[0] != clientKey("c") {
		t.Errorf("counted %d sessions with %v offline, want 3 with c offline", progressCalls, offline)
	}
}
