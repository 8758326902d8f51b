package client

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestClientStaysAfterSingleLateAnswer(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 10)), newFakeServer(addrB)
		s := newFakeNetwork(one, two).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		for n := 1; n <= 3; n++ { // never two late answers in a row
			s.expectNoEventFor(3 * time.Second) // after the late answer, the client has sent another heartbeat at once
			one.withLock(func() { one.nextAnswerDelays = []time.Duration{1200 * time.Millisecond} })
			s.expectEvent(Late, addrA)
		}
		s.expectNoEventFor(time.Minute)
		s.mustClose()
	})
}

func TestClientLeavesServerThatIsAlwaysLate(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 10)), newFakeServer(addrB)
		one.answerDelay = 1200 * time.Millisecond
		s := newFakeNetwork(one, two).startClient(t, nil, addrA)
		first := s.expectEvent(Connected, addrA)
		s.expectEvent(Late, addrA)
		s.expectEvent(Late, addrA)
		if e := s.expectEvent(Moved, addrB); e.At.Sub(first.At) != 2*time.Second || e.Reason != wire.LeaveReasonTimedOut {
			t.Errorf("moved after %v (%s), want 2s (late)", e.At.Sub(first.At), e.Reason)
		}
		s.mustClose()
	})
}

func TestClientStaysIfAnswersArriveWithinAckTimeout(t *testing.T) {
	for _, interval := range []time.Duration{300 * time.Millisecond, 5 * time.Second} { // with and without several unanswered heartbeats
		t.Run(interval.String(), func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
				one.answerDelay = 800 * time.Millisecond
				s := newFakeNetwork(one, two).startClient(t, func(c *Config) { c.Interval, c.Misses = interval, 1 }, addrA)
				s.expectEvent(Connected, addrA)
				s.expectNoEventFor(10 * time.Minute)
				s.mustClose()
			})
		})
	}
}

// writeFailingConn is a connection whose writes fail from a certain time on, and whose reads return nothing.
// Connections are like this if the peer's reset was lost.
type writeFailingConn struct {
	net.Conn
	mu         sync.Mutex
	failWrites bool
}

func (f *writeFailingConn) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failWrites {
		return 0, &net.OpError{Op: "write", Err: syscall.EPIPE}
	}
	return f.Conn.Write(p)
}

func TestClientMovesAfterFirstWriteError(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 10)), newFakeServer(addrB)
		w := newFakeNetwork(one, two)
		var conn *writeFailingConn
		s := w.startClient(t, func(c *Config) {
			c.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
				nc, err := w.dial(ctx, network, address)
				if address == addrA {
					conn = &writeFailingConn{Conn: nc}
					return conn, err
				}
				return nc, err
			}
		}, addrA)
		first := s.expectEvent(Connected, addrA)
		s.expectNoEventFor(time.Second)
		conn.mu.Lock()
		conn.failWrites = true
		conn.mu.Unlock()
		e := s.expectEvent(Moved, addrB)
		if late := e.At.Sub(first.At) - 5*time.Second; late < 0 || late > readTimeoutAfterWriteError {
			t.Errorf("moved %v after the failed write, want between 0 and %v", late, readTimeoutAfterWriteError)
		}
		if e.Reason != wire.LeaveReasonConnectionLost || !errors.Is(e.Err, syscall.EPIPE) || two.leftServerReport() != addrA+" broken" {
			t.Errorf("got event %+v, and the next server got the report %q; want broken in both", e, two.leftServerReport())
		}
		s.mustClose()
	})
}

func TestClientMovesAtOnceWhenConnectionCloses(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 10)), newFakeServer(addrB)
		s := newFakeNetwork(one, two).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(7 * time.Second)
		startedAt := time.Now()
		one.closeConns()
		if e := s.expectEvent(Moved, addrB); e.At != startedAt || e.Reason != wire.LeaveReasonConnectionLost || !errors.Is(e.Err, io.EOF) {
			t.Errorf("after %v: %+v", e.At.Sub(startedAt), e)
		}
		s.mustClose()
	})
}

func TestClientFollowsServerReferenceInDISCONNECT(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		// The reference takes precedence over the list of servers.
		one, two, three := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB), newFakeServer(addrC)
		s := newFakeNetwork(one, two, three).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(time.Minute)
		startedAt := time.Now()
		one.sendDisconnect(packets.DisconnectUseAnotherServer, &packets.Properties{
			ServerReference: "nonsense " + addrC + " " + addrB,
			User:            []packets.User{{Key: wire.PropServers, Value: wire.FormatServers([]wire.ServerHint{serverHint(addrB, 0), serverHint(addrC, 99)})}},
		})
		e := s.expectEvent(Moved, addrC)
		var refusal *Refusal
		if e.At != startedAt || e.Reason != wire.LeaveReasonRedirected || !errors.As(e.Err, &refusal) || refusal.Code != 0x9C {
			t.Errorf("after %v: %+v", e.At.Sub(startedAt), e)
		}
		if three.leftServerReport() != addrA+" directed" {
			t.Errorf("the next server got the report %q, want %q", three.leftServerReport(), addrA+" directed")
		}
		s.mustClose()
	})
}

