package server_test

import (
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestClientsStayOnlineDuringEtcdOutage(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("it takes the store ten seconds to count as away")
	}
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a"), startServer(t, etcd.Endpoints(), "b")
	stays, moves, leaves := dialRaw(t, a.addr()), mustConnect(t, a.addr(), withClientID("moves"), withUserName("im/quick"), withKeepAlive(3)), mustConnect(t, a.addr(), withClientID("leaves"), withUserName("im/quick"))
	stays.conn.SetDeadline(time.Now().Add(5 * time.Minute))
	stays.send(connect5Packet("stays", "im/quick", "alice", 10))
	stays.expectConnack(0)
	for _, name := range []string{"stays", "moves", "leaves"} {
		awaitOnline(t, a, "quick", name)
	}
	stays.send(pingreqPacket)
	expectBytes(t, stays.conn, pingrespPacket, "the client that stays")
	etcd.Stop()
	away := time.Now()
	eventually(t, "the store is away", func() bool { return a.store.UnavailableFor(time.Now()) > 6*time.Second })

	stays.send([]byte{0xc0, 0})
	if p := stays.readPacket(); p.Type != packets.PINGRESP {
		t.Fatalf("%v, want PINGRESP", p.PacketType())
	}
	// While the store is down, one client moves to the other server, and its session here ends.
	// Another one leaves, returns and leaves again.
	moves.conn.Close()
	moved := mustConnect(t, b.addr(), withClientID("moves"), withUserName("im/quick"), withKeepAlive(5))
	for range 2 {
		if err := leaves.Disconnect(&paho.Disconnect{}); err != nil {
			t.Fatal(err)
		}
		leaves = mustConnect(t, a.addr(), withClientID("leaves"), withUserName("im/quick"))
	}
	if err := leaves.Disconnect(&paho.Disconnect{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the old server has no session of the client that moved", func() bool {
		return a.metricValue("rollcall_server_sessions", "kind", "client") == 1
	})
	if err := a.Ready(); err != nil {
		t.Errorf("the server isn't ready during the outage: %v", err)
	}
	t.Logf("the store was away for %v", time.Since(away))
	etcd.Restart()

	// The servers have lost their leases meanwhile, so unwritten sessions need another
	// heartbeat.
	eventually(t, "the client that moved is online at its new server", func() bool {
		sendPing(t, moved.conn)
		sendPing(t, stays.conn)
		s, _ := readSession(t, b.store, "quick", "moves")
		return s.Incarnation == b.config.Incarnation
	})
	eventually(t, "the client that left is offline", func() bool {
		s, _ := readSession(t, b.store, "quick", "leaves")
		return s.Offline
	})
	c := etcd.Client()
	for _, name := range []string{"stays", "moves"} {
		for _, s := range sessionHistory(t, c, "quick", name) {
			if s.Offline {
				t.Errorf("%s was recorded offline: %+v", name, s)
			}
		}
	}
	if got := sessionHistory(t, c, "quick", "leaves"); len(got) != 2 {
		t.Errorf("the queued change was written %d times, want once: %+v", len(got)-1, got)
	}
	eventually(t, "the servers are registered again", func() bool {
		return readServerRecord(t, b.store, a.name).Address != "" && readServerRecord(t, b.store, b.name).Address != ""
	})
}
