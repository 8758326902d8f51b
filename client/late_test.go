package client

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// establishedTLSConn looks like a TLS connection after its handshake.
type establishedTLSConn struct{ net.Conn }

func (establishedTLSConn) ConnectionState() tls.ConnectionState {
	return tls.ConnectionState{HandshakeComplete: true}
}

// withHandshake makes each dial take as long as duration says, like a TLS handshake.
func (w *fakeNetwork) withHandshake(duration func(address string) time.Duration) func(*Config) {
	return func(c *Config) {
		c.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			nc, err := w.dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			select {
			case <-time.After(duration(address)):
				return establishedTLSConn{nc}, nil
			case <-ctx.Done():
				_ = nc.Close()
				return nil, ctx.Err()
			}
		}
	}
}

// startSearching returns a client that has just begun to look for a replacement of server one. That server
// answers after delay, or never if delay is 0. Server two needs 4 s for a handshake.
func startSearching(t *testing.T, one, two *fakeServer, delay time.Duration, change func(*Config)) *testClient {
	t.Helper()
	w := newFakeNetwork(one, two)
	s := w.startClient(t, func(c *Config) {
		c.Interval, c.Exclude = time.Second, func(address string) bool { return address == addrA && one.connectCount() > 0 }
		w.withHandshake(func(address string) time.Duration { return map[string]time.Duration{addrB: 4 * time.Second}[address] })(c)
		if change != nil {
			change(c)
		}
	}, addrA)
	s.expectEvent(Connected, addrA)
	s.expectNoEventFor(time.Minute + time.Millisecond)
	one.withLock(func() { one.answerDelay, one.ignorePackets = delay, delay == 0 })
	s.expectEvent(Late, addrA)
	s.expectEvent(Late, addrA)
	synctest.Wait()
	return s
}

// nextConnection skips events until the client reports Connected or Moved.
func (s *testClient) nextConnection() Event {
	s.t.Helper()
	for timeout := time.After(time.Hour); ; {
		select {
		case e := <-s.events:
			if e.Kind == Connected || e.Kind == Moved {
				return e
			}
		case <-timeout:
			s.t.Fatal("the client didn't connect for an hour")
		}
	}
}

// countEventsFor counts the events of the next d by kind.
func (s *testClient) countEventsFor(d time.Duration) map[Kind]int {
	counts := map[Kind]int{}
	for over := time.After(d); ; {
		select {
		case e := <-s.events:
			counts[e.Kind]++
		case <-over:
			return counts
		}
	}
}

func twoServers() (one, two *fakeServer) {
	return newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB, serverHint(addrA, 0))
}

func TestLateConnectionGetsHeartbeatsUntilAnotherServerAccepts(t *testing.T) {
	for name, key := range map[string]string{"pings": "", "signed heartbeats": base64.RawURLEncoding.EncodeToString(make([]byte, wire.HeartbeatKeySize))} {
		t.Run(name, func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				one, two := twoServers()
				one.signingKey = key
				s := startSearching(t, one, two, 0, nil)
				searchedAt, pings, signed := time.Now(), one.pingCount(), one.publishCount()
				if address, _ := s.Server(); address != "" {
					t.Errorf("Server returns %s during the search, want nothing", address)
				}
				if e := s.nextConnection(); e.Address != addrB || e.At.Sub(searchedAt) != 4*time.Second || two.leftServerReport() != addrA+" late" {
					t.Errorf("got %+v with the report %q, want a move after 4 s because of late answers", e, two.leftServerReport())
				}
				s.expectNoEventFor(time.Minute)
				if n := one.pingCount() - pings; n < 3 || key != "" && one.publishCount()-signed < 3 {
					t.Errorf("the late server got %d pings and %d signed heartbeats in the 4 s of the search, want one a second", n, one.publishCount()-signed)
				}
				if _, _, codes := one.receivedPackets(); one.openConnCount() != 0 || len(codes) != 0 {
					t.Errorf("the late server has %d connections and got %d DISCONNECTs, want none", one.openConnCount(), len(codes))
				}
				s.mustClose()
			})
		})
	}
}

func TestClientStaysIfLateServerAnswersFirst(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := twoServers()
		s := startSearching(t, one, two, 3*time.Second, nil)
		one.withLock(func() { one.answerDelay = 0 })
		if e := s.nextConnection(); e.Kind != Connected || e.Address != addrA {
			t.Fatalf("got %+v, want to stay", e)
		}
		// The late answers that are still on their way can start a second search.
		if counts := s.countEventsFor(5 * time.Second); counts[Moved]+counts[Offline] != 0 {
			t.Errorf("events during the last late answers: %v", counts)
		}
		if counts := s.countEventsFor(time.Minute); counts[Moved]+counts[Connected]+counts[Offline] != 0 {
			t.Errorf("later events: %v", counts)
		}
		if address, _ := s.Server(); address != addrA || one.connectCount() != 1 || two.connectCount() != 0 {
			t.Errorf("on %q after %d and %d CONNECTs, want the first connection only", address, one.connectCount(), two.connectCount())
		}
		s.mustClose()
	})
}

