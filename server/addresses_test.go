package server_test

import (
	"net"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// A browser can't connect to the address for MQTT over TCP.
func TestWebSocketClientsMoveToWebSocketAddresses(t *testing.T) {
	t.Parallel()
	etcd := storetest.StartEtcd(t)
	at := func(address string) func(*server.Config) {
		return func(c *server.Config) { c.AdvertiseWebSocket = address }
	}
	a, b := startServer(t, etcd, "a", withWebSocketListener, at("a.example.com:8084")), startServer(t, etcd, "b", withWebSocketListener, at("b.example.com:8084"))
	plain := startServer(t, etcd, "plain")
	eventually(t, "the servers know of each other", func() bool {
		l := mustConnect(t, a.addr(), withClientID("looks")).serverHints()
		return strings.Contains(l, b.addr()) && strings.Contains(l, plain.addr())
	})
	c := connectOverWebSocket(t, dialWebSocket(t, "ws://"+a.AddrOf(transport.WebSocket).String(), nil, "mqtt"), "page")
	if got := c.serverHints(); !strings.Contains(got, "b.example.com:8084") || strings.Contains(got, "127.0.0.1") {
		t.Errorf("the web page got the servers %s, want only b.example.com:8084", got)
	}
	putDirective(t, becomeLeader(t, b.store), a, record.Directive{
		Failover: "im/f1", Drain: true, Targets: []record.MoveTarget{{Server: b.name, Address: b.addr(), Weight: 1}}, ClientsPerSecond: 100,
	})
	if d := c.awaitDisconnect(t); d.ReasonCode != 0x9c || d.Properties.ServerReference != "b.example.com:8084" {
		t.Errorf("got DISCONNECT %#x with server %q, want use another server, b.example.com:8084", d.ReasonCode, d.Properties.ServerReference)
	}
}

func TestServerWorksWithIPv6Only(t *testing.T) {
	t.Parallel()
	if l, err := net.Listen("tcp", "[::1]:0"); err != nil {
		t.Skipf("this machine has no IPv6: %v", err)
	} else {
		l.Close()
	}
	p := newPKI(t)
	a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) {
		c.Listen, c.ListenBeats, c.ListenWebSocket, c.ListenTLS, c.ListenUDP = "[::1]:0", "[::1]:0", "[::1]:0", "[::1]:0", "[::1]:0"
		c.TLS, c.ConnectionsPerAddress = p.server.ServerConfig(false), 1
	})
	if got := readServerRecord(t, a.store, a.name); !strings.HasPrefix(got.Address, "[::1]:") || !strings.HasPrefix(got.HTTPAddress, "[::1]:") {
		t.Errorf("the server's record has the addresses %q and %q, want [::1]", got.Address, got.HTTPAddress)
	}
	first := mustConnect(t, a.addr(), withClientID("tcp"))
	if second := connectMQTT5(t, a.addr(), withClientID("second")); second.connectErr == nil || second.connack.ReasonCode != 0x97 {
		t.Errorf("a second connection of one address: got %+v, want quota exceeded", second.connack)
	}
	if err := first.Disconnect(&paho.Disconnect{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the first connection isn't counted any more", func() bool { return a.metricValue("rollcall_server_addresses", "", "") == 0 })
	if got := httpClientFor(t, a, "alice").sendHeartbeat("http", ""); got.status != 200 {
		t.Errorf("a heartbeat by HTTP: got %+v, want 200", got)
	}
	awaitOnline(t, a, "phone", "http")
}