func TestClientFollowsServerReferenceInCONNACK(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA), newFakeServer(addrB)
		one.refusalConnack = &packets.Connack{ReasonCode: packets.ConnackUseAnotherServer, Properties: &packets.Properties{ServerReference: addrB}}
		s := newFakeNetwork(one, two).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrB)
		s.expectNoEventFor(time.Minute)
		s.mustClose()
	})
}

func TestClientPrefersServerListToBootstrapServers(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two, three := newFakeServer(addrA, serverHint(addrB, 50)), newFakeServer(addrB, serverHint(addrA, 50)), newFakeServer(addrC)
		w := newFakeNetwork(one, two, three)
		s := w.startClient(t, func(cfg *Config) { cfg.Exclude = func(x string) bool { return x == addrC } }, addrA, addrC)
		s.expectEvent(Connected, addrA) // addrC is excluded
		one.closeConns()
		s.expectEvent(Moved, addrB) // the client knows addrB only from the list
		s.mustClose()
		for _, at := range w.dialAttempts() {
			if at.address == addrC {
				t.Error("an excluded address was dialled")
			}
		}
	})
}

func TestClientTriesBootstrapServersLast(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, three := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrC)
		w := newFakeNetwork(one, three) // addrB doesn't exist
		s := w.startClient(t, func(cfg *Config) { cfg.Exclude = func(x string) bool { return x == addrC && one.connectCount() == 0 } }, addrA, addrC)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(time.Minute)
		w.removeServer(one)
		if e := s.expectEvent(Moved, addrC); e.Reason != wire.LeaveReasonConnectionLost {
			t.Errorf("%+v", e)
		}
		s.mustClose()
		var tried []string
		for _, at := range w.dialAttempts() {
			tried = append(tried, at.address)
		}
		if want := []string{addrA, addrB, addrC}; !slices.Equal(tried, want) {
			t.Errorf("tried %v, want %v", tried, want)
		}
	})
}

func TestClientAvoidsLeftServersForAvoidFor(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		// All servers recommend the one that the client has left.
		one, two, three := newFakeServer(addrA, serverHint(addrB, 90)), newFakeServer(addrB, serverHint(addrA, 0), serverHint(addrC, 90)), newFakeServer(addrC, serverHint(addrA, 0), serverHint(addrB, 90))
		w := newFakeNetwork(one, two, three)
		s := w.startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(10 * time.Second)
		one.closeConns()
		left := s.expectEvent(Moved, addrB).At
		s.expectNoEventFor(10 * time.Second)
		two.closeConns()
		s.expectEvent(Moved, addrC)
		s.expectNoEventFor(time.Until(left.Add(29 * time.Second)))
		if n := one.connectCount(); n != 1 {
			t.Errorf("connected to %s %d times, want once", addrA, n)
		}
		s.expectNoEventFor(2 * time.Second)
		three.closeConns()
		s.expectEvent(Moved, addrA) // the client avoids the other servers for longer
		s.mustClose()
	})
}

func TestServerReferenceOverridesAvoidFor(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two, three := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB, serverHint(addrC, 0)), newFakeServer(addrC)
		s := newFakeNetwork(one, two, three).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(10 * time.Second)
		one.closeConns()
		s.expectEvent(Moved, addrB)
		s.expectNoEventFor(10 * time.Second) // less than AvoidFor
		one.withLock(func() { one.hints = []wire.ServerHint{serverHint(addrB, 0), serverHint(addrC, 0)} })
		two.sendDisconnect(packets.DisconnectUseAnotherServer, &packets.Properties{ServerReference: addrA})
		if e := s.expectEvent(Moved, addrA); e.Reason != wire.LeaveReasonRedirected {
			t.Errorf("%+v", e)
		}
		// A server that refuses the client doesn't recommend others.
		two.withLock(func() {
			two.refusalConnack = &packets.Connack{ReasonCode: packets.ConnackUseAnotherServer, Properties: &packets.Properties{ServerReference: addrA}}
		})
		s.expectNoEventFor(40 * time.Second)
		one.closeConns()
		s.expectEvent(Moved, addrC)
		s.mustClose()
	})
}

