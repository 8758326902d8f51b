package history

import (
	"testing"

	"github.com/rollcall-dev/rollcall/test/harness"
)

// A client moves from one server to another, and then etcd is restored from an older backup. The
// first server finds itself in the client's record, although the client has left. The second one
// can correct the record only after the client's next heartbeat. Until then, no server may mark
// the client as offline.
func TestEtcdRestoreKeepsClientsOnline(t *testing.T) {
	if testing.Short() {
		t.Skip("starts and stops etcd several times")
	}
	const keepaliveSeconds = 10 // seconds between heartbeats, which gives a lease of 15.5 s
	w := newTestCluster(t)
	connectClient := func(client string, l *serverInstance) *recordedConn {
		t.Helper()
		c, err := dialServer(w.recorder, l, client, keepaliveSeconds)
		if err != nil {
			t.Fatalf("%s: %v", client, err)
		}
		t.Cleanup(func() { c.Close() })
		harness.Eventually(t, client+" is recorded at its server", func() bool {
			_ = c.sendHeartbeat(client) // a restored etcd makes the server ignore the first heartbeat
			return w.isOnlineAt(client, l)
		})
		return c
	}
	first, second := w.instance(0), w.instance(1)
	connectClient("wanderer", first).Close()
	backup := w.takeBackup()
	movedConn := connectClient("wanderer", second)
	w.restoreEtcd(backup, func() { w.etcd.Restore(backup) })
	// When the first server has written this record, it has also written all that it would write about the
	// client that moved.
	connectClient("stranger", first)
	if err := movedConn.sendHeartbeat("wanderer"); err != nil {
		t.Fatalf("a heartbeat of the wanderer: %v", err)
	}
	harness.Eventually(t, "the wanderer is recorded at its server", func() bool {
		_ = movedConn.sendHeartbeat("wanderer")
		return w.isOnlineAt("wanderer", second)
	})
	w.stopRecording()
	for _, p := range w.recorder.puts {
		if p.Offline {
			t.Errorf("Server %d has marked %s as offline", p.Server, p.Client)
		}
	}
}
