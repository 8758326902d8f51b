package server_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// leader is the leadership that directives need. It becomes leader again if a slow machine has
// lost the lease.
type leader struct {
	*store.Leadership
	store *store.Store
}

// lead makes this store the leader until the test ends.
func lead(t testing.TB, s *store.Store) *leader {
	t.Helper()
	l := &leader{store: s}
	l.campaign(t)
	t.Cleanup(func() { _ = l.Resign(context.Background()) })
	return l
}

func (l *leader) campaign(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	won, err := l.store.Campaign(ctx, "test")
	if err != nil {
		t.Fatalf("campaign: %v", err)
	}
	l.Leadership = won
}

func direct(t testing.TB, l *leader, to *running, d record.Directive) {
	t.Helper()
	if d.Incarnation == "" {
		d.Incarnation = to.config.Incarnation
	}
	l.write(t, func(ctx context.Context) error {
		d.Term = l.Term()
		return l.PutDirective(ctx, to.name, d)
	})
}

// withdraw deletes a directive.
func withdraw(t testing.TB, l *leader, from *running, failover string) {
	t.Helper()
	l.write(t, func(ctx context.Context) error { return l.DeleteDirective(ctx, from.name, failover) })
}

// write tries again if the leader's term has ended, because the machine may be busy.
func (l *leader) write(t testing.TB, do func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for {
		err := do(ctx)
		if err == nil {
			return
		}
		if !errors.Is(err, store.ErrNotLeader) || ctx.Err() != nil {
			t.Fatal(err)
		}
		l.campaign(t)
	}
}

func TestDrainedServerRefusesNewClients(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := start(t, etcd.Endpoints(), "a"), start(t, etcd.Endpoints(), "b")
	var clients []*v5
	for i := range 8 {
		clients = append(clients, must(t, a.addr(), id(fmt.Sprint("c", i))))
	}
	probe := must(t, a.addr(), id("probe"), user("rollcall-system/nodes"), password("agent"), says(wire.PropProbe, "1"))
	broken := must(t, a.addr(), id("broken"))
	broken.conn.Close()
	eventually(t, "all sessions are counted", func() bool { return entry(t, a.store, a.name).Sessions["im/phone"] == 9 })

	l := lead(t, b.store)
	targets := []record.MoveTarget{{Server: b.name, Address: b.addr(), Weight: 3}, {Server: "rollcall-system/c", Address: "192.0.2.1:1883", Weight: 1}}
	direct(t, l, a, record.Directive{Failover: "im/f0", Incarnation: "another.1", Drain: true, Targets: targets, Rate: 100, FirstWaveSize: 8})
	direct(t, l, a, record.Directive{Failover: "im/f1", Drain: true, Targets: targets, Rate: 100, FirstWaveSize: 2})
	sent := map[string]int{}
	for _, c := range clients {
		d := c.ends(t)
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
		d := entry(t, b.store, a.name).Drain
		return d != nil && *d == record.DrainProgress{Failover: "im/f1", Redirected: 8, Done: true}
	})

	c := connect5(t, a.addr(), id("new"))
	if c.err == nil || c.ack.ReasonCode != 0x9c || c.ack.Properties.ServerReference == "" || c.ack.Properties.User.Get(wire.PropServers) == "" {
		t.Errorf("a new client got %v, want use another server, and which", c.ack)
	}
	old := dial(t, a.addr())
	old.send(connect3bytes(4, "old", "im/phone", "alice"))
	if got := old.rest(); string(got) != "\x20\x02\x00\x03" {
		t.Errorf("a new client with MQTT 3.1.1 got % x, want return code 3", got)
	}
	ping(t, probe.conn)
	select {
	case d := <-probe.gone:
		t.Errorf("the probe was disconnected: %+v", d)
	default:
	}
	if p := connect5(t, a.addr(), id("probe-2"), user("rollcall-system/nodes"), password("agent"), says(wire.PropProbe, "1")); p.err != nil {
		t.Errorf("a probe was refused: %v", p.err)
	}
	// Other servers don't send clients to it.
	eventually(t, "server b doesn't send clients to the drained one", func() bool {
		c := must(t, b.addr(), id("looks"))
		defer c.Disconnect(&paho.Disconnect{})
		return c.ack.Properties.User.Get(wire.PropServers) == ""
	})

	withdraw(t, l, a, "im/f1")
	eventually(t, "new clients are accepted again", func() bool {
		c := connect5(t, a.addr(), id("again"))
		return c.err == nil
	})
	eventually(t, "the server's record shows no drain", func() bool { return entry(t, b.store, a.name).Drain == nil })
}

