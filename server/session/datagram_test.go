package session

import (
	"testing"
	"time"
	"unsafe"
)

// newTableWithSession returns a table with one session. datagrams sets whether its client may send datagrams.
func newTableWithSession(t testing.TB, datagrams bool) (*Table[fakeLink], Attached[fakeLink], Arrival[fakeLink]) {
	t.Helper()
	table := NewTable[fakeLink]()
	a := Arrival[fakeLink]{
		Class: table.Class("im", "phone", false), Client: "c", Principal: "alice", Link: &fakeLink{}, Now: 1,
		Lease: Lease{Interval: time.Second, Late: time.Second, Offline: 2 * time.Second}, Datagrams: datagrams,
	}
	got, err := table.Attach(a)
	if err != nil {
		t.Fatal(err)
	}
	return table, got, a
}

func TestDatagramsKeepSessionWithoutConnection(t *testing.T) {
	table, s, a := newTableWithSession(t, true)
	table.Release(s.Session, a.Link)
	for now := Tick(1); now < 200; now++ {
		if h, o := table.Datagram(s.Place, s.Arrival, uint32(now), now, true); o != Accepted || h.Client != "c" || h.Class != a.Class || h.Interval != time.Second {
			t.Fatalf("tick %d: got %+v with outcome %v, want client c and Accepted", now, h, o)
		}
		if silent := table.ExpireSilent(now, Excuses{}, nil); len(silent) != 0 {
			t.Fatalf("tick %d: the session ended, though its client sends heartbeats", now)
		}
	}
	if silent := table.ExpireSilent(300, Excuses{}, nil); len(silent) != 1 {
		t.Fatal("the session didn't end after the heartbeats stopped")
	}
	if _, o := table.Datagram(s.Place, s.Arrival, 1000, 301, true); o != Ended {
		t.Errorf("a heartbeat after the end: got outcome %v, want Ended", o)
	}
}

func TestInvalidDatagramsAreRefused(t *testing.T) {
	table, s, a := newTableWithSession(t, true)
	for _, c := range []struct {
		name    string
		place   Slot
		arrival uint64
		counter uint32
		want    Outcome
	}{
		{"the first number", s.Place, s.Arrival, 5, Accepted},
		{"the same number again", s.Place, s.Arrival, 5, Replayed},
		{"a lower number", s.Place, s.Arrival, 4, Replayed},
		{"a higher number", s.Place, s.Arrival, 6, Accepted},
		{"number 0", s.Place, s.Arrival, 0, Replayed},
		{"the number of another connection", s.Place, s.Arrival + 1, 7, Ended},
		{"another shard", s.Place + 1, s.Arrival, 7, Ended},
		{"a place without a session", 0, s.Arrival, 7, Ended},
		{"a place beyond the table", 1<<32 - 1, s.Arrival, 7, Ended},
	} {
		if expected := table.Expects(c.place, c.arrival, c.counter); expected != (c.want == Accepted) {
			t.Errorf("%s: Expects returned %v, want %v", c.name, expected, !expected)
		}
		if _, o := table.Datagram(c.place, c.arrival, c.counter, 1, true); o != c.want {
			t.Errorf("%s: got outcome %v, want %v", c.name, o, c.want)
		}
		if _, o := table.LeaveByDatagram(c.place, c.arrival, min(c.counter, 6)); o == Accepted {
			t.Errorf("%s: the client could leave with a number that was already used", c.name)
		}
	}
	again, err := table.Attach(a) // the same client reconnects
	if err != nil || again.Session != s.Session || again.Place != s.Place {
		t.Fatalf("got %+v with error %v, want the same session", again, err)
	}
	if _, o := table.Datagram(s.Place, s.Arrival, 8, 1, true); o != Ended {
		t.Errorf("a datagram of the earlier connection: got outcome %v, want Ended", o)
	}
	if _, o := table.Datagram(again.Place, again.Arrival, 1, 1, true); o != Accepted {
		t.Errorf("the first datagram of the new connection: got outcome %v, want Accepted", o)
	}
	a.Datagrams = false
	plain, err := table.Attach(a)
	if err != nil {
		t.Fatal(err)
	}
	if _, o := table.Datagram(plain.Place, plain.Arrival, 9, 1, true); o != Ended {
		t.Errorf("a datagram of a client that didn't request them: got outcome %v, want Ended", o)
	}
}

