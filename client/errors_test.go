package client

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/client/adaptive"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestInvalidCONNACKReturnsTypedErrorAndTriesNextServer(t *testing.T) {
	connack := func(p *packets.Properties) []byte {
		var b bytes.Buffer
		_, _ = (&packets.Connack{Properties: p}).WriteTo(&b)
		return b.Bytes()
	}
	tests := map[string]struct {
		raw    []byte
		silent bool
		want   error
		within time.Duration
	}{
		"no answer":                     {silent: true, want: ErrTimeout, within: 6 * time.Second},
		"HTTP":                          {raw: []byte("HTTP/1.1 400 Bad Request\r\n\r\n"), want: ErrProtocol},
		"SSH":                           {raw: []byte("SSH-2.0-OpenSSH_9.9\r\n"), want: ErrProtocol},
		"TLS":                           {raw: []byte{0x15, 3, 1, 0, 2, 2, 70}, want: ErrProtocol},
		"MQTT 3.1.1":                    {raw: []byte{0x20, 2, 0, 0}, want: ErrProtocol},
		"MQTT 3.1.1 refusing version 5": {raw: []byte{0x20, 2, 0, 1}, want: ErrProtocol},
		"another packet":                {raw: []byte{0xD0, 0}, want: ErrProtocol},
		"a CONNACK of 256 MB":           {raw: []byte{0x20, 0xFF, 0xFF, 0xFF, 0x7F}, want: ErrProtocol},
		"a length field without an end": {raw: []byte{0x20, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF}, want: ErrProtocol},
		"an invalid property":           {raw: []byte{0x20, 5, 0, 0, 2, 0x77, 0}, want: ErrProtocol},
		"an authentication exchange":    {raw: []byte{0xF0, 2, 0x18, 0}, want: ErrProtocol},
		"half a CONNACK":                {raw: []byte{0x20, 3, 0}, want: nil},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				one, two := newFakeServer(addrA), newFakeServer(addrB)
				one.rawConnack, one.ignoreConnect = test.raw, test.silent
				w := newFakeNetwork(one, two)
				// With only this server, the program gets the error.
				s := w.startClient(t, nil, addrA)
				e := s.expectEvent(Offline, "")
				var attempt *AttemptError
				if !errors.As(e.Err, &attempt) || attempt.Address != addrA || test.want != nil && !errors.Is(e.Err, test.want) {
					t.Errorf("error %v, want %v", e.Err, test.want)
				}
				if took := e.At.Sub(s.startedAt); took != test.within {
					t.Errorf("the error came after %v, want %v", took, test.within)
				}
				s.mustClose()
				// With another server, the client connects to that one.
				one.withLock(func() { one.refusalConnack = nil })
				s = w.startClient(t, func(c *Config) { c.Exclude = func(x string) bool { return x == addrB && one.connectCount() < 2 } }, addrA, addrB)
				var connected Event
				for connected = <-s.events; connected.Kind == Offline; connected = <-s.events {
				}
				if connected.Address != addrB {
					t.Errorf("%+v", connected)
				}
				s.mustClose()
			})
		})
	}

	t.Run("a CONNACK with an authentication method that the client didn't request", func(t *testing.T) {
		runInSynctest(t, func(t *testing.T) {
			one := newFakeServer(addrA)
			one.rawConnack = append(connack(&packets.Properties{AuthMethod: "x"}), 0xD0, 0)
			s := newFakeNetwork(one).startClient(t, nil)
			s.expectEvent(Connected, addrA)
			_ = s.Close() // an error means that the server has gone
		})
	})
}

func TestClientLeavesServerAfterInvalidPacket(t *testing.T) {
	for name, raw := range map[string][]byte{
		"PUBREL":                    {0x62, 2, 0, 1},
		"PUBREC":                    {0x50, 2, 0, 1},
		"QoS 2":                     {0x34, 8, 0, 1, 'x', 0, 1, 0, 'a', 'b'},
		"QoS 3":                     {0x36, 8, 0, 1, 'x', 0, 1, 0, 'a', 'b'},
		"CONNECT":                   {0x10, 0},
		"type 0":                    {0, 0},
		"second ack":                {0x20, 3, 0, 0, 0},
		"a packet that is too long": {0x30, 0x81, 0x80, 0x04},
	} {
		t.Run(name, func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
				s := newFakeNetwork(one, two).startClient(t, nil, addrA)
				s.expectEvent(Connected, addrA)
				s.expectNoEventFor(time.Second)
				one.mu.Lock()
				for conn := range one.conns {
					_, _ = conn.Write(raw)
				}
				one.mu.Unlock()
				if e := s.expectEvent(Moved, addrB); e.Reason != wire.LeaveReasonConnectionLost || !errors.Is(e.Err, ErrProtocol) {
					t.Errorf("%+v", e)
				}
				s.mustClose()
			})
		})
	}
}

