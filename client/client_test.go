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
	addrA = "a:1883"
	addrB = "b:1883"
	addrC = "c:1883"
)

// Without an early second heartbeat, the new server may not record the client, and would disconnect it.
func TestMovedClientPingsAgainSoon(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		s := newFakeNetwork(one, two).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		one.closeConns()
		moved := s.expectEvent(Moved, addrB).At
		s.expectNoEventFor(8 * time.Second)
		s.mustClose()
		_, pings, _ := two.receivedPackets()
		if len(pings) != 3 || pings[1].Sub(moved) != earlyHeartbeatDelay || pings[2].Sub(moved) != earlyHeartbeatDelay+5*time.Second {
			t.Errorf("pings at %v after a move at %v, want them after 0 s, 2 s and 7 s", pings, moved)
		}
	})
}

func TestClientPingsOnConnectAndAtInterval(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		s := newFakeNetwork(one).startClient(t, nil)
		e := s.expectEvent(Connected, addrA)
		if e.Server != "test/a" || e.Previous != "" || e.Reason != "" || e.Err != nil {
			t.Errorf("event %+v", e)
		}
		s.expectNoEventFor(12 * time.Second)
		s.mustClose()
		connects, pings, disconnectCodes := one.receivedPackets()
		var at []time.Duration
		for _, p := range pings {
			at = append(at, p.Sub(e.At))
		}
		if len(at) != 3 || at[0] != 0 || at[1] != 5*time.Second || at[2] != 10*time.Second {
			t.Errorf("pings at %v, want 0s 5s 10s", at)
		}
		connect := connects[0]
		if connect.Username != "im/android" || connect.ClientID != "ann" || connect.KeepAlive != 5 || !connect.CleanStart || one.leftServerReport() != "" {
			t.Errorf("CONNECT %v", connect)
		}
		if len(disconnectCodes) != 1 || disconnectCodes[0] != packets.DisconnectNormalDisconnection {
			t.Errorf("DISCONNECTs %v, want one 0x00", disconnectCodes)
		}
	})
}

func TestClientLeavesHungServerAfterConfiguredMisses(t *testing.T) {
	for misses := 1; misses <= 3; misses++ {
		t.Run(fmt.Sprintf("%d misses", misses), func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				one, two := newFakeServer(addrA, serverHint(addrB, 10)), newFakeServer(addrB)
				s := newFakeNetwork(one, two).startClient(t, func(c *Config) { c.Misses = misses }, addrA)
				first := s.expectEvent(Connected, addrA)
				s.expectNoEventFor(2 * time.Second)
				one.withLock(func() { one.ignorePackets = true }) // the next heartbeat is due at 5 s
				for n := 1; n <= misses; n++ {
					e := s.expectEvent(Late, addrA)
					if want := 5*time.Second + time.Duration(n)*time.Second; e.At.Sub(first.At) != want {
						t.Errorf("late answer %d at %v, want %v", n, e.At.Sub(first.At), want)
					}
				}
				e := s.expectEvent(Moved, addrB)
				if want := time.Duration(5+misses) * time.Second; e.At.Sub(first.At) != want {
					t.Errorf("moved after %v, want %v", e.At.Sub(first.At), want)
				}
				if e.Previous != "test/a" || e.Server != "test/b" || e.Reason != wire.LeaveReasonTimedOut || !errors.Is(e.Err, ErrLate) {
					t.Errorf("event %+v", e)
				}
				if two.leftServerReport() != addrA+" late" {
					t.Errorf("the next server got the report %q, want %q", two.leftServerReport(), addrA+" late")
				}
				if _, _, disconnectCodes := one.receivedPackets(); len(disconnectCodes) != 0 {
					t.Error("the client sent a DISCONNECT to the late server, which would set the client offline")
				}
				s.mustClose()
			})
		})
	}
}

// If all servers are late, moving between them only adds load.
func TestAllowedMissesGrowWithEachLateServer(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 10)), newFakeServer(addrB, serverHint(addrA, 10))
		mute := func(muted bool) {
			one.withLock(func() { one.ignorePackets = muted })
			two.withLock(func() { two.ignorePackets = muted })
		}
		s := newFakeNetwork(one, two).startClient(t, func(c *Config) { c.Misses = 2 }, addrA)
		missesBeforeLeaving := func(servers int) (all []int) {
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
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(time.Minute)
		mute(true)
		if got, want := missesBeforeLeaving(6), []int{2, 2, 12, 12, 12, 12}; !slices.Equal(got, want) {
			t.Errorf("the client left servers after %v late answers, want %v", got, want)
		}
		recoverServers := func() {
			mute(false)
			one.closeConns() // the delayed answers are never sent
			two.closeConns()
			for over := time.After(5 * time.Minute); ; {
				select {
				case <-s.events:
				case <-over:
					return
				}
			}
		}
		recoverServers()
		mute(true)
		if got, want := missesBeforeLeaving(1), []int{2}; !slices.Equal(got, want) {
			t.Errorf("the client left a server that was reliable for long after %v late answers, want %v", got, want)
		}
		recoverServers()
		s.mustClose()
	})
}

func TestPublishReturnsServerRefusal(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		s := newFakeNetwork(one).startClient(t, nil)
		if err := s.Report(context.Background(), []byte("{}")); err != nil {
			t.Error(err)
		}
		one.withLock(func() { one.pubackCode = packets.PubackNotAuthorized })
		err := s.Report(context.Background(), []byte("{}"))
		var refusal *Refusal
		if !errors.As(err, &refusal) || refusal.Code != packets.PubackNotAuthorized || !errors.Is(err, ErrCredentials) {
			t.Errorf("error %v, want a refusal", err)
		}
		s.mustClose()
		if err := s.Beat(context.Background(), nil); !errors.Is(err, ErrClosed) {
			t.Errorf("error %v, want ErrClosed", err)
		}
	})
}