func TestClientLeavesByDatagram(t *testing.T) {
	table, s, _ := newTableWithSession(t, true)
	v, o := table.LeaveByDatagram(s.Place, s.Arrival, 1)
	if o != Accepted || v.Client != "c" || table.Live() != 0 {
		t.Errorf("got %+v with outcome %v and %d sessions, want client c, Accepted and none", v, o, table.Live())
	}
	if _, o := table.LeaveByDatagram(s.Place, s.Arrival, 2); o != Ended {
		t.Errorf("a second goodbye: got outcome %v, want Ended", o)
	}
}

func TestMoveRequestIsDeliveredByDatagram(t *testing.T) {
	table, s, a := newTableWithSession(t, true)
	if table.RequestMove(a.Class, "c", s.Arrival+1, 7) {
		t.Error("a move request for another connection was accepted")
	}
	if !table.RequestMove(a.Class, "c", s.Arrival, 7) {
		t.Fatal("the move request was refused")
	}
	view := func() (v View[fakeLink]) {
		table.Each(func(one View[fakeLink]) bool { v = one; return true })
		return v
	}
	if v := view(); v.ByDatagram {
		t.Errorf("before its first datagram, the client counts as sending them: %+v", v)
	}
	if h, _ := table.Datagram(s.Place, s.Arrival, 1, 1, true); h.Told != 7 || view().Heard {
		t.Errorf("%+v, %+v", h, view())
	}
	if !table.MarkMoveRequestSent(s.Place, s.Arrival) || table.MarkMoveRequestSent(s.Place, s.Arrival) {
		t.Error("HasHeard must return true only the first time")
	}
	if v := view(); v.Told != 7 || !v.Heard || !v.Datagrams || !v.ByDatagram {
		t.Errorf("%+v", v)
	}
	table.RequestMove(a.Class, "c", s.Arrival, 0)
	if h, _ := table.Datagram(s.Place, s.Arrival, 2, 1, true); h.Told != 0 || view().Heard {
		t.Errorf("the client got a withdrawn move request: %+v, %+v", h, view())
	}
	table.RequestMove(a.Class, "c", s.Arrival, 1<<16-1)
	again, err := table.Attach(a)
	if err != nil {
		t.Fatal(err)
	}
	if h, _ := table.Datagram(again.Place, again.Arrival, 1, 1, true); h.Told != 0 {
		t.Error("a move request for an earlier connection reached a later one")
	}
}

// The rights share an integer with the flags for datagrams, and must not change with them.
func TestDatagramFlagsDontChangeRights(t *testing.T) {
	table, s, a := newTableWithSession(t, true)
	view := func() View[fakeLink] { v, _ := table.Find(a.Class, "c"); return v }
	if view().Rights != 0 {
		t.Errorf("%+v", view())
	}
	a.Rights = 0xff
	again, err := table.Attach(a)
	if err != nil {
		t.Fatal(err)
	}
	s.Session.Attend(true)
	table.RequestMove(a.Class, "c", again.Arrival, 3)
	table.MarkMoveRequestSent(again.Place, again.Arrival)
	table.RequestMove(a.Class, "c", again.Arrival, 0)
	if h, _ := table.Datagram(again.Place, again.Arrival, 1, 1, true); !h.Attend || h.Told != 0 || view().Rights != 0xff {
		t.Errorf("%+v, %+v", h, view())
	}
	a.Rights = 1
	if _, err := table.Attach(a); err != nil || view().Rights != 1 {
		t.Errorf("after a new connection: got %+v with error %v, want rights 1", view(), err)
	}
}

