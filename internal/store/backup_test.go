package store

import (
	"testing"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestTombstonesReturnsOnlyOfflineClients(t *testing.T) {
	s := openStore(t, storetest.Start(t).Endpoints())
	bucket := s.bucket(t, serverA, "1")
	gone := session(serverA)
	gone.Offline = true
	s.write(t, SessionWrite{Key: client("a"), Session: session(serverA), Bucket: bucket},
		SessionWrite{Key: client("b"), Session: session(serverA), Bucket: bucket}, SessionWrite{Key: client("c"), Session: gone})
	heard, offline := 0, []record.SessionKey{}
	if err := s.Tombstones(s.ctx, func() { heard++ }, func(t Tombstone) error {
		offline = append(offline, t.Key)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if heard != 3 || len(offline) != 1 || offline[0] != client("c") {
		t.Errorf("counted %d sessions with %v offline, want 3 with c offline", heard, offline)
	}
}
