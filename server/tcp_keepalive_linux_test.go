package server_test

import (
	"net"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// A client without a keep-alive is online as long as its connection. If its machine fails,
// nothing closes the connection. The client must go offline all the same.
func TestLostClientWithoutKeepAliveGoesOffline(t *testing.T) {
	t.Parallel()
	if !namespacetest.RerunInIsolatedNetwork(t) {
		return
	}
	a := startServer(t, storetest.Start(t).Endpoints(), "a", withShortInterval)
	names := map[string]string{"lost": "127.0.1.1", "here": "127.0.1.2"}
	for name, from := range names {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
		conn, err := d.DialContext(t.Context(), "tcp", a.addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := conn.Write(connect5Packet(name, "im/phone", "alice", 0)); err != nil {
			t.Fatal(err)
		}
		awaitOnline(t, a, "phone", name)
	}
	begun := time.Now()
	namespacetest.DropPacketsTo(t, names["lost"])
	eventually(t, "the lost client is offline", func() bool { s, _ := readSession(t, a.store, "phone", "lost"); return s.Offline })
	t.Logf("after %v", time.Since(begun))
	if s, _ := readSession(t, a.store, "phone", "here"); s.Offline {
		t.Error("the reachable client is offline too")
	}
}