// A server that has the CONNECT takes the session over. If the client stayed, it would go offline there.
func TestClientWaitsForAnswerToConnectAlthoughLateServerAnswers(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := twoServers()
		two.connackDelay = 8 * time.Second
		s := startSearching(t, one, two, 7*time.Second, nil)
		if e := s.nextConnection(); e.Address != addrB || two.connectCount() != 1 {
			t.Errorf("got %+v after %d CONNECTs, want a move with the first", e, two.connectCount())
		}
		s.expectNoEventFor(time.Minute)
		s.mustClose()
	})
}

func TestSearchKeepsItsReasonWhenLateConnectionEnds(t *testing.T) {
	for name, end := range map[string]func(*fakeServer, *testClient){
		"the connection breaks":  func(f *fakeServer, _ *testClient) { f.closeConns() },
		"the session is taken":   func(f *fakeServer, _ *testClient) { f.sendDisconnect(packets.DisconnectSessionTakenOver, nil) },
		"the server redirects":   func(f *fakeServer, _ *testClient) { f.sendDisconnect(packets.DisconnectUseAnotherServer, nil) },
		"the program calls Move": func(_ *fakeServer, s *testClient) { s.Move() },
		"the network changes":    func(_ *fakeServer, s *testClient) { s.NetworkChanged("cell") },
	} {
		t.Run(name, func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				one, two := twoServers()
				s := startSearching(t, one, two, 0, nil)
				searchedAt := time.Now()
				end(one, s)
				synctest.Wait()
				if n := one.openConnCount(); n != 0 {
					t.Errorf("%d late connections are open, want none", n)
				}
				if e := s.nextConnection(); e.Address != addrB || e.At.Sub(searchedAt) != 4*time.Second || two.leftServerReport() != addrA+" late" {
					t.Errorf("got %+v with the report %q, want a move after 4 s because of late answers", e, two.leftServerReport())
				}
				s.expectNoEventFor(time.Minute)
				s.mustClose()
			})
		})
	}
}

func TestServiceLeadsBackToLateServer(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA, serverHint(addrB, 0)) // addrB is unreachable
		one.onConnect, one.connackDelay = one.endOtherSessions, time.Millisecond
		s := newFakeNetwork(one).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(time.Minute + time.Second)
		one.withLock(func() { one.nextAnswerDelays = []time.Duration{3 * time.Second, 3 * time.Second} })
		s.expectEvent(Late, addrA)
		s.expectEvent(Late, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(time.Minute)
		if one.connectCount() != 2 || one.openConnCount() != 1 {
			t.Errorf("%d CONNECTs and %d open connections, want 2 and 1", one.connectCount(), one.openConnCount())
		}
		s.mustClose()
	})
}

// The late server may read old heartbeats after the move, and take the session back.
func TestTakeoverSoonAfterLeavingLateServerIsNoDuplicateID(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := twoServers()
		s := newFakeNetwork(one, two).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(time.Minute)
		one.withLock(func() { one.ignorePackets = true })
		s.nextConnection()
		s.expectNoEventFor(16 * time.Second)
		takenAt := time.Now()
		two.sendDisconnect(packets.DisconnectSessionTakenOver, nil)
		if e := s.expectEvent(Connected, addrB); e.At != takenAt {
			t.Errorf("reconnected after %v, want at once", e.At.Sub(takenAt))
		}
		s.mustClose()
	})
}

func TestCloseDuringSearchTellsLateServer(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := twoServers()
		startSearching(t, one, two, 0, nil).mustClose()
		synctest.Wait()
		if _, _, codes := one.receivedPackets(); len(codes) != 1 || one.openConnCount()+two.openConnCount() != 0 {
			t.Errorf("%d DISCONNECTs and %d open connections, want 1 and 0", len(codes), one.openConnCount()+two.openConnCount())
		}
	})
}

func TestWatchThatStartsDuringSearchReachesNextServer(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := twoServers()
		s := startSearching(t, one, two, 0, nil)
		go func() {
			for range s.Watch(t.Context(), "im/android", "") {
			}
		}()
		s.nextConnection()
		s.expectNoEventFor(time.Second)
		if got := two.subscribedFilters(); len(got) != 1 {
			t.Errorf("the next server has the subscriptions %v, want one", got)
		}
		s.mustClose()
	})
}

func TestResendCountsBackFromStartOfSearch(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := twoServers()
		two.connackDelay = 5 * time.Second
		s := newFakeNetwork(one, two).startClient(t, func(c *Config) { c.Resend = 10 * time.Second }, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(time.Minute + time.Second)
		if err := s.Beat(t.Context(), []byte("{}")); err != nil {
			t.Fatal(err)
		}
		one.withLock(func() { one.ignorePackets, one.ignoreConnect = true, true })
		s.nextConnection() // 7 s until the search, and 5 s more
		s.expectNoEventFor(time.Second)
		if n := two.publishCount(); n != 1 {
			t.Errorf("%d messages were sent again, want 1", n)
		}
		s.mustClose()
	})
}