func TestDialFailsAtOnceOnWrongCredentials(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		one.refusalConnack = &packets.Connack{ReasonCode: packets.ConnackBadUsernameOrPassword, Properties: &packets.Properties{ReasonString: "expired"}}
		w := newFakeNetwork(one)
		startedAt := time.Now()
		_, err := Dial(context.Background(), Config{Servers: []string{addrA}, Presence: "im/android", ClientID: "ann", Password: "x", Dialer: w.dial})
		if !errors.Is(err, ErrCredentials) || !strings.Contains(err.Error(), "expired") || !time.Now().Equal(startedAt) {
			t.Errorf("got error %v after %v, want ErrCredentials with the server's reason at once", err, time.Since(startedAt))
		}
	})
}

func TestDialTimeoutReturnsLastConnectError(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		_, err := Dial(ctx, Config{Servers: []string{addrA}, Presence: "im/android", ClientID: "ann", Dialer: newFakeNetwork().dial})
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "connection refused") {
			t.Errorf("error %v", err)
		}
	})
}

func TestRefusedCredentialsAreRetriedSlowly(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		refuse := &packets.Connack{ReasonCode: packets.ConnackNotAuthorized, Properties: &packets.Properties{}}
		one, two := newFakeServer(addrA), newFakeServer(addrB)
		one.refusalConnack, two.refusalConnack = refuse, refuse
		w := newFakeNetwork(one, two)
		var token atomic.Value
		token.Store("old")
		s := w.startClient(t, func(c *Config) {
			c.Token = func(context.Context) (string, error) { return token.Load().(string), nil }
		})
		if e := s.expectEvent(Offline, ""); !errors.Is(e.Err, ErrCredentials) {
			t.Errorf("%+v", e)
		}
		s.expectNoEventFor(time.Minute)
		if n := len(w.dialAttempts()); n > 25 {
			t.Errorf("got %d attempts in a minute, want at most 25", n)
		}
		token.Store("new")
		one.withLock(func() { one.refusalConnack = nil })
		two.withLock(func() { two.refusalConnack = nil })
		e := s.expectEvent(Connected, waitForConnection(s))
		connects, _, _ := w.servers[e.Address].receivedPackets()
		if got := string(connects[len(connects)-1].Password); got != "new" {
			t.Errorf("token %q, want the renewed one", got)
		}
		s.mustClose()
	})
}

// waitForConnection waits until a client is connected, and returns the server's address.
func waitForConnection(s *testClient) string {
	for {
		at, changed, _ := s.connState()
		if at != nil {
			return at.address
		}
		<-changed
	}
}

func TestUnreadableTokenIsRetriedWithoutConnecting(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		w := newFakeNetwork(one)
		unreadable := errors.New("no such file")
		fails := 3
		s := w.startClient(t, func(c *Config) {
			c.Token = func(context.Context) (string, error) {
				if fails--; fails >= 0 {
					return "", unreadable
				}
				return "x", nil
			}
		})
		if e := s.expectEvent(Offline, ""); !errors.Is(e.Err, unreadable) {
			t.Errorf("%+v", e)
		}
		s.expectEvent(Connected, addrA)
		if n := len(w.dialAttempts()); n != 1 {
			t.Errorf("%d connections, want 1", n)
		}
		s.mustClose()
	})
}

func TestCloseInterruptsConnect(t *testing.T) {
	stages := map[string]func(*Config){
		"token": func(c *Config) {
			c.Token = func(ctx context.Context) (string, error) { <-ctx.Done(); return "", ctx.Err() }
		},
		"TCP": func(c *Config) {
			c.Dialer = func(ctx context.Context, _, _ string) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() }
		},
		"a CONNECT that is never read": func(c *Config) {
			c.Dialer = func(context.Context, string, string) (net.Conn, error) {
				ours, _ := net.Pipe()
				return ours, nil
			}
		},
		"CONNACK": nil,
	}
	for name, change := range stages {
		t.Run(name, func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				one := newFakeServer(addrA)
				one.ignoreConnect = true
				s := newFakeNetwork(one).startClient(t, change, addrA)
				s.expectNoEventFor(500 * time.Millisecond)
				startedAt := time.Now()
				s.mustClose()
				s.mustClose()
				if took := time.Since(startedAt); took != 0 {
					t.Errorf("Close took %v", took)
				}
			})
		})
	}
}