func TestSpentCounterDoesntRenewLease(t *testing.T) {
	table, s, a := newTableWithSession(t, true)
	if o := table.ConsumeCounter(s.Place, s.Arrival, 5); o != Accepted {
		t.Errorf("got outcome %v, want Accepted", o)
	}
	if o := table.ConsumeCounter(s.Place, s.Arrival, 5); o != Replayed {
		t.Errorf("the same number again: got outcome %v, want Replayed", o)
	}
	if o := table.ConsumeCounter(s.Place, s.Arrival+1, 6); o != Ended {
		t.Errorf("the number of another connection: got outcome %v, want Ended", o)
	}
	if v, _ := table.Find(a.Class, "c"); v.LastBeat != 1 {
		t.Errorf("a spent number counted as a heartbeat: %+v", v)
	}
	if silent := table.ExpireSilent(100, Excuses{}, nil); len(silent) != 1 {
		t.Error("a spent number renewed the lease")
	}
}

// Abandon ends a session whose client has sent only CONNECT, but keeps a session whose client has also sent a
// datagram.
func TestOnlyUnprovenSessionsAreAbandoned(t *testing.T) {
	for _, c := range []struct {
		name           string
		sentDatagram   bool
		provesPresence bool
		wantAbandoned  bool
	}{
		{"no datagram", false, false, true},
		{"a datagram that may be old", true, false, true},
		{"a datagram that is certainly new", true, true, false},
	} {
		table, s, a := newTableWithSession(t, true)
		if c.sentDatagram {
			table.Datagram(s.Place, s.Arrival, 1, 1, c.provesPresence)
		}
		if _, ok := table.Abandon(s.Session, a.Link); ok != c.wantAbandoned || table.Has(a.Class, "c") == c.wantAbandoned {
			t.Errorf("%s: abandoned %v, want %v", c.name, ok, c.wantAbandoned)
		}
	}
}

// An attacker who hasn't seen a client's datagrams can't guess the number of its arrival.
func TestArrivalNumbersAreRandom(t *testing.T) {
	_, a, _ := newTableWithSession(t, true)
	_, b, _ := newTableWithSession(t, true)
	if a.Arrival < 1<<32 && b.Arrival < 1<<32 {
		t.Errorf("the first arrivals have the numbers %d and %d, want large random ones", a.Arrival, b.Arrival)
	}
}

func TestRenewChangesLeaseAndInterval(t *testing.T) {
	table, s, _ := newTableWithSession(t, true)
	if !table.RenewAt(s.Place, s.Arrival, Lease{Interval: time.Minute, Late: time.Minute, Offline: 2 * time.Minute}) {
		t.Fatal("the session wasn't found")
	}
	same := Lease{Interval: time.Minute, Late: time.Minute, Offline: 3 * time.Minute}
	if table.Interval(s.Session) != time.Minute || table.Renew(s.Session, same) || table.Interval(s.Session) != time.Minute {
		t.Errorf("the interval is %v, want a minute, as before", table.Interval(s.Session))
	}
	if table.RenewAt(s.Place, s.Arrival+1, Lease{}) {
		t.Error("the lease was changed with the number of another connection")
	}
	if silent := table.ExpireSilent(1000, Excuses{}, nil); len(silent) != 0 {
		t.Error("the session ended by its earlier lease")
	}
	same.Interval = time.Second
	if !table.Renew(s.Session, same) || table.Interval(s.Session) != time.Second {
		t.Errorf("the interval is %v, want a second", table.Interval(s.Session))
	}
}

// The size of a Session matters because every client has one, whether it sends datagrams or not.
func TestSessionUsesLittleMemory(t *testing.T) {
	if size := unsafe.Sizeof(Session[fakeLink]{}); size > 80 {
		t.Errorf("a session has %d bytes, want at most 80", size)
	}
}

// BenchmarkDatagram measures a heartbeat by datagram of one of a million sessions, in random
// order.
func BenchmarkDatagram(b *testing.B) {
	table, all, now := newFilledTable(b, 1_000_000, 10*time.Second)
	places := make([]Slot, len(all))
	for i, s := range all {
		_, hash := table.shardOfSession(s)
		places[i] = slotOf(s, hash)
		s.resetForNewConnection(true, 0)
	}
	b.ReportAllocs()
	n := 0
	for counter := uint32(1); b.Loop(); {
		if _, o := table.Datagram(places[n], all[n].connectSeq, counter, now, true); o != Accepted {
			b.Fatal(o)
		}
		if n++; n == len(all) {
			n = 0
			counter++
		}
	}
}