func TestClientMovesAtMostTwiceWhileAllServersAreLate(t *testing.T) {
	for _, slowPart := range []string{"only answers", "CONNACK", "handshake and CONNACK"} {
		for _, delay := range []time.Duration{1500 * time.Millisecond, 3 * time.Second, 8 * time.Second} {
			for _, interval := range []time.Duration{time.Second, 5 * time.Second} {
				t.Run(fmt.Sprintf("%s late by %v, interval %v", slowPart, delay, interval), func(t *testing.T) {
					runInSynctest(t, func(t *testing.T) { testAllServersLate(t, slowPart, delay, interval) })
				})
			}
		}
	}
}

func testAllServersLate(t *testing.T, slowPart string, delay, interval time.Duration) {
	hints := []wire.ServerHint{serverHint(addrA, 0), serverHint(addrB, 0), serverHint(addrC, 0)}
	all := []*fakeServer{newFakeServer(addrA, hints...), newFakeServer(addrB, hints...), newFakeServer(addrC, hints...)}
	var handshake atomic.Int64
	setDelay := func(d time.Duration) {
		for _, f := range all {
			f.withLock(func() {
				if f.answerDelay = d; slowPart != "only answers" {
					f.connackDelay = d
				}
			})
		}
		if slowPart == "handshake and CONNACK" {
			handshake.Store(int64(d))
		}
	}
	w := newFakeNetwork(all...)
	s := w.startClient(t, func(c *Config) {
		c.Interval, c.Jitter = interval, DefaultJitter
		w.withHandshake(func(string) time.Duration { return time.Duration(handshake.Load()) })(c)
	}, addrA)
	s.expectEvent(Connected, addrA)
	s.expectNoEventFor(time.Minute)
	setDelay(delay)
	moves := s.countEventsFor(90 * time.Second)[Moved]
	setDelay(0)
	moves += s.countEventsFor(5 * time.Minute)[Moved]
	connects := -1
	for _, f := range all {
		connects += f.connectCount()
	}
	if dials := len(w.dialAttempts()) - 1; moves > 2 || connects != moves || dials > 6 {
		t.Errorf("%d moves, %d CONNECTs and %d handshakes, want at most 2 moves with one CONNECT each, and at most 6 handshakes", moves, connects, dials)
	}

	// After a healthy period, the client leaves a hung server as quickly as ever.
	address, _ := s.Server()
	hungAt := time.Now()
	w.servers[address].withLock(func() { w.servers[address].ignorePackets = true })
	if took := s.nextConnection().At.Sub(hungAt); took > interval+2*time.Second {
		t.Errorf("left a hung server after %v, want at most %v", took, interval+2*time.Second)
	}
	s.mustClose()
}

func TestClientThatHasMovedTwiceStillLeaves(t *testing.T) {
	for name, test := range map[string]struct {
		hangs       bool
		least, most time.Duration
		wantMoves   string
	}{
		"a server that stops answering, after 12 s":  {true, 11 * time.Second, 16 * time.Second, "2"},
		"a server that stays late, after 2 to 4 min": {false, 2*time.Minute - 10*time.Second, 4 * time.Minute, ""},
	} {
		t.Run(name, func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				one, two := twoServers()
				one.answerDelay, two.answerDelay = 3*time.Second, 3*time.Second
				s := newFakeNetwork(one, two).startClient(t, func(c *Config) { c.Interval = time.Second }, addrA)
				for range 3 {
					s.nextConnection()
				}
				s.countEventsFor(5 * time.Second)
				since := time.Now()
				one.withLock(func() { one.ignorePackets = test.hangs })
				if e := s.nextConnection(); e.Address != addrB || e.At.Sub(since) < test.least || e.At.Sub(since) > test.most {
					t.Errorf("%s at %s after %v, want a move after %v to %v", e.Kind, e.Address, e.At.Sub(since), test.least, test.most)
				}
				connects, _, _ := two.receivedPackets()
				if got := paho.UserPropertiesFromPacketUser(connects[len(connects)-1].Properties.User).Get(wire.PropRecentMoves); got != test.wantMoves {
					t.Errorf("the client reports %q recent moves, want %q", got, test.wantMoves)
				}
				s.mustClose()
			})
		})
	}
}

func TestFinishedHandshakeEndsSlowerAttempts(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := twoServers()
		one.connackDelay, two.connackDelay = 3*time.Second, 3*time.Second
		w := newFakeNetwork(one, two)
		s := w.startClient(t, w.withHandshake(func(string) time.Duration { return 4 * time.Second }))
		s.nextConnection()
		if n := one.connectCount() + two.connectCount(); n != 1 || len(w.dialAttempts()) != 2 {
			t.Errorf("%d CONNECTs after %d dials, want 1 after 2", n, len(w.dialAttempts()))
		}
		s.mustClose()
	})
}
