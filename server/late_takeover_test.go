package server_test

import (
	"syscall"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// A client keeps its connection to a late server until another server has accepted it. The late server reads
// the heartbeats on that connection afterwards.
func TestOldConnectionNeitherTakesClientBackNorEndsItsSession(t *testing.T) {
	t.Parallel()
	for name, last := range map[string][]byte{"heartbeats": pingreqPacket, "DISCONNECT": {0xe0, 0}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			etcd := storetest.Start(t)
			a, b := startChild(t, etcd.Endpoints()[0]), startServer(t, etcd.Endpoints(), "b")
			old := dialRaw(t, a.addr)
			old.send(connect5Packet("c", "im/phone", "alice", 60))
			old.expectConnack(0)
			eventually(t, "the client is recorded at its first server", func() bool {
				old.send(pingreqPacket)
				got, _ := readSession(t, b.store, "phone", "c")
				return got.Incarnation == "child.1"
			})

			a.signal(syscall.SIGSTOP)
			old.send(pingreqPacket)
			pingUntilOnline(t, b, "phone", "c", mustConnect(t, b.addr(), withClientID("c"), withUserName("im/phone"), withKeepAlive(60)).conn)
			old.send(last)
			a.signal(syscall.SIGCONT)
			old.readUntilClosed()
			// The server writes in order, so it has written everything about c when the next client is recorded.
			next := dialRaw(t, a.addr)
			next.send(connect5Packet("next", "im/phone", "alice", 60))
			eventually(t, "the resumed server writes again", func() bool {
				next.send(pingreqPacket)
				got, _ := readSession(t, b.store, "phone", "next")
				return got.Incarnation == "child.1"
			})
			if got := sessionHistory(t, etcd.Client(), "phone", "c"); len(got) != 2 || got[1].Incarnation != b.config.Incarnation || got[1].Offline {
				t.Errorf("the client has the records %+v, want one at each server", got)
			}
		})
	}
}