func TestClientWaitsForBusyServerInsteadOfReturning(t *testing.T) {
	for name, test := range map[string]struct {
		properties  packets.Properties
		least, most time.Duration
	}{
		"for the time that the server asks for":    {packets.Properties{User: []packets.User{{Key: wire.PropRetryAfter, Value: "2000"}}}, 2 * time.Second, 2200 * time.Millisecond},
		"for a second if the server gives no time": {packets.Properties{}, defaultRetryAfter, defaultRetryAfter + 200*time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
				two.refusalConnack = &packets.Connack{ReasonCode: packets.ConnackQuotaExceeded, Properties: &test.properties}
				w := newFakeNetwork(one, two)
				s := w.startClient(t, nil, addrA)
				s.expectEvent(Connected, addrA)
				s.expectNoEventFor(10 * time.Second)
				startedAt := time.Now()
				one.closeConns()
				s.expectNoEventFor(500 * time.Millisecond)
				two.withLock(func() { two.refusalConnack = nil })
				if wait := s.expectEvent(Moved, addrB).At.Sub(startedAt); wait < test.least || wait > test.most {
					t.Errorf("moved after %v, want %v to %v", wait, test.least, test.most)
				}
				if n := two.connectCount(); n != 2 {
					t.Errorf("%d attempts, want 2", n)
				}
				s.mustClose()
			})
		})
	}
}

func TestClientReconnectsToOnlyReachableServer(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA, serverHint(addrB, 0)) // addrB doesn't exist
		s := newFakeNetwork(one).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(10 * time.Second)
		startedAt := time.Now()
		one.closeConns()
		if e := s.expectEvent(Connected, addrA); e.At.Sub(startedAt) > time.Second || e.Previous != "test/a" || e.Reason != wire.LeaveReasonConnectionLost {
			t.Errorf("after %v: %+v", e.At.Sub(startedAt), e)
		}
		s.mustClose()
	})
}

func TestOfflineEventIsSentOnceAfterLeaseExpires(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		w := newFakeNetwork(one)
		s := w.startClient(t, nil)
		first := s.expectEvent(Connected, addrA)
		s.expectNoEventFor(3 * time.Second)
		w.removeServer(one)
		e := s.expectEvent(Offline, "")
		if after := e.At.Sub(first.At); after != 7500*time.Millisecond {
			t.Errorf("offline %v after the last beat, want 1.5 × 5 s", after)
		}
		if e.Previous != "test/a" || e.Reason != wire.LeaveReasonConnectionLost || !errors.Is(e.Err, syscall.ECONNREFUSED) {
			t.Errorf("%+v", e)
		}
		if address, name := s.Server(); address != "" || name != "" {
			t.Errorf("Server returned %q, %q while offline, want nothing", address, name)
		}
		s.expectNoEventFor(time.Hour)
		w.mu.Lock()
		w.servers[addrA] = one
		w.mu.Unlock()
		s.expectEvent(Connected, addrA)
		s.mustClose()
		// With random waits of up to 5 s, there is one attempt in 2.5 s on average.
		if n := len(w.dialAttempts()); n < 1100 || n > 1800 {
			t.Errorf("%d attempts in an hour, want about 1440", n)
		}
	})
}

func TestClientBacksOffAfterSessionTakeover(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		w := newFakeNetwork(one)
		s := w.startClient(t, func(c *Config) { c.Interval = 30 * time.Second })
		for range 20 {
			s.expectEvent(Connected, addrA)
			one.sendDisconnect(packets.DisconnectSessionTakenOver, nil)
		}
		if took := time.Since(s.startedAt); took < 15*time.Second {
			t.Errorf("reconnected 20 times within %v, want at least 15 s", took)
		}
		_ = s.Close() // the last DISCONNECT may not have arrived yet
	})
}

func TestPublishCompletesAfterMove(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		one.ignorePackets = true
		s := newFakeNetwork(one, two).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		done := make(chan error, 1)
		go func() { done <- s.Beat(context.Background(), []byte(`{"x":1}`)) }()
		s.expectEvent(Late, addrA)
		s.expectEvent(Late, addrA)
		s.expectEvent(Moved, addrB)
		moved := time.Now()
		if err := <-done; err != nil || time.Since(moved) > time.Second {
			t.Errorf("Beat returned %v %v after the move, want no error within 1 s", err, time.Since(moved))
		}
		two.withLock(func() { two.ignorePackets = true })
		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		defer cancel()
		if err := s.Beat(ctx, nil); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), wire.TopicHeartbeat) {
			t.Errorf("error %v", err)
		}
		s.mustClose()
	})
}

func TestServerKeepAliveOverridesInterval(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		one.serverKeepAlive = 30
		s := newFakeNetwork(one).startClient(t, nil)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(10*time.Minute + time.Second)
		if n := one.pingCount(); n != 21 {
			t.Errorf("%d pings in 10 min, want 21", n)
		}
		s.mustClose()
	})
}
