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
	for name, by := range map[string]auth.Authenticator{"authenticated on the event loop": instant{}, "authenticated aside": clients{}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			checkRefusals(t, start(t, storetest.StartEndpoints(t), "a", func(c *server.Config) { c.Authenticator = by }))
		})
	}
}

func checkRefusals(t *testing.T, a *running) {
	t.Helper()
	bystander := must(t, a.addr(), id("bystander"))
	good := connect5bytes("c", "im/phone", "alice", 20)
	for _, c := range []struct {
		name   string
		send   []byte
		reason string // for the metric
		five   byte   // the reason code of CONNACK
		three  []byte // the whole answer in version 3.1.1
	}{
		{name: "too long a client ID", send: connect5bytes(strings.Repeat("c", 513), "im/phone", "alice", 20), reason: "client-id", five: 0x85},
		{name: "no client ID and no right", send: connect5bytes("", "im/phone", "nobody", 20), reason: "client-id", five: 0x85},
		{name: "no client ID and no clean session, 3.1.1", send: unclean(connect3bytes(4, "", "im/phone", "alice")), reason: "client-id", three: []byte{0x20, 2, 0, 2}},
		{name: "no client ID and bad credentials, 3.1", send: connect31bytes("", "im/phone", "wrong"), reason: "credentials", three: []byte{0x20, 2, 0, 4}},
		{name: "a user name of no Presence", send: connect5bytes("c", "phone", "alice", 20), reason: "user-name", five: 0x86},
		{name: "an unknown Presence", send: connect5bytes("c", "im/desktop", "alice", 20), reason: "presence", five: 0x86},
		{name: "an unknown Presence, 3.1.1", send: connect3bytes(4, "c", "im/desktop", "alice"), reason: "presence", three: []byte{0x20, 2, 0, 4}},
		{name: "bad credentials", send: connect5bytes("c", "im/phone", "wrong", 20), reason: "credentials", five: 0x86},
		{name: "bad credentials, 3.1.1", send: connect3bytes(4, "c", "im/phone", "wrong"), reason: "credentials", three: []byte{0x20, 2, 0, 4}},
		{name: "no rights", send: connect5bytes("c", "im/phone", "nobody", 20), reason: "unauthorized", five: 0x87},
		{name: "no rights, 3.1.1", send: connect3bytes(4, "c", "im/phone", "nobody"), reason: "unauthorized", three: []byte{0x20, 2, 0, 5}},
		{name: "a client among servers", send: connect5bytes("c", "rollcall-system/servers", "alice", 20), reason: "unauthorized", five: 0x87},
		{name: "bad credentials, 3.1", send: connect31bytes("c", "im/phone", "wrong"), reason: "credentials", three: []byte{0x20, 2, 0, 4}},
		{name: "version 6", send: connect3bytes(6, "c", "im/phone", "alice"), reason: "version", three: []byte{0x20, 2, 0, 1}},
		{name: "too large a CONNECT", send: append([]byte{0x10, 0xff, 0x7f}, good[2:]...), reason: "too-large", five: 0x95},
		{name: "too large a CONNECT, 3.1.1", send: append([]byte{0x10, 0xff, 0x7f}, connect3bytes(4, "c", "im/phone", "alice")[2:]...), reason: "too-large", three: []byte{0x20, 2, 0, 4}},
		{name: "a malformed CONNECT", send: append(bytes.Clone(good[:10]), append([]byte{0, 20, 5, 0x7e}, good[14:]...)...), reason: "malformed", five: 0x81},
		{name: "a protocol error in CONNECT", send: withProperties(good, "\x21\x00\x00"), reason: "protocol", five: 0x82},
		{name: "extended authentication", send: withProperties(good, "\x15\x00\x01x"), reason: "credentials", five: 0x8c},
		{name: "a first packet that isn't CONNECT", send: []byte{0xc0, 0}, reason: "not-connect"},
		{name: "HTTP", send: []byte("GET / HTTP/1.1\r\n\r\n"), reason: "not-connect"},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := a.refused(c.reason)
			r := dial(t, a.addr())
			r.send(c.send)
			if c.five != 0 {
				if ack := r.connack(c.five); ack.Properties.ReasonString == "" {
					t.Error("CONNACK has no reason string")
				}
			}
			if rest := r.rest(); !bytes.Equal(rest, c.three) {
				t.Errorf("answer % x, want % x", rest, c.three)
			}
			if got := a.refused(c.reason); got != before+1 {
				t.Errorf("%v counted as %s, want 1", got-before, c.reason)
			}
		})
	}
	select {
	case d := <-bystander.gone:
		t.Errorf("another client was disconnected: %+v", d)
	default:
		ping(t, bystander.conn)
	}
}

func unclean(connect []byte) []byte {
	connect[9] &^= 2
	return connect
}

// connect31bytes returns a CONNECT of version 3.1.
func connect31bytes(client, user, password string) []byte {
	b := connect3bytes(3, client, user, password)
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
	a := start(t, storetest.StartEndpoints(t), "a")
	r := dial(t, a.addr())
	b := connect5bytes("c", "im/phone", strings.Repeat("x", 17_000), 20)
	r.send(b[:100]) // the header says that the packet is too long, and the version follows it
	r.connack(0x95)
	r.rest()
}

