package server_test

import (
	"context"
	"strconv"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestSheddingRefusesOnlyNewClients(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a"), startServer(t, etcd.Endpoints(), "b")
	stays, returns := mustConnect(t, a.addr(), withClientID("stays")), mustConnect(t, a.addr(), withClientID("returns"))
	l := becomeLeader(t, b.store)
	shed := record.Directive{RefuseNewClients: true, RetryAfterMillis: 4000}
	putDirective(t, l, a, shed)
	var new *mqtt5Client
	came := 0 // each attempt uses a new ID, because a client that has a session isn't refused
	eventually(t, "new clients are refused", func() bool {
		came++
		new = connectMQTT5(t, a.addr(), withClientID("new-"+strconv.Itoa(came)))
		return new.connectErr != nil
	})
	wait, err := strconv.Atoi(new.connack.Properties.User.Get(wire.PropRetryAfter))
	if new.connack.ReasonCode != 0x97 || err != nil || wait < 4000 || wait > 8000 || new.connack.Properties.User.Get(wire.PropServers) != "" {
		t.Errorf("a new client got %+v, want quota exceeded, a retry after 4 to 8 s, and no other servers", new.connack)
	}
	old := dialRaw(t, a.addr())
	old.send(connect311Packet(4, "old", "im/phone", "alice"))
	if got := old.readUntilClosed(); string(got) != "\x20\x02\x00\x03" {
		t.Errorf("a new client with MQTT 3.1.1 got % x, want return code 3", got)
	}
	if a.refusalCount("shedding") == 0 {
		t.Error("the refusal wasn't counted")
	}
	sendPing(t, stays.conn)
	returns.conn.Close()
	mustConnect(t, a.addr(), withClientID("returns"))
	mustConnect(t, a.addr(), withClientID("n1:0"), withUserName("rollcall-system/nodes"), withToken("agent"), withKeepAlive(1))
	mustConnect(t, a.addr(), withClientID("probe"), withUserName("rollcall-system/nodes"), withToken("agent"), withUserProperty(wire.PropProbeSession, "1"))
	if e := readServerRecord(t, b.store, a.name); e.Drain != nil {
		t.Errorf("the server's record shows a drain: %+v", e.Drain)
	}

	// A directive to refuse new clients doesn't replace the directive of a Failover.
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	targets := []record.MoveTarget{{Server: b.name, Address: b.addr(), Weight: 1}}
	putDirective(t, l, a, record.Directive{Failover: "im/f1", Drain: true, Targets: targets, ClientsPerSecond: 100, FirstWaveSize: 2})
	putDirective(t, l, a, shed)
	if got := (<-b.store.WatchDirectives(ctx)).Put[a.name]; got.Failover != "im/f1" || got.RefuseNewClients {
		t.Errorf("the directive is %+v, want that of failover im/f1", got)
	}
	if d := stays.awaitDisconnect(t); d.ReasonCode != 0x9c {
		t.Errorf("got DISCONNECT %#x, want use another server", d.ReasonCode)
	}
}
