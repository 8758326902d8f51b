package client

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestSignaturesMatchPublishedVectors(t *testing.T) {
	text, err := os.ReadFile("testdata/signed.json") // docs/reference/mqtt.md links to this file
	if err != nil {
		t.Fatal(err)
	}
	var vectors []struct{ Key, Topic, Payload, Signed string }
	if err := json.Unmarshal(text, &vectors); err != nil || len(vectors) == 0 {
		t.Fatalf("%d vectors: %v", len(vectors), err)
	}
	for _, v := range vectors {
		s, err := newHeartbeatSigner(v.Key)
		if err != nil {
			t.Fatal(err)
		}
		stamp, _, _ := strings.Cut(v.Signed, " ")
		ms, err := strconv.ParseInt(stamp, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.sign(time.UnixMilli(ms), v.Topic, []byte(v.Payload)); got != v.Signed {
			t.Errorf("signature %q, want that of %+v", got, v)
		}
	}
}

func TestSignatureTimestampsAlwaysIncrease(t *testing.T) {
	s, err := newHeartbeatSigner(base64.RawURLEncoding.EncodeToString(make([]byte, 32)))
	if err != nil {
		t.Fatal(err)
	}
	now, last := time.UnixMilli(1_750_000_000_000), int64(0)
	for _, d := range []time.Duration{0, 0, -time.Second, time.Minute, time.Minute} {
		stamp, _, _ := strings.Cut(s.sign(now.Add(d), wire.TopicHeartbeat, nil), " ")
		at, err := strconv.ParseInt(stamp, 10, 64)
		if err != nil || at <= last {
			t.Errorf("clock moved by %v: got time stamp %s, want more than the last one, %d", d, stamp, last)
		}
		last = at
	}
}

func TestInvalidSigningKeyIsRefused(t *testing.T) {
	for _, key := range []string{"AAAA", "!", base64.RawURLEncoding.EncodeToString(make([]byte, 33)), base64.StdEncoding.EncodeToString(make([]byte, 32))} {
		if _, err := newHeartbeatSigner(key); !errors.Is(err, ErrProtocol) {
			t.Errorf("%q: %v", key, err)
		}
	}
}

func TestHeartbeatsAreSignedIfServerSendsKey(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		one.signingKey = base64.RawURLEncoding.EncodeToString(make([]byte, 32))
		s := newFakeNetwork(one).startClient(t, func(c *Config) { c.Attributes = map[string]string{"version": "1"} }, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(time.Minute)
		if err := s.Beat(t.Context(), []byte(`{}`)); err != nil {
			t.Error(err)
		}
		s.Background()
		s.expectNoEventFor(time.Minute)
		one.mu.Lock()
		defer one.mu.Unlock()
		if len(one.signatures) < len(one.pingTimes) || len(one.pingTimes) < 20 {
			t.Fatalf("got %d signed publications and %d pings, want at least 20 pings, and a publication for each", len(one.signatures), len(one.pingTimes))
		}
		check, _ := newHeartbeatSigner(one.signingKey)
		for i, p := range one.published {
			stamp, _, _ := strings.Cut(one.signatures[i], " ")
			at, err := strconv.ParseInt(stamp, 10, 64)
			if err != nil || at <= check.lastSignedAtMillis {
				t.Fatalf("%s has the signature %q, want a time stamp after %d", p.topic, one.signatures[i], check.lastSignedAtMillis)
			}
			if want := check.sign(time.UnixMilli(at), p.topic, p.payload); one.signatures[i] != want {
				t.Errorf("%s %q has the signature %q, want %q", p.topic, p.payload, one.signatures[i], want)
			}
		}
		go s.Close()
	})
}

// If the client's clock is wrong, neither the credential nor the server is at fault.
func TestRefusedHeartbeatIsNotReportedAsServerFault(t *testing.T) {
	for name, code := range map[string]byte{
		"the client's clock is ahead": packets.DisconnectImplementationSpecificError, "no valid heartbeat in time": packets.DisconnectKeepAliveTimeout,
		"invalid credentials": packets.DisconnectNotAuthorized,
	} {
		t.Run(name, func(t *testing.T) {
			runInSynctest(t, func(t *testing.T) {
				one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
				s := newFakeNetwork(one, two).startClient(t, nil, addrA)
				s.expectEvent(Connected, addrA)
				s.expectNoEventFor(time.Minute)
				one.sendDisconnect(code, nil)
				e := s.expectEvent(Moved, addrB)
				if e.Reason != ReasonRefused || errors.Is(e.Err, ErrCredentials) != (code == packets.DisconnectNotAuthorized) {
					t.Errorf("%+v", e)
				}
				if left := two.leftServerReport(); left != "" {
					t.Errorf("the next server got the report %q, want none", left)
				}
				s.mustClose()
			})
		})
	}
}

// The server refuses a shorter interval, because its signature is late. The client must not
// declare it again at once.
func TestRefusedIntervalIsNotResentAtOnce(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		s := newFakeNetwork(one).startClient(t, func(c *Config) { c.BackgroundInterval = time.Minute }, addrA)
		s.expectEvent(Connected, addrA)
		s.Background()
		s.expectNoEventFor(time.Minute)
		one.withLock(func() { one.pubackCode = packets.PubackImplementationSpecificError })
		before := one.publishCount()
		s.Foreground()
		s.expectNoEventFor(time.Minute)
		if n := one.publishCount() - before; n != 1 {
			t.Errorf("the server got %d publications, want 1", n)
		}
		s.mustClose()
	})
}

// If the credentials have expired, all servers refuse the client. It must not retry too often.
func TestClientWithExpiredCredentialsRetriesSlowly(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		w := newFakeNetwork(one)
		s := w.startClient(t, nil, addrA)
		credentialErrors := 0
		for range 60 {
			sleepInBubble(time.Second)
			one.sendDisconnect(packets.DisconnectNotAuthorized, &packets.Properties{ReasonString: "the right to be here was taken back"})
			for len(s.events) > 0 {
				if e := <-s.events; errors.Is(e.Err, ErrCredentials) {
					credentialErrors++
				}
			}
		}
		if n := len(w.dialAttempts()); n > 50 {
			t.Errorf("got %d attempts in a minute, want at most 50", n)
		}
		if credentialErrors == 0 {
			t.Error("got no event with ErrCredentials")
		}
		go s.Close()
	})
}
