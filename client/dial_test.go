package client

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestClientMakesThreeConnectAttemptsAtOnce(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA, serverHint(addrB, 0), serverHint(addrC, 0), serverHint("d:1", 0), serverHint("e:1", 0))
		w := newFakeNetwork(one)
		var hung []*fakeServer
		for _, address := range []string{addrB, addrC, "d:1", "e:1"} {
			s := newFakeServer(address)
			s.ignoreConnect = true
			hung, w.servers[address] = append(hung, s), s
		}
		s := w.startClient(t, func(c *Config) { c.AckTimeout = 4 * time.Second }, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(time.Second)
		w.removeServer(one)
		startedAt := time.Now()
		s.expectNoEventFor(5500 * time.Millisecond)
		var after []time.Duration
		for _, at := range w.dialAttempts()[1:] {
			after = append(after, at.at.Sub(startedAt))
		}
		if len(after) != 3 || after[0] != 0 || after[1] != parallelDialDelay || after[2] != 2*parallelDialDelay {
			t.Errorf("attempts after %v, want at once and every %v", after, parallelDialDelay)
		}
		s.expectEvent(Offline, "")
		s.expectNoEventFor(2 * time.Second) // the first attempt has timed out, so the fourth has started
		if n := len(w.dialAttempts()); n != 5 {
			t.Errorf("%d attempts, want 5", n)
		}
		// The first server that answers gets the client, and the other attempts end.
		w.mu.Lock()
		w.servers[addrA] = one
		w.mu.Unlock()
		if e := <-s.events; e.Kind != Connected || e.Address != addrA {
			t.Errorf("%+v", e)
		}
		s.expectNoEventFor(time.Minute)
		for _, h := range hung {
			h.mu.Lock()
			if n := len(h.conns); n > 0 {
				t.Errorf("%d connections to %s are still open, want none", n, h.address)
			}
			h.mu.Unlock()
		}
		s.mustClose()
	})
}

// The client lengthens its timeout for a server that accepts connections but does not answer, because more
// attempts would keep that server busy. The timeout stays the same if no connection is established, because a
// firewall drops the packets or the node is off.
func TestClientIsOnlyPatientWithServersThatAcceptConnections(t *testing.T) {
	for _, c := range []struct {
		name string
		dial func(context.Context) (net.Conn, error)
		want []time.Duration // how long each attempt takes
	}{
		{"unreachable", func(ctx context.Context) (net.Conn, error) {
			<-ctx.Done()
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
		}, []time.Duration{6 * time.Second, 6 * time.Second, 6 * time.Second, 6 * time.Second}},
		{"busy", func(context.Context) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go func() { _, _ = io.Copy(io.Discard, theirs) }()
			return ours, nil
		}, []time.Duration{6 * time.Second, 12 * time.Second, 24 * time.Second, 24 * time.Second}},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				took := make(chan time.Duration, 100)
				s := newFakeNetwork().startClient(t, func(cfg *Config) {
					cfg.Dialer = func(ctx context.Context, _, _ string) (net.Conn, error) {
						startedAt := time.Now()
						context.AfterFunc(ctx, func() { took <- time.Since(startedAt) })
						return c.dial(ctx)
					}
				}, addrA)
				for n, want := range c.want {
					if got := <-took; got != want {
						t.Errorf("attempt %d took %v, want %v", n+1, got, want)
					}
				}
				s.mustClose()
			})
		})
	}
}

// The address of a Service can connect the client to any of the servers.
func TestClientAvoidsLeftServerBehindServiceAddress(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		const service = "service:1883"
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB, serverHint(addrA, 0))
		w := newFakeNetwork(one, two)
		turn := 0
		s := w.startClient(t, func(cfg *Config) {
			cfg.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
				switch address {
				case service:
					turn++
					if turn == 4 { // three times to the first server, then to the other one
						return w.dial(ctx, network, addrB)
					}
					return w.dial(ctx, network, addrA)
				default: // unreachable
					return nil, errors.New("no route")
				}
			}
		}, service)
		s.expectEvent(Connected, service)
		s.expectNoEventFor(10 * time.Second)
		one.closeConns()
		if e := s.expectEvent(Moved, service); e.Server != "test/b" || e.Previous != "test/a" {
			t.Errorf("%+v", e)
		}
		if one.leftServerReport() != service+" broken" || two.leftServerReport() != service+" broken" {
			t.Errorf("the servers got the reports %q and %q, want %q from both connections", one.leftServerReport(), two.leftServerReport(), service+" broken")
		}
		// If the address always leads to the same server, the client stays there.
		two.closeConns()
		one.closeConns()
		s.expectEvent(Moved, service)
		s.mustClose()
	})
}

