package server_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// becomeLeader makes this store the leader until the test ends. Only the leader can write directives.
func becomeLeader(t testing.TB, s *store.Store) *store.Leadership {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	l, err := s.Campaign(ctx, "test")
	if err != nil {
		t.Fatalf("campaign: %v", err)
	}
	t.Cleanup(func() { _ = l.Resign(context.Background()) })
	return l
}

func putDirective(t testing.TB, l *store.Leadership, to *testServer, d record.Directive) {
	t.Helper()
	if d.Incarnation == "" {
		d.Incarnation = to.config.Incarnation
	}
	d.LeaderTerm = l.Term()
	if err := l.PutDirective(t.Context(), to.name, d); err != nil {
		t.Fatal(err)
	}
}

func withdrawDirective(t testing.TB, l *store.Leadership, from *testServer, failover string) {
	t.Helper()
	if err := l.DeleteDirective(t.Context(), from.name, failover); err != nil {
		t.Fatal(err)
	}
}

func TestDrainedServerRefusesNewClients(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a"), startServer(t, etcd.Endpoints(), "b")
	var clients []*mqtt5Client
	for i := range 8 {
		clients = append(clients, mustConnect(t, a.addr(), withClientID(fmt.Sprint("c", i))))
	}
	probe := mustConnect(t, a.addr(), withClientID("probe"), withUserName("rollcall-system/nodes"), withToken("agent"), withUserProperty(wire.PropProbeSession, "1"))
	broken := mustConnect(t, a.addr(), withClientID("broken"))
	broken.conn.Close()
	eventually(t, "all sessions are counted", func() bool { return readServerRecord(t, a.store, a.name).Sessions["im/phone"] == 9 })

	l := becomeLeader(t, b.store)
	targets := []record.MoveTarget{{Server: b.name, Address: b.addr(), Weight: 3}, {Server: "rollcall-system/c", Address: "192.0.2.1:1883", Weight: 1}}
	putDirective(t, l, a, record.Directive{Failover: "im/f0", Incarnation: "another.1", Drain: true, Targets: targets, ClientsPerSecond: 100, FirstWaveSize: 8})
	putDirective(t, l, a, record.Directive{Failover: "im/f1", Drain: true, Targets: targets, ClientsPerSecond: 100, FirstWaveSize: 2})
	sent := map[string]int{}
	for _, c := range clients {
		d := c.awaitDisconnect(t)
		if d.ReasonCode != 0x9c {
			t.Fatalf("got DISCONNECT %#x, want use another server", d.ReasonCode)
		}
		hints := wire.ParseServers(d.Properties.User.Get(wire.PropServers))
		if len(hints) != 2 || hints[0].Address != d.Properties.ServerReference {
			t.Errorf("got the servers %v and the reference %s, want two, and the first one as the reference", hints, d.Properties.ServerReference)
		}
		sent[d.Properties.ServerReference]++
	}
	if sent[b.addr()] != 6 || sent["192.0.2.1:1883"] != 2 {
		t.Errorf("clients were sent to %v, want three quarters to %s", sent, b.addr())
	}
	eventually(t, "the server's record shows that the drain is done", func() bool {
		d := readServerRecord(t, b.store, a.name).Drain
		return d != nil && *d == record.DrainProgress{Failover: "im/f1", RedirectedClients: 8, Done: true}
	})

	c := connectMQTT5(t, a.addr(), withClientID("new"))
	if c.connectErr == nil || c.connack.ReasonCode != 0x9c || c.connack.Properties.ServerReference == "" || c.connack.Properties.User.Get(wire.PropServers) == "" {
		t.Errorf("a new client got %v, want use another server, and which", c.connack)
	}
	old := dialRaw(t, a.addr())
	old.send(connect311Packet(4, "old", "im/phone", "alice"))
	if got := old.readUntilClosed(); string(got) != "\x20\x02\x00\x03" {
		t.Errorf("a new client with MQTT 3.1.1 got % x, want return code 3", got)
	}
	sendPing(t, probe.conn)
	select {
	case d := <-probe.disconnects:
		t.Errorf("the probe was disconnected: %+v", d)
	default:
	}
	if p := connectMQTT5(t, a.addr(), withClientID("probe-2"), withUserName("rollcall-system/nodes"), withToken("agent"), withUserProperty(wire.PropProbeSession, "1")); p.connectErr != nil {
		t.Errorf("a probe was refused: %v", p.connectErr)
	}
	// Other servers don't send clients to the drained server.
	eventually(t, "server b doesn't send clients to the drained one", func() bool {
		c := mustConnect(t, b.addr(), withClientID("looks"))
		defer c.Disconnect(&paho.Disconnect{})
		return c.connack.Properties.User.Get(wire.PropServers) == ""
	})

	withdrawDirective(t, l, a, "im/f1")
	eventually(t, "new clients are accepted again", func() bool {
		c := connectMQTT5(t, a.addr(), withClientID("again"))
		return c.connectErr == nil
	})
	eventually(t, "the server's record shows no drain", func() bool { return readServerRecord(t, b.store, a.name).Drain == nil })
}