func TestConfigErrorListsAllInvalidFields(t *testing.T) {
	_, err := New(Config{
		Servers: []string{"nowhere", "x:0", ":1883"}, Presence: "android", ClientID: "a\x00b",
		Token: func(context.Context) (string, error) { return "", nil }, Password: "x",
		Interval: -1, BackgroundInterval: 20 * time.Hour, Jitter: 1, AckTimeout: -1, Misses: -1, AvoidFor: -1, MinBackoff: 2, MaxBackoff: 1,
		MinAckTimeout: -1, Resend: time.Hour, Network: strings.Repeat("x", 1000), HeartbeatState: adaptive.State{Strategy: "bisect"},
		Attributes: map[string]string{"x": strings.Repeat("y", 2000)}, Will: make([]byte, 257),
	})
	if err == nil {
		t.Fatal("accepted")
	}
	for _, field := range []string{
		`Servers: "nowhere"`, `Servers: "x:0"`, `Servers: ":1883"`, "Presence:", "ClientID:", "Token:", "Interval:", "Jitter:",
		"\nAckTimeout:", "Misses:", "AvoidFor:", "MaxBackoff:", "BackgroundInterval:", "MinAckTimeout:", "Resend:", "Network:", "HeartbeatState:",
		"Attributes:", "Will:",
	} {
		if !strings.Contains(err.Error(), field) {
			t.Errorf("%s is missing from:\n%v", field, err)
		}
	}
	if _, err := New(Config{}); err == nil || !strings.Contains(err.Error(), "Servers: none") {
		t.Errorf("error %v", err)
	}
	if err := (Config{Servers: []string{addrA}, Presence: "im/android", ClientID: "x", Interval: 65536 * time.Second}).Validate(); err == nil {
		t.Error("an interval that keepalive can't declare was accepted")
	}
}

func TestBlockedOnEventDoesNotDelayHeartbeats(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		release := make(chan struct{})
		inside, eventCount := 0, 0
		s := newFakeNetwork(one, two).startClient(t, func(c *Config) {
			c.OnEvent = func(*Client, Event) {
				if inside++; inside != 1 {
					t.Error("OnEvent was called concurrently")
				}
				<-release
				inside--
				eventCount++
			}
		}, addrA)
		s.expectNoEventFor(62 * time.Second)
		one.closeConns()
		s.expectNoEventFor(60 * time.Second) // the second heartbeat comes after 2 s
		if n, m := one.pingCount(), two.pingCount(); n != 13 || m != 13 {
			t.Errorf("the servers got %d and %d pings, want 13 each", n, m)
		}
		close(release)
		s.mustClose()
		if eventCount != 2 {
			t.Errorf("OnEvent got %d events, want 2", eventCount)
		}
	})
}

func TestOnEventCanCallClientDuringClose(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		inside := make(chan struct{})
		s := newFakeNetwork(newFakeServer(addrA)).startClient(t, func(c *Config) {
			c.OnEvent = func(c *Client, _ Event) {
				close(inside)
				<-c.ctx.Done() // Close was called
				c.Heartbeat()
				if err := c.Beat(context.Background(), nil); !errors.Is(err, ErrClosed) {
					t.Errorf("error %v, want ErrClosed", err)
				}
			}
		})
		<-inside
		s.mustClose()
	})
}

func TestCloseFailsIfServerIsUnreachable(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		w := newFakeNetwork(one)
		s := w.startClient(t, nil)
		s.expectEvent(Connected, addrA)
		w.removeServer(one)
		s.expectNoEventFor(time.Second)
		if err := s.Close(); err == nil {
			t.Error("Close returned no error, though it couldn't reach the server that holds the session")
		}
		if err := s.Close(); err != nil {
			t.Errorf("a second Close: %v", err)
		}
		never := w.startClient(t, nil, addrA)
		never.expectEvent(Offline, "")
		never.mustClose() // the client never reached a server
	})
}
