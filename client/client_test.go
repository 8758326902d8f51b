package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	a = "a:1883"
	b = "b:1883"
	c = "c:1883"
)

// Otherwise the new server may not record the client, and disconnect it.
func TestMovedClientPingsAgainSoon(t *testing.T) {
	bubble(t, func(t *testing.T) {
		one, two := server(a, hint(b, 0)), server(b)
		s := newWorld(one, two).start(t, nil, a)
		s.expect(Connected, a)
		one.hangUp()
		moved := s.expect(Moved, b).At
		s.quiet(8 * time.Second)
		s.close()
		_, pings, _ := two.seen()
		if len(pings) != 3 || pings[1].Sub(moved) != confirmAfter || pings[2].Sub(moved) != confirmAfter+5*time.Second {
			t.Errorf("pings at %v after a move at %v, want them after 0 s, 2 s and 7 s", pings, moved)
		}
	})
}

func TestClientPingsOnConnectAndAtInterval(t *testing.T) {
	bubble(t, func(t *testing.T) {
		one := server(a)
		s := newWorld(one).start(t, nil)
		e := s.expect(Connected, a)
		if e.Server != "test/a" || e.Previous != "" || e.Reason != "" || e.Err != nil {
			t.Errorf("event %+v", e)
		}
		s.quiet(12 * time.Second)
		s.close()
		connects, pings, byes := one.seen()
		var at []time.Duration
		for _, p := range pings {
			at = append(at, p.Sub(e.At))
		}
		if len(at) != 3 || at[0] != 0 || at[1] != 5*time.Second || at[2] != 10*time.Second {
			t.Errorf("pings at %v, want 0s 5s 10s", at)
		}
		connect := connects[0]
		if connect.Username != "im/android" || connect.ClientID != "ann" || connect.KeepAlive != 5 || !connect.CleanStart || one.left() != "" {
			t.Errorf("CONNECT %v", connect)
		}
		if len(byes) != 1 || byes[0] != packets.DisconnectNormalDisconnection {
			t.Errorf("DISCONNECTs %v, want one 0x00", byes)
		}
	})
}

func TestClientLeavesHungServerAfterConfiguredMisses(t *testing.T) {
	for misses := 1; misses <= 3; misses++ {
		t.Run(fmt.Sprintf("%d misses", misses), func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				one, two := server(a, hint(b, 10)), server(b)
				s := newWorld(one, two).start(t, func(c *Config) { c.Misses = misses }, a)
				first := s.expect(Connected, a)
				s.quiet(2 * time.Second)
				one.set(func() { one.mute = true }) // the next heartbeat is due at 5 s
				for n := 1; n <= misses; n++ {
					e := s.expect(Late, a)
					if want := 5*time.Second + time.Duration(n)*time.Second; e.At.Sub(first.At) != want {
						t.Errorf("late answer %d at %v, want %v", n, e.At.Sub(first.At), want)
					}
				}
				e := s.expect(Moved, b)
				if want := time.Duration(5+misses) * time.Second; e.At.Sub(first.At) != want {
					t.Errorf("moved after %v, want %v", e.At.Sub(first.At), want)
				}
				if e.Previous != "test/a" || e.Server != "test/b" || e.Reason != wire.LeaveReasonLate || !errors.Is(e.Err, ErrLate) {
					t.Errorf("event %+v", e)
				}
				if two.left() != a+" late" {
					t.Errorf("the next server got the report %q, want %q", two.left(), a+" late")
				}
				if _, _, byes := one.seen(); len(byes) != 0 {
					t.Error("the client sent a DISCONNECT to the late server, which would set the client offline")
				}
				s.close()
			})
		})
	}
}

// If all servers are late, leaving them makes it worse.
func TestAllowedMissesGrowWithEachLateServer(t *testing.T) {
	bubble(t, func(t *testing.T) {
		one, two := server(a, hint(b, 10)), server(b, hint(a, 10))
		mute := func(is bool) {
			one.set(func() { one.mute = is })
			two.set(func() { two.mute = is })
		}
		s := newWorld(one, two).start(t, func(c *Config) { c.Misses = 2 }, a)
		patience := func(servers int) (all []int) {
			for late := 0; len(all) < servers; {
				switch e := <-s.events; e.Kind {
				case Late:
					late++
				case Moved, Connected: // to the other server, or to the same one again
					all, late = append(all, late), 0
				}
			}
			return all
		}
		s.expect(Connected, a)
		s.quiet(time.Minute)
		mute(true)
		if got, want := patience(6), []int{2, 2, 4, 8, 8, 8}; !slices.Equal(got, want) {
			t.Errorf("the client left servers after %v late answers, want %v", got, want)
		}
		calm := func() {
			mute(false)
			one.hangUp() // the answers that were held back never come
			two.hangUp()
			for over := time.After(5 * time.Minute); ; {
				select {
				case <-s.events:
				case <-over:
					return
				}
			}
		}
		calm()
		mute(true)
		if got, want := patience(1), []int{2}; !slices.Equal(got, want) {
			t.Errorf("the client left a server that was reliable for long after %v late answers, want %v", got, want)
		}
		calm()
		s.close()
	})
}

func TestPublishReturnsServerRefusal(t *testing.T) {
	bubble(t, func(t *testing.T) {
		one := server(a)
		s := newWorld(one).start(t, nil)
		if err := s.Report(context.Background(), []byte("{}")); err != nil {
			t.Error(err)
		}
		one.set(func() { one.puback = packets.PubackNotAuthorized })
		err := s.Report(context.Background(), []byte("{}"))
		var refusal *Refusal
		if !errors.As(err, &refusal) || refusal.Code != packets.PubackNotAuthorized || !errors.Is(err, ErrCredentials) {
			t.Errorf("error %v, want a refusal", err)
		}
		s.close()
		if err := s.Beat(context.Background(), nil); !errors.Is(err, ErrClosed) {
			t.Errorf("error %v, want ErrClosed", err)
		}
	})
}
