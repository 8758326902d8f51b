package store

import (
	"errors"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestNextLeaderGetsAssignmentsAndPenalties(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := openStore(t, etcd.Endpoints()), openStore(t, etcd.Endpoints())
	first := must(a.Campaign(a.ctx, "a"))(t)
	assignments, failbacks, penalties := b.WatchFallbackAssignments(b.ctx), b.WatchPendingFailbacks(b.ctx), b.WatchFlapPenalties(b.ctx)
	receive(t, assignments)
	receive(t, failbacks)
	receive(t, penalties)

	at := time.Unix(1_800_000_000, 0).UTC()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(first.PutFallbackAssignment(a.ctx, serverA, record.FallbackProbeAssignment{Address: "a:1", Observers: []record.FallbackObserver{{Name: record.ServerObserverName("ns/b"), BootTime: 7}}}))
	if got := receive(t, assignments).Put[serverA]; got.LeaderTerm != first.Term() || got.Address != "a:1" || got.Observers[0].Name != "server:ns:b" {
		t.Errorf("got assignment %+v, want address a:1 and stand-in server:ns:b in term %d", got, first.Term())
	}
	want := record.FlapPenalty{Incarnation: "u.1", Value: 3000, FailedAt: at, SuppressedUntil: at.Add(time.Hour)}
	check(first.PutFlapPenalty(a.ctx, serverA, want))
	if got := receive(t, penalties).Put[serverA]; got != want {
		t.Errorf("got penalty %+v, want %+v", got, want)
	}

	// Only a full drain leaves a pending failback. A directive that moves some of the clients doesn't.
	check(first.PutDirective(a.ctx, serverA, record.Directive{Failover: "ns/some", Incarnation: "u.1", ClientsToMove: 3}))
	check(first.DeleteDirective(a.ctx, serverA, "ns/some"))
	if n := countKeys(t, etcd.Client(), pendingFailbacksPrefix); n != 0 {
		t.Errorf("%d records of clients to return are left after only some clients moved, want none", n)
	}
	check(first.PutDirective(a.ctx, serverA, record.Directive{Failover: "ns/all", Incarnation: "u.1", Drain: true}))
	check(first.DeleteDirective(a.ctx, serverA, "ns/other"))
	check(first.DeleteDirective(a.ctx, serverA, "ns/all"))
	if got := receive(t, failbacks).Put[serverA]; got.Failover != "ns/all" || got.RecoveredAt.IsZero() {
		t.Errorf("got %+v, want a record that clients return after failover ns/all", got)
	}

	must(etcd.Client().Revoke(a.ctx, first.lease.id))(t)
	for what, err := range map[string]error{
		"an assignment":                 first.PutFallbackAssignment(a.ctx, serverA, record.FallbackProbeAssignment{}),
		"a penalty":                     first.DeleteFlapPenalty(a.ctx, serverA),
		"a record of clients to return": first.DeletePendingFailback(a.ctx, serverA),
	} {
		if !errors.Is(err, ErrNotLeader) {
			t.Errorf("%s of a former leader: got error %v, want %v", what, err, ErrNotLeader)
		}
	}
	second := must(b.Campaign(b.ctx, "b"))(t)
	check(second.DeleteFallbackAssignment(b.ctx, serverA))
	check(second.DeleteFlapPenalty(b.ctx, serverA))
	check(second.DeletePendingFailback(b.ctx, serverA))
	for what, deleted := range map[string][]string{
		"assignment": receive(t, assignments).Deleted, "penalty": receive(t, penalties).Deleted, "due": receive(t, failbacks).Deleted,
	} {
		if len(deleted) != 1 || deleted[0] != serverA {
			t.Errorf("%s: deleted those of %v, want only %s", what, deleted, serverA)
		}
	}
}

func TestObservingServerReadsOnlyNamesOfServers(t *testing.T) {
	if got, ok := record.ParseServerObserverName(record.ServerObserverName("ns/b-0")); !ok || got != "ns/b-0" {
		t.Errorf("the observer name of server ns/b-0 gives %q, %v", got, ok)
	}
	for _, name := range []string{"node-1", record.ControllerObserverName("c-1")} {
		if got, ok := record.ParseServerObserverName(name); ok {
			t.Errorf("%q isn't a server, but gives %q", name, got)
		}
	}
}
