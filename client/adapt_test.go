package client

import (
	"encoding/json"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
)

func newBisect(t *testing.T, minimum, maximum time.Duration) adaptive.Strategy {
	t.Helper()
	s, err := adaptive.NewBisect(adaptive.BisectSettings{Min: minimum, Max: maximum})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// checkHeartbeatGaps checks that no gap between two heartbeats was longer than the declared interval. It returns
// the last declared interval.
func checkHeartbeatGaps(t *testing.T, s *fakeServer) time.Duration {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	at := slices.Clone(s.pingTimes)
	for _, p := range s.published {
		at = append(at, p.ackedAt)
	}
	slices.SortFunc(at, time.Time.Compare)
	for i := 1; i < len(at); i++ {
		longest := time.Duration(0)
		for _, d := range s.declaredIntervals { // compare with the last interval that was declared before the gap ended
			if d.at.Before(at[i]) {
				longest = time.Duration(d.seconds) * time.Second
			}
		}
		if gap := at[i].Sub(at[i-1]); 2*gap > 3*longest {
			t.Errorf("two beats are %v apart at %v, want at most 1.5 × the declared interval of %v", gap, at[i], longest)
		}
	}
	return time.Duration(s.declaredIntervals[len(s.declaredIntervals)-1].seconds) * time.Second
}

func TestAdaptiveHeartbeatSettlesBelowNATTimeout(t *testing.T) {
	mars, err := adaptive.NewMars(adaptive.MarsSettings{Min: 30 * time.Second, Max: 10 * time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	for _, strategy := range []adaptive.Strategy{newBisect(t, 30*time.Second, 10*time.Minute), mars} {
		t.Run(strategy.Name(), func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				one := newFakeServer(addrA)
				one.natTimeout = 5 * time.Minute
				w := newFakeNetwork(one)
				s := w.startClient(t, func(c *Config) {
					c.Heartbeat, c.Jitter, c.Network, c.OnEvent = strategy, 0, "home", nil
				})
				sleepInBubble(24 * time.Hour)
				settled, ok := s.Heartbeat().Settled()
				if !ok || settled > one.natTimeout || settled < 3*time.Minute {
					t.Errorf("settled on an interval of %v (settled: %v), want 3 min to the NAT's timeout of %v", settled, ok, one.natTimeout)
				}
				if declared := checkHeartbeatGaps(t, one); declared != settled.Truncate(time.Second) && declared != settled.Truncate(time.Second)+time.Second {
					t.Errorf("declared an interval of %v, want the settled %v, in whole seconds", declared, settled)
				}
				s.mustClose()
				// Another process continues with the stored state.
				state := s.Heartbeat()
				s = w.startClient(t, func(c *Config) {
					c.Heartbeat, c.HeartbeatState, c.Jitter, c.Network, c.OnEvent = strategy, state, 0, "home", nil
				})
				sleepInBubble(time.Minute)
				connects, _, _ := one.receivedPackets()
				if got := connects[len(connects)-1].KeepAlive; got != keepAliveSeconds(settled) {
					t.Errorf("after a restart, the client asks for a keepalive of %d s, want the settled %v", got, settled)
				}
				s.mustClose()
			})
		})
	}
}

func TestServerKeepAliveLimitsAdaptiveHeartbeat(t *testing.T) {
	t.Run("the limit is in CONNACK", func(t *testing.T) {
		runInSynctest(t, func(t *testing.T) {
			one := newFakeServer(addrA)
			one.serverKeepAlive = 120
			s := newFakeNetwork(one).startClient(t, func(c *Config) { c.Heartbeat, c.Network = newBisect(t, 30*time.Second, 10*time.Minute), "home" })
			s.expectEvent(Connected, addrA)
			s.expectNoEventFor(12 * time.Hour)
			connects, _, _ := one.receivedPackets()
			if requested, declared := connects[0].KeepAlive, checkHeartbeatGaps(t, one); requested != math.MaxUint16 || declared != 2*time.Minute {
				t.Errorf("first asked for a keepalive of %d s, last declared %v; want 65535 s, then 2 min", requested, declared)
			}
			s.mustClose()
		})
	})
	t.Run("the server refuses a longer keepalive", func(t *testing.T) {
		runInSynctest(t, func(t *testing.T) {
			one := newFakeServer(addrA)
			one.maxIntervalSeconds = 120
			s := newFakeNetwork(one).startClient(t, func(c *Config) { c.Heartbeat, c.Network = newBisect(t, 30*time.Second, 10*time.Minute), "home" })
			s.expectEvent(Connected, addrA)
			s.expectNoEventFor(12 * time.Hour)
			if declared := checkHeartbeatGaps(t, one); declared != 2*time.Minute {
				t.Errorf("last declared an interval of %v, want 2 min", declared)
			}
			s.mustClose()
		})
	})
}

