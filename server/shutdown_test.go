package server_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/transport"
)

func TestStoppingServerMovesItsClientsFirst(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	slowly := func(c *server.Config) { c.DrainFor, c.DrainRate = testTimeout, 4 }
	a, b := startServer(t, etcd.Endpoints(), "a", slowly), startServer(t, etcd.Endpoints(), "b")
	var clients []*mqtt5Client
	for i := range 12 {
		clients = append(clients, mustConnect(t, a.addr(), withClientID(fmt.Sprint("c", i))))
	}
	eventually(t, "a knows of b, and b of a", func() bool {
		return mustConnect(t, a.addr(), withClientID("looks")).serverHints() != "" && mustConnect(t, b.addr(), withClientID("looks")).serverHints() != ""
	})
	stopped := make(chan struct{})
	go func() { defer close(stopped); a.stop() }()
	eventually(t, "the stopping server isn't ready", func() bool { return a.Ready() != nil })
	eventually(t, "no client is sent to the stopping server", func() bool { return mustConnect(t, b.addr(), withClientID("looks")).serverHints() == "" })
	if n := connectMQTT5(t, a.addr(), withClientID("late")); n.connectErr == nil || n.connack == nil || n.connack.ReasonCode != 0x9c || n.connack.Properties.ServerReference != b.addr() {
		t.Errorf("a new client got %v with error %v, want use another server, and which", n.connack, n.connectErr)
	}
	for i, c := range clients {
		d := c.awaitDisconnect(t)
		if d.ReasonCode != 0x9c || d.Properties.ServerReference != b.addr() {
			t.Errorf("client %d got DISCONNECT %#x with server %q, want use another server, and which", i, d.ReasonCode, d.Properties.ServerReference)
		}
		clients[i] = mustConnect(t, b.addr(), withClientID(fmt.Sprint("c", i)))
	}
	select {
	case <-stopped: // the server doesn't wait until the end of DrainFor
	case <-time.After(testTimeout):
		t.Fatal("the server doesn't stop after its last client has left")
	}
	for i := range clients {
		pingUntilOnline(t, b, "phone", fmt.Sprint("c", i), clients[i].conn)
		for _, s := range sessionHistory(t, etcd.Client(), "phone", fmt.Sprint("c", i)) {
			if s.Offline {
				t.Errorf("client %d was recorded offline", i)
			}
		}
	}
}

// serverHints returns the other servers in CONNACK.
func (c *mqtt5Client) serverHints() string { return c.connack.Properties.User.Get("rollcall-servers") }

// A client that only listens doesn't notice that its server ends. The server must disconnect
// it.
func TestReplacedServerDisconnectsItsClients(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	endpoints := storetest.StartEtcd(t)
	twin := func(incarnation string) (*server.Server, <-chan error) {
		s, err := server.New(server.Config{
			Name: "twin", Namespace: "rollcall-system", Incarnation: incarnation, Listen: "127.0.0.1:0", ListenTLS: "127.0.0.1:0",
			ListenWebSocket: "127.0.0.1:0", TLS: p.server.ServerConfig(false), Capacity: 10, Store: openStore(t, endpoints), Presences: testPresences,
			Authenticator: passwordAuthenticator{}, Logger: testLogger(t), Registerer: prometheus.NewRegistry(), Loops: configuredLoops(),
		})
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		ctx, stop := context.WithCancel(context.Background())
		t.Cleanup(stop)
		go func() { ended <- s.Run(ctx) }()
		eventually(t, incarnation+" is ready", func() bool { return s.Ready() == nil })
		return s, ended
	}
	first, ended := twin("twin.1")
	connectOverWebSocket(t, dialWebSocket(t, "ws://"+first.AddrOf(transport.WebSocket).String(), nil, "mqtt"), "web")
	mustConnect(t, first.Addr().String(), withClientID("plain"))
	conn, err := tls.Dial("tcp", first.AddrTLS().String(), p.client.ClientConfig("rollcall"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write(connect311Packet(4, "secure", "im/phone", "alice")); err != nil {
		t.Fatal(err)
	}
	expectBytes(t, conn, connack311Packet, "over TLS")
	twin("twin.2")
	select {
	case err := <-ended:
		if !errors.Is(err, server.ErrReplaced) || first.Ready() == nil {
			t.Errorf("the replaced server ended with %v, ready %v; want ErrReplaced, and not ready", err, first.Ready() == nil)
		}
	case <-time.After(testTimeout):
		t.Fatal("the replaced server doesn't stop")
	}
}

// A backup of etcd can contain the record of an earlier process with the same name.
func TestServerKeepsItsNameAfterRestore(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	first := startServer(t, etcd.Endpoints(), "again")
	backup := etcd.TakeBackup()
	first.stop()
	second := startServer(t, etcd.Endpoints(), "again")
	etcd.Restore(backup)
	eventually(t, "the second process is registered again", func() bool {
		return readServerRecord(t, second.store, second.name).Incarnation == second.config.Incarnation
	})
}
