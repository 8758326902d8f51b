package client

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// watching returns the changes that Watch reports.
func (s *subject) watching(ctx context.Context, presence, client string) <-chan Change {
	told := make(chan Change)
	go func() {
		defer close(told)
		for c, err := range s.Watch(ctx, presence, client) {
			if err != nil {
				c.Client = "error: " + err.Error()
			}
			told <- c
		}
	}()
	return told
}

func TestWatchContinuesAfterMove(t *testing.T) {
	bubble(t, func(t *testing.T) {
		one, two := server(a, hint(b, 0)), server(b)
		s := newWorld(one, two).start(t, nil, a)
		ctx, stop := context.WithCancel(t.Context())
		told := s.watching(ctx, "im/android", "") // before the client is connected
		s.expect(Connected, a)
		next := func(client string, online bool, revision int64) {
			t.Helper()
			if c := <-told; c.Client != client || c.Online != online || c.Revision != revision {
				t.Errorf("got change %+v, want client %q, online %v, revision %d", c, client, online, revision)
			}
		}
		s.quiet(time.Second)
		if f := one.subscribed(); !slices.Equal(f, []string{"$rollcall/presence/im/android/+"}) {
			t.Errorf("subscribed to %v", f)
		}
		one.publish("ann", wire.PresenceState{State: wire.StateOnline, Revision: 5, Interval: 5000, Server: "test/a"}, true)
		one.publish("bob", wire.PresenceState{State: wire.StateOnline, Revision: 6}, true)
		one.publish(wire.EndOfClientList, wire.PresenceState{State: wire.StateCurrent, Revision: 7}, true)
		one.publish("cid", wire.PresenceState{State: wire.StateOnline, Revision: 8}, false)
		one.publish("cid", wire.PresenceState{State: wire.StateOnline, Revision: 8}, false)
		if c := <-told; c.Client != "ann" || c.Interval != 5*time.Second || c.Server != "test/a" {
			t.Errorf("%+v", c)
		}
		next("bob", true, 6)
		next("", false, 7)
		next("cid", true, 8)
		one.hangUp()
		s.expect(Moved, b)
		s.quiet(time.Second)
		two.publish("bob", wire.PresenceState{State: wire.StateOnline, Revision: 6}, true)
		two.publish("cid", wire.PresenceState{State: wire.StateOnline, Revision: 12}, true)
		two.publish(wire.EndOfClientList, wire.PresenceState{State: wire.StateCurrent, Revision: 13}, true)
		next("cid", true, 12)
		next("ann", false, 13)
		next("", false, 13)
		stop()
		if c, ok := <-told; ok {
			t.Errorf("got change %+v after the watch ended", c)
		}
		s.quiet(time.Second)
		if f := two.subscribed(); len(f) != 0 {
			t.Errorf("still subscribed to %v", f)
		}
		s.close()
	})
}

func TestWatchGetsChangesRightAfterPreviousWatchEnds(t *testing.T) {
	bubble(t, func(t *testing.T) {
		one := server(a)
		s := newWorld(one).start(t, nil)
		s.expect(Connected, a)
		for n := range int64(100) {
			for range 3 {
				ctx, stop := context.WithCancel(t.Context())
				told := s.watching(ctx, "im/android", "")
				synctest.Wait()
				stop()
				<-told
			}
			ctx, stop := context.WithCancel(t.Context())
			told := s.watching(ctx, "im/android", "")
			s.quiet(time.Second)
			if f := one.subscribed(); len(f) != 1 {
				t.Fatalf("round %d: subscribed to %v, want one filter", n, f)
			}
			one.publish("bob", wire.PresenceState{State: wire.StateOnline, Revision: n + 1}, true)
			if c := <-told; c.Client != "bob" || c.Revision != n+1 {
				t.Errorf("got change %+v, want bob", c)
			}
			stop()
			<-told
		}
		s.close()
	})
}

func TestSecondWatchGetsClientsAlreadyKnown(t *testing.T) {
	bubble(t, func(t *testing.T) {
		one := server(a)
		s := newWorld(one).start(t, nil)
		s.expect(Connected, a)
		ctx, stop := context.WithCancel(t.Context())
		first := s.watching(ctx, "im/android", "")
		s.quiet(time.Second)
		next := func(told <-chan Change, client string, online bool, revision int64) {
			t.Helper()
			if c := <-told; c.Client != client || c.Online != online || c.Revision != revision {
				t.Errorf("got change %+v, want client %q, online %v, revision %d", c, client, online, revision)
			}
		}
		one.publish("ann", wire.PresenceState{State: wire.StateOnline, Revision: 5}, true)
		next(first, "ann", true, 5)
		second := s.watching(ctx, "im/android", "") // while the first one gets the list
		next(second, "ann", true, 5)
		one.publish("bob", wire.PresenceState{State: wire.StateOnline, Revision: 6}, true)
		one.publish(wire.EndOfClientList, wire.PresenceState{State: wire.StateCurrent, Revision: 7}, true)
		for _, told := range []<-chan Change{first, second} {
			next(told, "bob", true, 6)
			next(told, "", false, 7)
		}
		one.publish("bob", wire.PresenceState{State: wire.StateOffline, Revision: 9}, false)
		next(first, "bob", false, 9)
		next(second, "bob", false, 9)
		third := s.watching(ctx, "im/android", "")
		next(third, "ann", true, 5)
		next(third, "", false, 9)
		if f := one.subscribed(); len(f) != 1 {
			t.Errorf("subscribed to %v, want once", f)
		}
		stop()
		for _, told := range []<-chan Change{first, second, third} {
			if c, ok := <-told; ok {
				t.Errorf("got change %+v after the watch ended", c)
			}
		}
		s.close()
	})
}