// If a server hangs and its kernel still acknowledges heartbeats, the strategy learns nothing about
// the NAT, and the client leaves the server.
func TestHungServerDoesNotChangeAdaptiveInterval(t *testing.T) {
	learned := func(p tcpAckState) (adaptive.State, int) {
		r := newIntervalPolicy(Config{Heartbeat: newBisect(t, 30*time.Second, 10*time.Minute), Network: "home"})
		rnd, now := seededRand(1), epoch
		r.onConnected(now, 0)
		b := &heartbeatTracker{intervalPolicy: &r, rtt: rttEstimator{minTimeout: time.Second, maxTimeout: time.Second}, maxMisses: 2}
		b.start(now, rnd)
		for range 3 { // after 60, 120 and 240 s
			b.recordReceive(now, true, rnd)
			now = b.nextWakeup()
			if v := b.tick(now, rnd, tcpAckUnknown); v != decisionSendPing {
				t.Fatalf("got verdict %d, want another beat", v)
			}
		}
		for tries := 1; ; tries++ {
			now = b.nextWakeup()
			if b.tick(now, rnd, p) == decisionLeaveServer {
				return r.strategyState, tries
			}
		}
	}
	if s, tries := learned(tcpAckComplete); tries != 2 || s.Networks[0].High != 0 {
		t.Errorf("left after %d unanswered beats and learned %+v, want 2 beats (Misses) and no limit for the network", tries, s.Networks[0])
	}
	if s, tries := learned(tcpAckPending); tries != 4 || s.Networks[0].High == 0 {
		t.Errorf("left after %d unanswered beats and learned %+v, want 4 beats and a limit for the network", tries, s.Networks[0])
	}
}

func TestPublishedDataReplacesPings(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		s := newFakeNetwork(one).startClient(t, nil)
		s.expectEvent(Connected, addrA)
		for range 100 {
			s.expectNoEventFor(3 * time.Second)
			if err := s.Beat(t.Context(), []byte("{}")); err != nil {
				t.Fatal(err)
			}
		}
		if n := one.pingCount(); n != 1 {
			t.Errorf("sent %d pings while other data was sent, want only the first one", n)
		}
		one.withLock(func() { one.ignorePackets = true })
		go func() { _ = s.Beat(t.Context(), []byte("{}")) }()
		sent := time.Now()
		if e := s.expectEvent(Late, addrA); e.At.Sub(sent) != time.Second {
			t.Errorf("reported late %v after unanswered data, want 1 s, as after an unanswered ping", e.At.Sub(sent))
		}
		s.expectEvent(Late, addrA)
		_ = s.Close()
	})
}

func TestBackgroundIntervalAppliesUntilForeground(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		s := newFakeNetwork(one).startClient(t, func(c *Config) { c.BackgroundInterval = 5 * time.Minute })
		s.expectEvent(Connected, addrA)
		s.Background()
		s.expectNoEventFor(time.Hour + time.Second)
		backgroundPings := one.pingCount()
		if backgroundPings != 13 || checkHeartbeatGaps(t, one) != 5*time.Minute {
			t.Errorf("%d pings in an hour in the background, want 13", backgroundPings)
		}
		s.expectNoEventFor(time.Minute)
		s.Foreground()
		s.expectNoEventFor(time.Millisecond)
		if n := one.pingCount(); n != backgroundPings+1 {
			t.Errorf("%d pings at the return to the foreground, want 1", n-backgroundPings)
		}
		s.expectNoEventFor(time.Minute)
		if n := one.pingCount(); n != backgroundPings+13 || checkHeartbeatGaps(t, one) != 5*time.Second {
			t.Errorf("%d pings in a minute in the foreground, want 13", n-backgroundPings)
		}
		s.mustClose()
	})
}

