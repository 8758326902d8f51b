package server_test

import (
	"bytes"
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
)

func TestRefusedConnectGetsStandardReasonCode(t *testing.T) {
	t.Parallel()
	for name, by := range map[string]auth.Authenticator{"authenticated on the event loop": instantAuthenticator{}, "authenticated aside": passwordAuthenticator{}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			checkRefusals(t, startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) { c.Authenticator = by }))
		})
	}
}

func checkRefusals(t *testing.T, a *testServer) {
	t.Helper()
	bystander := mustConnect(t, a.addr(), withClientID("bystander"))
	good := connect5Packet("c", "im/phone", "alice", 20)
	for _, c := range []struct {
		name        string
		send        []byte
		reason      string // for the metric
		wantMQTT5   byte   // the reason code of CONNACK
		wantMQTT311 []byte // the whole answer in version 3.1.1
	}{
		{name: "too long a client ID", send: connect5Packet(strings.Repeat("c", 513), "im/phone", "alice", 20), reason: "client-id", wantMQTT5: 0x85},
		{name: "no client ID and no right", send: connect5Packet("", "im/phone", "nobody", 20), reason: "client-id", wantMQTT5: 0x85},
		{name: "no client ID and no clean session, 3.1.1", send: withoutCleanSession(connect311Packet(4, "", "im/phone", "alice")), reason: "client-id", wantMQTT311: []byte{0x20, 2, 0, 2}},
		{name: "no client ID and bad credentials, 3.1", send: connect31Packet("", "im/phone", "wrong"), reason: "credentials", wantMQTT311: []byte{0x20, 2, 0, 4}},
		{name: "a user name of no Presence", send: connect5Packet("c", "phone", "alice", 20), reason: "user-name", wantMQTT5: 0x86},
		{name: "an unknown Presence", send: connect5Packet("c", "im/desktop", "alice", 20), reason: "presence", wantMQTT5: 0x86},
		{name: "an unknown Presence, 3.1.1", send: connect311Packet(4, "c", "im/desktop", "alice"), reason: "presence", wantMQTT311: []byte{0x20, 2, 0, 4}},
		{name: "bad credentials", send: connect5Packet("c", "im/phone", "wrong", 20), reason: "credentials", wantMQTT5: 0x86},
		{name: "bad credentials, 3.1.1", send: connect311Packet(4, "c", "im/phone", "wrong"), reason: "credentials", wantMQTT311: []byte{0x20, 2, 0, 4}},
		{name: "no rights", send: connect5Packet("c", "im/phone", "nobody", 20), reason: "unauthorized", wantMQTT5: 0x87},
		{name: "no rights, 3.1.1", send: connect311Packet(4, "c", "im/phone", "nobody"), reason: "unauthorized", wantMQTT311: []byte{0x20, 2, 0, 5}},
		{name: "a client among servers", send: connect5Packet("c", "rollcall-system/servers", "alice", 20), reason: "unauthorized", wantMQTT5: 0x87},
		{name: "bad credentials, 3.1", send: connect31Packet("c", "im/phone", "wrong"), reason: "credentials", wantMQTT311: []byte{0x20, 2, 0, 4}},
		{name: "version 6", send: connect311Packet(6, "c", "im/phone", "alice"), reason: "version", wantMQTT311: []byte{0x20, 2, 0, 1}},
		{name: "too large a CONNECT", send: append([]byte{0x10, 0xff, 0x7f}, good[2:]...), reason: "too-large", wantMQTT5: 0x95},
		{name: "too large a CONNECT, 3.1.1", send: append([]byte{0x10, 0xff, 0x7f}, connect311Packet(4, "c", "im/phone", "alice")[2:]...), reason: "too-large", wantMQTT311: []byte{0x20, 2, 0, 4}},
		{name: "a malformed CONNECT", send: append(bytes.Clone(good[:10]), append([]byte{0, 20, 5, 0x7e}, good[14:]...)...), reason: "malformed", wantMQTT5: 0x81},
		{name: "a protocol error in CONNECT", send: withProperties(good, "\x21\x00\x00"), reason: "protocol", wantMQTT5: 0x82},
		{name: "extended authentication", send: withProperties(good, "\x15\x00\x01x"), reason: "credentials", wantMQTT5: 0x8c},
		{name: "a first packet that isn't CONNECT", send: []byte{0xc0, 0}, reason: "not-connect"},
		{name: "HTTP", send: []byte("GET / HTTP/1.1\r\n\r\n"), reason: "not-connect"},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := a.refusalCount(c.reason)
			r := dialRaw(t, a.addr())
			r.send(c.send)
			if c.wantMQTT5 != 0 {
				if ack := r.expectConnack(c.wantMQTT5); ack.Properties.ReasonString == "" {
					t.Error("CONNACK has no reason string")
				}
			}
			if rest := r.readUntilClosed(); !bytes.Equal(rest, c.wantMQTT311) {
				t.Errorf("answer % x, want % x", rest, c.wantMQTT311)
			}
			if got := a.refusalCount(c.reason); got != before+1 {
				t.Errorf("%v counted as %s, want 1", got-before, c.reason)
			}
		})
	}
	select {
	case d := <-bystander.disconnects:
		t.Errorf("another client was disconnected: %+v", d)
	default:
		sendPing(t, bystander.conn)
	}
}

func withoutCleanSession(connect []byte) []byte {
	connect[9] &^= 2
	return connect
}

// connect31Packet returns a CONNECT of version 3.1.
func connect31Packet(client, user, password string) []byte {
	b := connect311Packet(3, client, user, password)
	return append([]byte{0x10, b[1] + 2}, append([]byte("\x00\x06MQIsdp"), b[8:]...)...)
}