func TestEndOfListComesAfterItsClients(t *testing.T) {
	w := newWatches()
	one, _ := w.begin("x")
	one.tell([]Change{{Client: "ann", Online: true, Revision: 5}, {Revision: 6}}) // the caller reads nothing, and the client moves to another server
	one.tell([]Change{{Client: "bob", Online: true, Revision: 7}, {Revision: 8}})
	if q := w.unread(one); len(q) == 0 || q[len(q)-1].Revision != 8 {
		t.Errorf("got changes %+v, want the end of the second list last", q)
	}
}

func TestWatchRetriesUntilServerHasCapacity(t *testing.T) {
	bubble(t, func(t *testing.T) {
		one, two := server(a, hint(b, 0)), server(b)
		s := newWorld(one, two).start(t, nil, a)
		s.expect(Connected, a)
		ctx, stop := context.WithCancel(t.Context())
		told := s.watching(ctx, "im/android", "")
		s.quiet(time.Second)
		two.suback = packets.SubackQuotaexceeded
		one.hangUp()
		s.expect(Moved, b)
		s.quiet(time.Minute)
		if n := len(two.subscribed()); n < 10 || n > 60 {
			t.Errorf("subscribed %d times in a minute, want about 24", n)
		}
		two.set(func() { two.suback, two.filters = 0, nil })
		s.quiet(DefaultMaxBackoff)
		if n := len(two.subscribed()); n != 1 {
			t.Errorf("subscribed %d times after the server had room, want once", n)
		}
		two.publish("bob", wire.PresenceState{State: wire.StateOnline, Revision: 6}, true)
		if c := <-told; c.Client != "bob" {
			t.Errorf("got change %+v, want bob", c)
		}
		stop()
		<-told
		s.close()
	})
}

func TestWatchFailsAboveSubscriptionLimit(t *testing.T) {
	w := newWatches()
	for n := range wire.MaxSubscriptions {
		if _, err := w.begin(strconv.Itoa(n)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := w.begin("0"); err != nil {
		t.Errorf("a second watch of the same client was refused: %v", err)
	}
	if _, err := w.begin("another"); err == nil {
		t.Error("got no error for more watches than a server accepts")
	}
}

func TestSlowWatchGetsLatestChangeOfEachClient(t *testing.T) {
	bubble(t, func(t *testing.T) {
		one := server(a)
		s := newWorld(one).start(t, nil)
		s.expect(Connected, a)
		ctx, stop := context.WithCancel(t.Context())
		told := s.watching(ctx, "im/android", "")
		s.quiet(time.Second)
		one.publish("ann", wire.PresenceState{State: wire.StateOnline, Revision: 1}, false)
		s.quiet(time.Second) // the caller reads this change, and then no more
		for n := range 1000 {
			one.publish("bob", wire.PresenceState{State: wire.StateOnline, Revision: int64(2*n + 2)}, false)
			one.publish("cid", wire.PresenceState{State: wire.StateOffline, Revision: int64(2*n + 3)}, false)
		}
		s.quiet(10 * time.Minute) // the caller reads nothing
		for _, want := range []Change{{Client: "ann", Revision: 1}, {Client: "bob", Revision: 2000}, {Client: "cid", Revision: 2001}} {
			if c := <-told; c.Client != want.Client || c.Revision != want.Revision {
				t.Errorf("got change %+v, want %+v", c, want)
			}
		}
		stop()
		if c, ok := <-told; ok {
			t.Errorf("got change %+v, want no more", c)
		}
		s.close()
	})
}

func TestRefusedWatchReturnsError(t *testing.T) {
	bubble(t, func(t *testing.T) {
		one := server(a)
		one.suback = 0x80 | 0x07 // not authorized
		s := newWorld(one).start(t, nil)
		s.expect(Connected, a)
		for _, err := range s.Watch(t.Context(), "im/android", "") {
			var refusal *Refusal
			if !errors.As(err, &refusal) || !errors.Is(err, ErrCredentials) || refusal.Packet != "SUBACK" {
				t.Errorf("error %v", err)
			}
		}
		for _, bad := range [][2]string{{"android", ""}, {"im/android", "a\x00b"}, {"im/android", strings.Repeat("a", wire.MaxClientIDBytes+1)}} {
			n := 0
			for _, err := range s.Watch(t.Context(), bad[0], bad[1]) {
				if n++; err == nil {
					t.Errorf("%v: no error", bad)
				}
			}
			if n != 1 {
				t.Errorf("%v: %d errors, want 1", bad, n)
			}
		}
		one.set(func() { one.suback = 0 })
		told := s.watching(t.Context(), "im/android", "")
		s.quiet(time.Second)
		s.close()
		if c := <-told; !strings.Contains(c.Client, ErrClosed.Error()) {
			t.Errorf("got %+v, want ErrClosed", c)
		}
	})
}