func TestPartialDrainMovesOnlyRequestedCount(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := start(t, etcd.Endpoints(), "a"), start(t, etcd.Endpoints(), "b")
	agent := must(t, a.addr(), id("n1:0"), user("rollcall-system/nodes"), password("agent"), every(1))
	told := make(chan *paho.Disconnect, 10)
	for i := range 10 {
		c := must(t, a.addr(), id(fmt.Sprint("c", i)))
		go func() {
			if d, ok := <-c.gone; ok {
				told <- d
			}
		}()
	}
	l := lead(t, b.store)
	direct(t, l, a, record.Directive{
		Failover: "im/back", MoveCount: 4, Rate: 1000,
		Targets: []record.MoveTarget{{Server: b.name, Address: b.addr(), Weight: 1}},
	})
	eventually(t, "the move is done", func() bool {
		d := entry(t, b.store, a.name).Drain
		return d != nil && d.Done && d.Redirected == 4
	})
	for range 4 {
		if d := <-told; d.ReasonCode != 0x9c || d.Properties.ServerReference != b.addr() {
			t.Errorf("got DISCONNECT %+v, want use another server, %s", d, b.addr())
		}
	}
	if c := connect5(t, a.addr(), id("new")); c.err != nil {
		t.Errorf("a new client was refused: %v", c.err)
	}
	ping(t, agent.conn)
	select {
	case d := <-told:
		t.Errorf("a fifth client was moved: %+v", d)
	case d := <-agent.gone:
		t.Errorf("an agent was moved: %+v", d)
	default:
	}
}

func TestDrainWithUnreachableTargetKeepsClientsOnline(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a := start(t, etcd.Endpoints(), "a")
	c := must(t, a.addr(), id("c"), user("im/quick"), every(2))
	online(t, a, "quick", "c")
	l := lead(t, a.store)
	direct(t, l, a, record.Directive{
		Failover: "im/f", Drain: true, Rate: 100, FirstWaveSize: 10,
		Targets: []record.MoveTarget{{Server: "rollcall-system/b", Address: "127.0.0.1:1", Weight: 1}},
	})
	if d := c.ends(t); d.ReasonCode != 0x9c {
		t.Fatalf("got DISCONNECT %#x, want use another server", d.ReasonCode)
	}
	eventually(t, "the client may return", func() bool {
		c = connect5(t, a.addr(), id("c"), user("im/quick"), every(2))
		return c.err == nil
	})
	if stranded := a.metric("rollcall_server_stranded_total", "", ""); stranded != 1 {
		t.Errorf("%v returned clients are counted, want 1", stranded)
	}
	if n := connect5(t, a.addr(), id("new")); n.err == nil {
		t.Error("a new client was accepted")
	}
	eventually(t, "the drain has no clients left to move", func() bool {
		d := entry(t, a.store, a.name).Drain
		return d != nil && d.Done
	})
	ping(t, c.conn)
	select {
	case d := <-c.gone:
		t.Errorf("the returned client was disconnected: %+v", d)
	default:
	}
	for _, s := range history(t, etcd.Client(), "quick", "c") {
		if s.Offline {
			t.Error("the client was recorded offline")
		}
	}
}