func TestHeartbeatAnswerContainsServerLoad(t *testing.T) {
	t.Parallel()
	a := start(t, storetest.StartEndpoints(t), "a")
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	c := must(t, a.addr(), id("c"))
	answer, err := c.Publish(ctx, &paho.Publish{Topic: wire.TopicHeartbeat, QoS: 1, Payload: []byte(`{"interval":10000,"attributes":{"mode":"background"},"later":1}`)})
	if err != nil {
		t.Fatal(err)
	}
	if delay, err := strconv.Atoi(answer.Properties.User.Get(wire.PropQueueDelay)); err != nil || delay < 0 {
		t.Errorf("vitals: %+v", answer.Properties)
	}
	if answer.Properties.User.Get(wire.PropSessions) != "1" {
		t.Errorf("vitals: %+v", answer.Properties)
	}
	eventually(t, "the attributes are recorded", func() bool {
		got, _ := readSession(t, a.store, "phone", "c")
		return got.Interval == 10000 && got.Attributes["mode"] == "background"
	})
	if _, err := c.Publish(ctx, &paho.Publish{Topic: "$SETOPTS/mqtt/keepalive", QoS: 1, Payload: []byte("45")}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the interval is recorded, and the attributes are kept", func() bool {
		got, _ := readSession(t, a.store, "phone", "c")
		return got.Interval == 45000 && got.Attributes["mode"] == "background"
	})
	q := must(t, a.addr(), id("quiet"), func(c *paho.Connect) { c.Properties.RequestProblemInfo = false })
	answer, err = q.Publish(ctx, &paho.Publish{Topic: wire.TopicHeartbeat, QoS: 1})
	if err != nil || len(answer.Properties.User) > 0 {
		t.Errorf("a client without problem information got %+v, error %v", answer, err)
	}
}

func TestClientsBeyondConnectRateGetRetryTime(t *testing.T) {
	t.Parallel()
	a := start(t, storetest.StartEndpoints(t), "a", func(c *server.Config) { c.ConnectRate, c.ConnectBurst = 0.1, 2 })
	must(t, a.addr(), id("c1"))
	must(t, a.addr(), id("c2"))
	last := 0
	for _, name := range []string{"c3", "c4"} {
		c := connect5(t, a.addr(), id(name))
		if c.err == nil || c.ack.ReasonCode != 0x89 {
			t.Fatalf("%s got %v, want server busy", name, c.ack)
		}
		wait, err := strconv.Atoi(c.ack.Properties.User.Get(wire.PropRetryAfter))
		if err != nil || wait < last+3000 || wait > 30000 { // clients return 10 s apart
			t.Errorf("%s must wait %d ms, want at least 3 s more than the client before, %d ms", name, wait, last)
		}
		last = wait
	}
	if c := connect5(t, a.addr(), id("probe"), password("agent"), says(wire.PropProbe, "1")); c.err != nil {
		t.Errorf("a probe was refused: %v", c.err)
	}
}

func TestRefusedCredentialsDontUseConnectRate(t *testing.T) {
	t.Parallel()
	a := start(t, storetest.StartEndpoints(t), "a", onHTTP, func(c *server.Config) { c.ConnectRate, c.ConnectBurst = 0.1, 2 })
	for range 10 {
		if c := connect5(t, a.addr(), id("stranger"), password("junk")); c.err == nil || c.ack.ReasonCode != 0x86 {
			t.Fatalf("with a wrong password: got %v, want bad user name or password", c.ack)
		}
		if got := byHTTP(t, a, "junk").beat("stranger", ""); got.status != 401 {
			t.Fatalf("with a wrong token by HTTP: got %+v, want 401", got)
		}
	}
	must(t, a.addr(), id("member"))
	if got := byHTTP(t, a, "alice").beat("another", ""); got.status != 200 {
		t.Errorf("with a valid token by HTTP: got %+v, want 200", got)
	}
}

func TestFullServerRefusesNewClients(t *testing.T) {
	t.Parallel()
	a := start(t, storetest.StartEndpoints(t), "a", func(c *server.Config) { c.Capacity = 1 })
	must(t, a.addr(), id("c1"))
	if c := connect5(t, a.addr(), id("c2")); c.err == nil || c.ack.ReasonCode != 0x97 {
		t.Errorf("got %v, want quota exceeded", c.ack)
	}
}

func TestConnectionWithoutConnectPacketTimesOut(t *testing.T) {
	t.Parallel()
	a := start(t, storetest.StartEndpoints(t), "a")
	silent, slow := dial(t, a.addr()), dial(t, a.addr())
	from := time.Now()
	slow.send(connect5bytes("c", "im/phone", "alice", 20)[:20])
	silent.rest()
	slow.rest()
	took := time.Since(from)
	t.Logf("after %v", took)
	if took < 4*time.Second {
		t.Errorf("disconnected after only %v, want 5 s", took)
	}
	if a.refused("timeout") != 2 {
		t.Error("want two counted timeouts")
	}
}