func TestClientWaitsForRetryAfterBeforeMoving(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		s := newFakeNetwork(one, two).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(10 * time.Second)
		startedAt := time.Now()
		one.sendDisconnect(packets.DisconnectUseAnotherServer, &packets.Properties{
			ServerReference: addrB, User: []packets.User{{Key: wire.PropRetryAfter, Value: "3700"}},
		})
		e := s.expectEvent(Moved, addrB)
		if took := e.At.Sub(startedAt); took != 3700*time.Millisecond || two.leftServerReport() != addrA+" directed" || two.connectCount() != 1 {
			t.Errorf("moved after %v with the report %q, want directed after 3.7 s", took, two.leftServerReport())
		}
		s.mustClose()
	})
}

func TestNetworkChangeReconnectsToSameServer(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		w := newFakeNetwork(one, two)
		s := w.startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(2 * time.Second)
		s.NetworkChanged("cell")
		if e := s.expectEvent(Connected, addrA); time.Since(s.startedAt) != 2*time.Second || e.Reason != ReasonNetwork || !errors.Is(e.Err, ErrNetworkChanged) {
			t.Errorf("after %v: %+v", time.Since(s.startedAt), e)
		}
		s.expectNoEventFor(time.Millisecond)
		if one.leftServerReport() != "" || one.pingCount() != 2 || one.connectCount() != 2 {
			t.Errorf("the server got the report %q, %d pings and %d connections; want no report, 2 and 2", one.leftServerReport(), one.pingCount(), one.connectCount())
		}
		// Without a server, the client tries again at once, despite the backoff.
		w.removeServer(one)
		w.removeServer(two)
		s.expectEvent(Offline, "")
		s.expectNoEventFor(10 * time.Minute)
		w.mu.Lock()
		w.servers[addrB] = two
		w.mu.Unlock()
		before := time.Now()
		s.NetworkChanged("home")
		if e := s.expectEvent(Moved, addrB); e.At != before {
			t.Errorf("moved after %v, want at once", e.At.Sub(before))
		}
		s.mustClose()
	})
}

func TestMoveSwitchesServerWithoutDISCONNECT(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		s := newFakeNetwork(one, two).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(10 * time.Second)
		s.Move()
		if e := s.expectEvent(Moved, addrB); !errors.Is(e.Err, ErrMoved) {
			t.Errorf("%+v", e)
		}
		if _, _, disconnectCodes := one.receivedPackets(); len(disconnectCodes) > 0 {
			t.Error("the client sent a DISCONNECT, which would set it offline")
		}
		s.mustClose()
	})
}

// The last CONNECT that a server reads takes over the session. A slow attempt of the same client
// can therefore end its new connection.
func TestClientReconnectsAtOnceAfterOwnTakeover(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA), newFakeServer(addrB)
		one.ignoreConnect = true
		s := newFakeNetwork(one, two).startClient(t, func(c *Config) {
			c.AckTimeout = 4 * time.Second
			c.Exclude = func(x string) bool { return x == addrB && one.connectCount() == 0 }
		}, addrA, addrB)
		s.expectEvent(Connected, addrB)
		s.expectNoEventFor(time.Second)
		startedAt := time.Now()
		two.sendDisconnect(packets.DisconnectSessionTakenOver, nil)
		if e := s.expectEvent(Connected, addrB); e.At != startedAt {
			t.Errorf("reconnected after %v, want at once", e.At.Sub(startedAt))
		}
		s.mustClose()
	})
}

func TestClientsShareMetricsOfOneRegistry(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		w := newFakeNetwork(one, two)
		change := func(c *Config) { c.Registerer = registry }
		first, second := w.startClient(t, change, addrA), w.startClient(t, change, addrB)
		first.expectEvent(Connected, addrA)
		second.expectEvent(Connected, addrB)
		first.expectNoEventFor(12 * time.Second)
		if n := testutil.ToFloat64(first.metrics.connectedClients); n != 2 {
			t.Errorf("the metric shows %v connected clients, want 2", n)
		}
		if n := testutil.ToFloat64(second.metrics.heartbeatsSent); n != 6 {
			t.Errorf("the metric shows %v beats, want 6", n)
		}
		first.mustClose()
		if n := testutil.ToFloat64(second.metrics.connectedClients); n != 1 {
			t.Errorf("the metric shows %v connected clients, want 1", n)
		}
		second.mustClose()
		if problems, err := testutil.GatherAndLint(registry); err != nil || len(problems) > 0 {
			t.Errorf("%v %v", problems, err)
		}
	})
}

// futureClock is a clock that is 100 years ahead.
type futureClock struct{ systemClock }

func (futureClock) Now() time.Time { return time.Now().AddDate(100, 0, 0) }

func TestClientUsesConfiguredClock(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		s := newFakeNetwork(one, two).startClient(t, func(c *Config) { c.Clock = futureClock{} }, addrA)
		if e := s.expectEvent(Connected, addrA); !e.At.Equal(time.Now().AddDate(100, 0, 0)) {
			t.Errorf("the event's time is %v, want 100 years from now", e.At)
		}
		s.expectNoEventFor(12 * time.Second)
		one.closeConns()
		s.expectEvent(Moved, addrB)
		s.mustClose()
	})
}
