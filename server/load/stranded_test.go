package load

import (
	"fmt"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
)

// openConnection is a Connection that isn't being closed.
type openConnection struct{}

func (openConnection) Leaving() bool { return false }

func TestReadmissionDelayDependsOnLease(t *testing.T) {
	for offline, want := range map[time.Duration]time.Duration{
		time.Second: 500 * time.Millisecond, 8 * time.Second: 2 * time.Second, time.Hour: 5 * time.Second,
	} {
		if got := readmissionDelay(session.Lease{Offline: offline}); got != want {
			t.Errorf("a lease of %v: got a wait of %v, want %v", offline, got, want)
		}
	}
}

func TestStrandedClientIsReadmitted(t *testing.T) {
	table := session.NewTable[struct{}]()
	class := table.Class("im", "phone", false)
	c := DrainedClient{Connection: openConnection{}, Class: class, ID: "c"}
	d := NewDrain()
	now := time.Unix(1000, 0)
	d.Follow(now, &record.Directive{Failover: "im/f", Drain: true, ClientsPerSecond: 100, FirstWaveSize: 10, Targets: []record.MoveTarget{{Server: "b", Weight: 1}}})
	search := func(bool) []DrainedClient { return []DrainedClient{c} }
	if n := len(d.Next(now, search)); n != 1 {
		t.Fatalf("%d clients were sent away, want 1", n)
	}
	wait := session.Lease{Offline: 8 * time.Second} // the client may return after 2 s
	for _, step := range []struct {
		after time.Duration
		in    bool
	}{{time.Second, false}, {2100 * time.Millisecond, true}, {3 * time.Second, true}} {
		if got := d.Stranded(now.Add(step.after), c.key(), wait); got != step.in {
			t.Errorf("after %v: admitted again %v, want %v", step.after, got, step.in)
		}
	}
	another := record.SessionKey{Namespace: "im", Presence: "phone", Client: "d"}
	if d.Stranded(now.Add(3*time.Second), another, wait) {
		t.Error("another client was admitted at its first attempt")
	}
	if n := len(d.Next(now.Add(30*time.Second), search)); n != 0 || !d.Progress().Done {
		t.Errorf("%d clients were sent away again, drain done %v; want none, and the drain done", n, d.Progress().Done)
	}
	later := now.Add(2100*time.Millisecond + readmittedStayDuration + time.Second)
	if n := len(d.Next(later, search)); n != 1 {
		t.Errorf("%d clients were sent away again after their stay, want 1", n)
	}
	if d.Stranded(later.Add(time.Second), c.key(), wait) {
		t.Error("after it was sent away again, the client was admitted at once")
	}
	if !d.Stranded(later.Add(3*time.Second), c.key(), wait) {
		t.Error("after it was sent away again, the client wasn't admitted when no server took it")
	}
	// A client that returns after an hour isn't stranded, and is redirected again.
	if d.Stranded(later.Add(time.Hour), c.key(), wait) {
		t.Error("an hour later, the client was admitted at its first attempt")
	}
	// The end of the directive clears the redirected clients.
	d.Follow(later, nil)
	if len(d.redirectedClients) != 0 {
		t.Errorf("%d clients are remembered after the drain, want none", len(d.redirectedClients))
	}
}

func TestReadmissionDelayStartsWhenClientIsNotified(t *testing.T) {
	c := DrainedClient{Class: session.NewTable[struct{}]().Class("im", "phone", false), ID: "c"} // a client without a connection, which sends datagrams
	d := NewDrain()
	now := time.Unix(1000, 0)
	d.Follow(now, &record.Directive{Failover: "im/f", Drain: true, ClientsPerSecond: 100, FirstWaveSize: 10, Targets: []record.MoveTarget{{Server: "b", Weight: 1}}})
	if n := len(d.Next(now, func(bool) []DrainedClient { return []DrainedClient{c} })); n != 1 {
		t.Fatalf("%d clients are to be sent away, want 1", n)
	}
	now = now.Add(30 * time.Second) // the time of the client's next heartbeat
	d.MarkRedirected(now, c.key())
	for _, step := range []struct {
		after time.Duration
		in    bool
	}{{time.Second, false}, {2100 * time.Millisecond, true}} {
		if got := d.Stranded(now.Add(step.after), c.key(), session.Lease{Offline: 8 * time.Second}); got != step.in {
			t.Errorf("%v after the client was told: admitted again %v, want %v", step.after, got, step.in)
		}
	}
	d.Follow(now, &record.Directive{Failover: "im/g", ClientsToMove: 1})
	if d.MarkRedirected(now, c.key()); len(d.redirectedClients) != 0 {
		t.Error("a client is remembered, though the server isn't drained")
	}
}

// Event loops call RedirectTarget for every CONNECT. They must not wait while a million sessions are
// searched.
func TestClientSearchDoesntBlockNewConnections(t *testing.T) {
	d := NewDrain()
	now := time.Unix(1000, 0)
	directive := &record.Directive{Failover: "im/f", Drain: true, ClientsPerSecond: 100, FirstWaveSize: 10, Targets: []record.MoveTarget{{Server: "b", Weight: 1}}}
	d.Follow(now, directive)
	c := DrainedClient{Connection: openConnection{}, Class: session.NewTable[struct{}]().Class("im", "phone", false), ID: "c"}
	moves := d.Next(now, func(bool) []DrainedClient {
		if !d.mu.TryLock() {
			t.Error("a connecting client would have to wait for the lock")
			return nil
		}
		d.mu.Unlock()
		d.Follow(now, directive) // the rate may change during the search
		return []DrainedClient{c}
	})
	if len(moves) != 1 {
		t.Errorf("%d clients were sent away, want 1", len(moves))
	}
	moves = d.Next(now.Add(2*SearchEvery), func(bool) []DrainedClient {
		if d.mu.TryLock() {
			d.mu.Unlock()
			d.Follow(now, nil)
		}
		return []DrainedClient{c}
	})
	if len(moves) != 0 {
		t.Errorf("%d clients were sent away by a withdrawn directive, want none", len(moves))
	}
}

func TestStrandedClientsUseBoundedMemory(t *testing.T) {
	d := NewDrain()
	now := time.Unix(1000, 0)
	for i := range maxTrackedRedirects + 100 {
		d.Stranded(now, record.SessionKey{Client: fmt.Sprint(i)}, session.Lease{})
	}
	if len(d.redirectedClients) > maxTrackedRedirects {
		t.Errorf("%d clients are remembered, want at most %d", len(d.redirectedClients), maxTrackedRedirects)
	}
}