// withProperties adds properties to a CONNECT of version 5 without any.
func withProperties(connect []byte, properties string) []byte {
	b := append(bytes.Clone(connect[:12]), byte(len(properties)))
	b = append(append(b, properties...), connect[13:]...)
	b[1] += byte(len(properties))
	return b
}

func TestTooLargeMQTT5ConnectGetsReasonCode(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	r := dialRaw(t, a.addr())
	b := connect5Packet("c", "im/phone", strings.Repeat("x", 17_000), 20)
	r.send(b[:100]) // the header says that the packet is too long, and the version follows it
	r.expectConnack(0x95)
	r.readUntilClosed()
}

func TestHeartbeatAnswerContainsServerLoad(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	c := mustConnect(t, a.addr(), withClientID("c"))
	answer, err := c.Publish(ctx, &paho.Publish{Topic: wire.TopicHeartbeat, QoS: 1, Payload: []byte(`{"interval":10000,"attributes":{"mode":"background"},"later":1}`)})
	if err != nil {
		t.Fatal(err)
	}
	if delay, err := strconv.Atoi(answer.Properties.User.Get(wire.PropQueueDelay)); err != nil || delay < 0 {
		t.Errorf("vitals: %+v", answer.Properties)
	}
	if answer.Properties.User.Get(wire.PropSessionCount) != "1" {
		t.Errorf("vitals: %+v", answer.Properties)
	}
	eventually(t, "the attributes are recorded", func() bool {
		got, _ := readSession(t, a.store, "phone", "c")
		return got.HeartbeatIntervalMillis == 10000 && got.Attributes["mode"] == "background"
	})
	if _, err := c.Publish(ctx, &paho.Publish{Topic: "$SETOPTS/mqtt/keepalive", QoS: 1, Payload: []byte("45")}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the interval is recorded, and the attributes are kept", func() bool {
		got, _ := readSession(t, a.store, "phone", "c")
		return got.HeartbeatIntervalMillis == 45000 && got.Attributes["mode"] == "background"
	})
	q := mustConnect(t, a.addr(), withClientID("quiet"), func(c *paho.Connect) { c.Properties.RequestProblemInfo = false })
	answer, err = q.Publish(ctx, &paho.Publish{Topic: wire.TopicHeartbeat, QoS: 1})
	if err != nil || len(answer.Properties.User) > 0 {
		t.Errorf("a client without problem information got %+v, error %v", answer, err)
	}
}

func TestClientsBeyondConnectRateGetRetryTime(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) { c.ConnectRate, c.ConnectBurst = 0.1, 2 })
	mustConnect(t, a.addr(), withClientID("c1"))
	mustConnect(t, a.addr(), withClientID("c2"))
	last := 0
	for _, name := range []string{"c3", "c4"} {
		c := connectMQTT5(t, a.addr(), withClientID(name))
		if c.connectErr == nil || c.connack.ReasonCode != 0x89 {
			t.Fatalf("%s got %v, want server busy", name, c.connack)
		}
		wait, err := strconv.Atoi(c.connack.Properties.User.Get(wire.PropRetryAfter))
		if err != nil || wait < last+3000 || wait > 30000 { // clients return 10 s apart
			t.Errorf("%s must wait %d ms, want at least 3 s more than the client before, %d ms", name, wait, last)
		}
		last = wait
	}
	if c := connectMQTT5(t, a.addr(), withClientID("probe"), withToken("agent"), withUserProperty(wire.PropProbeSession, "1")); c.connectErr != nil {
		t.Errorf("a probe was refused: %v", c.connectErr)
	}
}

func TestRefusedCredentialsDontUseConnectRate(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withHTTPListener, func(c *server.Config) { c.ConnectRate, c.ConnectBurst = 0.1, 2 })
	for range 10 {
		if c := connectMQTT5(t, a.addr(), withClientID("stranger"), withToken("junk")); c.connectErr == nil || c.connack.ReasonCode != 0x86 {
			t.Fatalf("with a wrong password: got %v, want bad user name or password", c.connack)
		}
		if got := httpClientFor(t, a, "junk").sendHeartbeat("stranger", ""); got.status != 401 {
			t.Fatalf("with a wrong token by HTTP: got %+v, want 401", got)
		}
	}
	mustConnect(t, a.addr(), withClientID("member"))
	if got := httpClientFor(t, a, "alice").sendHeartbeat("another", ""); got.status != 200 {
		t.Errorf("with a valid token by HTTP: got %+v, want 200", got)
	}
}

func TestFullServerRefusesNewClients(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) { c.Capacity = 1 })
	mustConnect(t, a.addr(), withClientID("c1"))
	if c := connectMQTT5(t, a.addr(), withClientID("c2")); c.connectErr == nil || c.connack.ReasonCode != 0x97 {
		t.Errorf("got %v, want quota exceeded", c.connack)
	}
}

func TestConnectionWithoutConnectPacketTimesOut(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	silent, slow := dialRaw(t, a.addr()), dialRaw(t, a.addr())
	from := time.Now()
	slow.send(connect5Packet("c", "im/phone", "alice", 20)[:20])
	silent.readUntilClosed()
	slow.readUntilClosed()
	took := time.Since(from)
	t.Logf("after %v", took)
	if took < 4*time.Second {
		t.Errorf("disconnected after only %v, want 5 s", took)
	}
	if a.refusalCount("timeout") != 2 {
		t.Error("want two counted timeouts")
	}
}
