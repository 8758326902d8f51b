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
	a, b := start(t, etcd.Endpoints(), "a"), start(t, etcd.Endpoints(), "b")
	stays, returns := must(t, a.addr(), id("stays")), must(t, a.addr(), id("returns"))
	l := lead(t, b.store)
	shed := record.Directive{RefuseNewClients: true, RetryAfter: 4000}
	direct(t, l, a, shed)
	var new *v5
	came := 0 // a client that connected before the directive arrived isn't new
	eventually(t, "new clients are refused", func() bool {
		came++
		new = connect5(t, a.addr(), id("new-"+strconv.Itoa(came)))
		return new.err != nil
	})
	wait, err := strconv.Atoi(new.ack.Properties.User.Get(wire.PropRetryAfter))
	if new.ack.ReasonCode != 0x97 || err != nil || wait < 4000 || wait > 8000 || new.ack.Properties.User.Get(wire.PropServers) != "" {
		t.Errorf("a new client got %+v, want quota exceeded, a retry after 4 to 8 s, and no other servers", new.ack)
	}
	old := dial(t, a.addr())
	old.send(connect3bytes(4, "old", "im/phone", "alice"))
	if got := old.rest(); string(got) != "\x20\x02\x00\x03" {
		t.Errorf("a new client with MQTT 3.1.1 got % x, want return code 3", got)
	}
	if a.refused("shedding") == 0 {
		t.Error("the refusal wasn't counted")
	}
	ping(t, stays.conn)
	returns.conn.Close()
	must(t, a.addr(), id("returns"))
	must(t, a.addr(), id("n1:0"), user("rollcall-system/nodes"), password("agent"), every(1))
	must(t, a.addr(), id("probe"), user("rollcall-system/nodes"), password("agent"), says(wire.PropProbe, "1"))
	if e := entry(t, b.store, a.name); e.Drain != nil {
		t.Errorf("the server's record shows a drain: %+v", e.Drain)
	}

	// This doesn't replace the directive of a Failover.
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	targets := []record.MoveTarget{{Server: b.name, Address: b.addr(), Weight: 1}}
	direct(t, l, a, record.Directive{Failover: "im/f1", Drain: true, Targets: targets, Rate: 100, FirstWaveSize: 2})
	direct(t, l, a, shed)
	if got := (<-b.store.WatchDirectives(ctx)).Put[a.name]; got.Failover != "im/f1" || got.RefuseNewClients {
		t.Errorf("the directive is %+v, want that of failover im/f1", got)
	}
	if d := stays.ends(t); d.ReasonCode != 0x9c {
		t.Errorf("got DISCONNECT %#x, want use another server", d.ReasonCode)
	}
}