func TestPartialDrainMovesOnlyRequestedCount(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a"), startServer(t, etcd.Endpoints(), "b")
	agent := mustConnect(t, a.addr(), withClientID("n1:0"), withUserName("rollcall-system/nodes"), withToken("agent"), withKeepAlive(1))
	disconnects := make(chan *paho.Disconnect, 10)
	for i := range 10 {
		c := mustConnect(t, a.addr(), withClientID(fmt.Sprint("c", i)))
		go func() {
			if d, ok := <-c.disconnects; ok {
				disconnects <- d
			}
		}()
	}
	l := becomeLeader(t, b.store)
	putDirective(t, l, a, record.Directive{
		Failover: "im/back", ClientsToMove: 4, ClientsPerSecond: 1000,
		Targets: []record.MoveTarget{{Server: b.name, Address: b.addr(), Weight: 1}},
	})
	eventually(t, "the move is done", func() bool {
		d := readServerRecord(t, b.store, a.name).Drain
		return d != nil && d.Done && d.RedirectedClients == 4
	})
	for range 4 {
		if d := <-disconnects; d.ReasonCode != 0x9c || d.Properties.ServerReference != b.addr() {
			t.Errorf("got DISCONNECT %+v, want use another server, %s", d, b.addr())
		}
	}
	if c := connectMQTT5(t, a.addr(), withClientID("new")); c.connectErr != nil {
		t.Errorf("a new client was refused: %v", c.connectErr)
	}
	sendPing(t, agent.conn)
	select {
	case d := <-disconnects:
		t.Errorf("a fifth client was moved: %+v", d)
	case d := <-agent.disconnects:
		t.Errorf("an agent was moved: %+v", d)
	default:
	}
}

func TestDrainWithUnreachableTargetKeepsClientsOnline(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a := startServer(t, etcd.Endpoints(), "a")
	c := mustConnect(t, a.addr(), withClientID("c"), withUserName("im/quick"), withKeepAlive(2))
	pingUntilOnline(t, a, "quick", "c", c.conn)
	l := becomeLeader(t, a.store)
	putDirective(t, l, a, record.Directive{
		Failover: "im/f", Drain: true, ClientsPerSecond: 100, FirstWaveSize: 10,
		Targets: []record.MoveTarget{{Server: "rollcall-system/b", Address: "127.0.0.1:1", Weight: 1}},
	})
	if d := c.awaitDisconnect(t); d.ReasonCode != 0x9c {
		t.Fatalf("got DISCONNECT %#x, want use another server", d.ReasonCode)
	}
	eventually(t, "the client may return", func() bool {
		c = connectMQTT5(t, a.addr(), withClientID("c"), withUserName("im/quick"), withKeepAlive(2))
		return c.connectErr == nil
	})
	if stranded := a.metricValue("rollcall_server_stranded_total", "", ""); stranded != 1 {
		t.Errorf("%v returned clients are counted, want 1", stranded)
	}
	if n := connectMQTT5(t, a.addr(), withClientID("new")); n.connectErr == nil {
		t.Error("a new client was accepted")
	}
	eventually(t, "the drain has no clients left to move", func() bool {
		d := readServerRecord(t, a.store, a.name).Drain
		return d != nil && d.Done
	})
	sendPing(t, c.conn)
	select {
	case d := <-c.disconnects:
		t.Errorf("the returned client was disconnected: %+v", d)
	default:
	}
	for _, s := range sessionHistory(t, etcd.Client(), "quick", "c") {
		if s.Offline {
			t.Error("the client was recorded offline")
		}
	}
}

func TestPartialDrainSparesClientsThatHaveMoved(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a := startServer(t, etcd.Endpoints(), "a")
	left := withUserProperty(wire.PropPreviousServer, "b:8883 "+wire.LeaveReasonTimedOut)
	for i := range 20 {
		mustConnect(t, a.addr(), withClientID(fmt.Sprint("twice", i)), left, withUserProperty(wire.PropRecentMoves, "1"))
	}
	once, never := mustConnect(t, a.addr(), withClientID("once"), left), mustConnect(t, a.addr(), withClientID("never"))
	putDirective(t, becomeLeader(t, a.store), a, record.Directive{
		Failover: "im/back", ClientsToMove: 2, ClientsPerSecond: 1000, Targets: []record.MoveTarget{{Server: "rollcall-system/b", Address: "b:8883", Weight: 1}},
	})
	for _, c := range []*mqtt5Client{never, once} {
		if d := c.awaitDisconnect(t); d.ReasonCode != 0x9c {
			t.Errorf("got DISCONNECT %#x, want use another server", d.ReasonCode)
		}
	}
}
