package server_test

import (
	"fmt"
	"io"
	"syscall"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// awaitRecordedBy waits until a server process has recorded a client as online.
func awaitRecordedBy(t *testing.T, s *store.Store, incarnation, client string) {
	t.Helper()
	eventually(t, client+" is online at "+incarnation, func() bool {
		got, _ := readSession(t, s, "quick", client)
		return got.Incarnation == incarnation && !got.Offline
	})
}

// This test runs alone, because a server that gets no CPU time for a second makes clients
// reconnect.
func TestResumedServerDoesntOverwriteMovedSessions(t *testing.T) {
	etcd := storetest.Start(t)
	b := startServer(t, etcd.Endpoints(), "b")
	a := startChild(t, etcd.Endpoints()[0])
	c := etcd.Client()

	const moved = 20
	var old []*rawClient
	for i := range moved {
		r := dialRaw(t, a.addr)
		r.conn.SetDeadline(time.Now().Add(5 * time.Minute))
		r.send(connect5Packet(fmt.Sprint("moved-", i), "im/quick", "alice", 3)) // a lease of 5 s
		r.expectConnack(0)
		old = append(old, r)
	}
	stays := dialRaw(t, a.addr)
	stays.conn.SetDeadline(time.Now().Add(5 * time.Minute))
	stays.send(connect5Packet("stays", "im/quick", "alice", 10))
	stays.expectConnack(0)
	beat := func() {
		for _, r := range old {
			r.send(pingreqPacket)
		}
	}
	for i := range moved {
		beat()
		awaitRecordedBy(t, b.store, "child.1", fmt.Sprint("moved-", i))
	}
	awaitRecordedBy(t, b.store, "child.1", "stays")
	beat()
	stays.send(pingreqPacket)
	expectBytes(t, stays.conn, pingrespPacket, "the client that stays")

	a.signal(syscall.SIGSTOP)
	stopped := time.Now()
	// While the server stalls, its sockets receive heartbeats of clients that have left
	// since, and a CONNECT.
	beat()
	ghost := dialRaw(t, a.addr)
	ghost.send(connect5Packet("ghost", "im/quick", "alice", 1))
	// Most of these clients have given up when the server resumes. The last one still waits.
	waits := func(i int) *rawClient {
		r := dialRaw(t, a.addr)
		r.conn.SetDeadline(time.Now().Add(5 * time.Minute))
		r.send(connect5Packet(fmt.Sprint("waits-", i), "im/phone", "alice", 60)) // a lease of 95 s
		return r
	}
	for i := range 4 {
		waits(i).conn.Close()
	}
	last := waits(4)
	for i := range moved {
		sendPing(t, mustConnect(t, b.addr(), withClientID(fmt.Sprint("moved-", i)), withUserName("im/quick"), withKeepAlive(5), withUserProperty(wire.PropPreviousServer, a.addr+" "+wire.LeaveReasonTimedOut)).conn)
	}
	mustConnect(t, b.addr(), withClientID("ghost"), withUserName("im/quick"), withKeepAlive(5))
	for i := range moved {
		awaitOnline(t, b, "quick", fmt.Sprint("moved-", i))
	}
	awaitOnline(t, b, "quick", "ghost")
	eventually(t, "all moved clients are counted as takeovers", func() bool {
		return readServerRecord(t, b.store, b.name).Takeovers["child.1"].ClientInitiated() == moved
	})
	eventually(t, "the stopped server's lease has ended", func() bool { return readServerRecord(t, b.store, "rollcall-system/child").Address == "" })
	eventually(t, "the server is stopped for longer than the leases of its clients", func() bool { return time.Since(stopped) > 6*time.Second })

	a.signal(syscall.SIGCONT)
	for i, r := range old {
		for {
			p := r.readPacket()
			if p.Type == packets.PINGRESP {
				continue // the server may answer until it learns that the session was taken over
			}
			if d, ok := p.Content.(*packets.Disconnect); !ok || d.ReasonCode != 0x8e {
				t.Errorf("moved-%d got %v, want session taken over", i, p)
			}
			break
		}
	}
	eventually(t, "the server is registered again, with its sessions", func() bool {
		return readServerRecord(t, b.store, "rollcall-system/child").Sessions["im/quick"] >= 1
	})
	// The client that stayed doesn't count as silent for the time of the suspension.
	stays.send([]byte{0xc0, 0})
	if p := stays.readPacket(); p.Type != packets.PINGRESP {
		t.Errorf("the client that stayed got %v, want PINGRESP", p)
	}
	eventually(t, "the resumed server has dropped the session of the ghost", func() bool {
		return readServerRecord(t, b.store, "rollcall-system/child").Sessions["im/quick"] == 1
	})
	if _, err := io.Copy(io.Discard, last.conn); err != nil {
		t.Errorf("a client that connected during the stop, with a long interval, was disconnected: %v", err)
	}
	again := waits(4)
	again.expectConnack(0)
	eventually(t, "the client that connected during the stop is recorded", func() bool {
		again.send(pingreqPacket) // on a busy machine, the server may have stalled once more
		got, _ := readSession(t, b.store, "phone", "waits-4")
		return got.Incarnation == "child.1" && !got.Offline
	})
	eventually(t, "clients that gave up during the stop aren't counted", func() bool {
		return readServerRecord(t, b.store, "rollcall-system/child").Sessions["im/phone"] == 1
	})
	for i := range moved {
		checkMovedOnce(t, c, fmt.Sprint("moved-", i), b)
	}
	if got := sessionHistory(t, c, "quick", "ghost"); len(got) != 1 || got[0].Incarnation != b.config.Incarnation {
		t.Errorf("the ghost has the records %+v, want one, of server b", got)
	}
	if got := sessionHistory(t, c, "quick", "stays"); len(got) != 1 || got[0].Incarnation != "child.1" {
		t.Errorf("the client that stayed has the records %+v, want one, of the stopped server", got)
	}
}

// checkMovedOnce checks that a client was recorded online at the child, then at b, and nothing
// else.
func checkMovedOnce(t *testing.T, c *clientv3.Client, client string, b *testServer) {
	t.Helper()
	got := sessionHistory(t, c, "quick", client)
	if len(got) != 2 || got[0].Incarnation != "child.1" || got[1].Incarnation != b.config.Incarnation || got[0].Offline || got[1].Offline {
		t.Errorf("%s: %+v", client, got)
	}
}