func TestWakeForgivesPendingLateAnswer(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		s := newFakeNetwork(one).startClient(t, func(c *Config) { c.Misses = 1 })
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(4 * time.Second)
		one.withLock(func() { one.nextAnswerDelays = []time.Duration{1500 * time.Millisecond} })
		s.expectNoEventFor(1900 * time.Millisecond) // in 0.1 s, the answer to the heartbeat at 5 s is late
		s.Wake()
		s.expectNoEventFor(time.Minute)
		s.mustClose()
	})
}

func TestAttributesAreSentToEachNewServer(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		s := newFakeNetwork(one, two).startClient(t, func(c *Config) { c.Attributes = map[string]string{"version": "1"} }, addrA)
		s.expectEvent(Connected, addrA)
		sentVersion := func(at *fakeServer) string {
			s.expectNoEventFor(time.Millisecond)
			at.mu.Lock()
			defer at.mu.Unlock()
			var got struct{ Attributes map[string]string }
			if len(at.published) == 0 || json.Unmarshal(at.published[len(at.published)-1].payload, &got) != nil {
				return ""
			}
			return got.Attributes["version"]
		}
		if got := sentVersion(one); got != "1" {
			t.Errorf("the server got version %q, want 1", got)
		}
		if err := s.SetAttributes(t.Context(), map[string]string{"version": "2"}); err != nil {
			t.Error(err)
		}
		if got := sentVersion(one); got != "2" {
			t.Errorf("the server got version %q, want 2", got)
		}
		one.closeConns()
		s.expectEvent(Moved, addrB)
		if got := sentVersion(two); got != "2" {
			t.Errorf("the server got version %q, want 2", got)
		}
		if err := s.SetAttributes(t.Context(), map[string]string{"x": string(make([]byte, 2000))}); err == nil {
			t.Error("2,000 bytes of attributes were accepted")
		}
		s.mustClose()
	})
}

func TestRecentDataIsResentAfterConnectionLoss(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		s := newFakeNetwork(one, two).startClient(t, func(c *Config) { c.Resend = 10 * time.Second }, addrA)
		s.expectEvent(Connected, addrA)
		for _, payload := range []string{`{"n":1}`, `{"n":2}`, `{"n":3}`} {
			if err := s.Beat(t.Context(), []byte(payload)); err != nil {
				t.Error(err)
			}
			s.expectNoEventFor(6 * time.Second)
		}
		one.closeConns()
		s.expectEvent(Moved, addrB)
		s.expectNoEventFor(time.Second)
		two.mu.Lock()
		defer two.mu.Unlock()
		if len(two.published) != 1 || string(two.published[0].payload) != `{"n":3}` {
			t.Errorf("%d publications were sent again: %v, want only the third", len(two.published), two.published)
		}
		go s.Close()
	})
}

func TestResendBufferIsBounded(t *testing.T) {
	r := resendBuffer{retention: time.Minute}
	for range 1000 {
		r.add(epoch, "x", make([]byte, 10))
	}
	if len(r.messages) != maxResendMessages || r.totalBytes != maxResendMessages*11 {
		t.Errorf("the buffer holds %d messages with %d bytes", len(r.messages), r.totalBytes)
	}
	r.add(epoch, "x", make([]byte, maxResendBytes-1))
	if len(r.messages) != 1 || r.totalBytes != maxResendBytes {
		t.Errorf("the buffer holds %d messages with %d bytes", len(r.messages), r.totalBytes)
	}
	if got := r.takeAll(epoch.Add(time.Hour)); len(got) != 0 || r.totalBytes != 0 {
		t.Errorf("%d messages are left after an hour, want none", len(got))
	}
}
