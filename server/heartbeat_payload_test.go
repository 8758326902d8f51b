package server_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/presences"
)

func init() {
	testPresences["im/signed"] = presences.Presence{
		Kind: presences.Clients, MinInterval: time.Second, MaxInterval: 10 * time.Second, Grace: 500 * time.Millisecond, MaxSkew: time.Minute,
	}
	testPresences["im/punctual"] = presences.Presence{
		Kind: presences.Clients, MinInterval: time.Second, MaxInterval: 10 * time.Minute, Grace: 5 * time.Second, MaxSkew: time.Second,
	}
	testPresences["im/roaming"] = presences.Presence{
		Kind: presences.Clients, MinInterval: 5 * time.Second, MaxInterval: time.Minute, Grace: 5 * time.Second,
		Overrides: &presences.Overrides{Min: 5 * time.Second, Max: time.Minute, All: []presences.Override{{Network: "cell", Region: "cn", Max: 20 * time.Second}}},
	}
}

// publish publishes a message and returns the reason code of the answer.
func (c *mqtt5Client) publish(t *testing.T, topic, payload string, users ...paho.UserProperty) byte {
	t.Helper()
	answer, err := c.Publish(t.Context(), &paho.Publish{Topic: topic, QoS: 1, Payload: []byte(payload), Properties: &paho.PublishProperties{User: users}})
	if answer == nil {
		t.Fatalf("%s: %v", topic, err)
	}
	return answer.ReasonCode
}

// sign signs a heartbeat as a client in any language would.
func (c *mqtt5Client) sign(t *testing.T, at time.Time, topic, payload string) paho.UserProperty {
	t.Helper()
	key, err := base64.RawURLEncoding.DecodeString(c.connack.Properties.User.Get(wire.PropHeartbeatKey))
	if err != nil || len(key) != 32 {
		t.Fatalf("the key in CONNACK: %d bytes, %v", len(key), err)
	}
	stamp := strconv.FormatInt(at.UnixMilli(), 10)
	mac := hmac.New(sha256.New, key)
	fmt.Fprintf(mac, "%s\n%s\n%s", topic, stamp, payload)
	return paho.UserProperty{Key: wire.PropSignature, Value: stamp + " " + base64.RawURLEncoding.EncodeToString(mac.Sum(nil))}
}

func TestUnsignedHeartbeatsAreRefusedIfRequired(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	c := mustConnect(t, a.addr(), withClientID("c"), withUserName("im/signed"), withKeepAlive(10))
	now := time.Now()
	signed := c.sign(t, now, wire.TopicHeartbeat, `{"attributes":{"a":"b"}}`)
	for _, x := range []struct {
		name, topic, payload string
		properties           []paho.UserProperty
		code                 byte
		refusalReason        string
	}{
		{"a signed heartbeat", wire.TopicHeartbeat, `{"attributes":{"a":"b"}}`, []paho.UserProperty{signed}, 0, ""},
		{"the same heartbeat again", wire.TopicHeartbeat, `{"attributes":{"a":"b"}}`, []paho.UserProperty{signed}, 0x87, "replay"},
		{"an unsigned heartbeat", wire.TopicHeartbeat, `{}`, nil, 0x87, "signature"},
		{"an unsigned change of the interval", wire.TopicKeepAlive, "9", nil, 0x87, "signature"},
		{"a heartbeat that was signed 2 minutes ago", wire.TopicHeartbeat, "", []paho.UserProperty{c.sign(t, now.Add(-2*time.Minute), wire.TopicHeartbeat, "")}, 0x83, "skew"},
		{"a heartbeat that is signed for 2 minutes from now", wire.TopicHeartbeat, "", []paho.UserProperty{c.sign(t, now.Add(2*time.Minute), wire.TopicHeartbeat, "")}, 0x83, "skew"},
		{"a signed change of the interval", wire.TopicKeepAlive, "9", []paho.UserProperty{c.sign(t, now.Add(time.Millisecond), wire.TopicKeepAlive, "9")}, 0, ""},
	} {
		before := 0.0
		if x.refusalReason != "" {
			before = a.refusalCount(x.refusalReason)
		}
		if code := c.publish(t, x.topic, x.payload, x.properties...); code != x.code {
			t.Errorf("%s: got code %#x, want %#x", x.name, code, x.code)
		}
		if x.refusalReason != "" && a.refusalCount(x.refusalReason) != before+1 {
			t.Errorf("%s wasn't counted as refused", x.name)
		}
	}
	other := mustConnect(t, a.addr(), withClientID("other"), withUserName("im/signed"))
	if code := other.publish(t, wire.TopicHeartbeat, "", c.sign(t, now.Add(time.Second), wire.TopicHeartbeat, "")); code != 0x87 {
		t.Errorf("a signature of another connection: got code %#x, want not authorized", code)
	}
	eventually(t, "the signed heartbeat is recorded", func() bool {
		got, _ := readSession(t, a.store, "signed", "c")
		return got.Attributes["a"] == "b" && got.HeartbeatIntervalMillis == 9000
	})
}

// publishQoS0 sends a heartbeat with QoS 0. The server may close the connection for it before
// paho has written the last piece, which is empty.
func (c *mqtt5Client) publishQoS0(t *testing.T, signed paho.UserProperty) {
	t.Helper()
	if _, err := c.Publish(t.Context(), &paho.Publish{Topic: wire.TopicHeartbeat, Properties: &paho.PublishProperties{User: []paho.UserProperty{signed}}}); err != nil && !errors.Is(err, net.ErrClosed) {
		t.Fatal(err)
	}
}

func TestLateSignedHeartbeatKeepsConnection(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	c := mustConnect(t, a.addr(), withClientID("c"), withUserName("im/signed"), withKeepAlive(10))
	now := time.Now()
	c.publishQoS0(t, c.sign(t, now.Add(-2*time.Minute), wire.TopicHeartbeat, ""))
	if code := c.publish(t, wire.TopicHeartbeat, "", c.sign(t, now, wire.TopicHeartbeat, "")); code != 0 {
		t.Errorf("a punctual heartbeat after a late one: got code %#x, want success", code)
	}
	if n := a.refusalCount("skew"); n != 1 {
		t.Errorf("%v late heartbeats were counted, want 1", n)
	}
	c.publishQoS0(t, c.sign(t, now.Add(2*time.Minute), wire.TopicHeartbeat, ""))
	if d := c.awaitDisconnect(t); d.ReasonCode != 0x83 || !strings.Contains(d.Properties.ReasonString, "ahead") {
		t.Errorf("a heartbeat with a time in the future: got code %#x and reason %q, want 0x83 and a reason with \"ahead\"", d.ReasonCode, d.Properties.ReasonString)
	}
}

// While a server stalls, heartbeats wait in its socket. After it has resumed, it must not
// refuse their clients because the heartbeats contain an old time.
func TestResumedServerKeepsClientsWithSignedHeartbeats(t *testing.T) {
	t.Parallel()
	a := startChild(t, storetest.Start(t).Endpoints()[0])
	c := mustConnect(t, a.addr, withClientID("c"), withUserName("im/punctual"), withKeepAlive(60))
	counts := func() bool { // a heartbeat that was delayed doesn't count
		code := c.publish(t, wire.TopicHeartbeat, "", c.sign(t, time.Now(), wire.TopicHeartbeat, ""))
		if code != 0 && code != 0x83 {
			t.Fatalf("a heartbeat with the current time: got code %#x", code)
		}
		return code == 0
	}
	eventually(t, "a heartbeat counts", counts)
	a.signal(syscall.SIGSTOP)
	sent := time.Now()
	c.publishQoS0(t, c.sign(t, sent, wire.TopicHeartbeat, ""))
	eventually(t, "the heartbeat is too old", func() bool { return time.Since(sent) > 3*time.Second })
	a.signal(syscall.SIGCONT)
	eventually(t, "a heartbeat counts over the same connection", counts)
}

func TestPingsDontRenewLeaseIfSignaturesAreRequired(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	c := dialRaw(t, a.addr())
	c.send(connect5Packet("pings", "im/signed", "alice", 1))
	c.readPacket()
	from := time.Now()
	for pings := 0; ; pings++ {
		c.send([]byte{0xc0, 0})
		if p := c.readPacket(); p.Type == 14 { // DISCONNECT
			if d := p.Content.(*packets.Disconnect); d.ReasonCode != 0x8d || !strings.Contains(d.Properties.ReasonString, "signature from within 1m0s") {
				t.Errorf("got DISCONNECT %v, want keep alive timeout with the reason", d)
			}
			if took := time.Since(from); pings == 0 || took < time.Second {
				t.Errorf("disconnected after %d pings and %v, want after its lease", pings, took)
			}
			return
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-t.Context().Done():
			return
		}
		if time.Since(from) > testTimeout {
			t.Fatal("unsigned pings renew the lease")
		}
	}
}

func TestMQTT311IsRefusedIfSignaturesAreRequired(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	c := dialRaw(t, a.addr())
	c.send(connect311Packet(4, "old", "im/signed", "alice"))
	if got := c.readUntilClosed(); string(got) != "\x20\x02\x00\x05" {
		t.Errorf("got % x, want a CONNACK with return code 5", got)
	}
	if a.refusalCount("signature") != 1 {
		t.Error("the refusal was not counted")
	}
}

func TestIntervalBoundsDependOnNetworkAndRegion(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	home := mustConnect(t, a.addr(), withClientID("home"), withUserName("im/roaming"), withKeepAlive(60))
	if k := home.connack.Properties.ServerKeepAlive; k != nil {
		t.Errorf("without a network: got a keepalive of %d s, want none", *k)
	}
	away := mustConnect(t, a.addr(), withClientID("away"), withUserName("im/roaming"), withKeepAlive(60), withUserProperty(wire.PropNetwork, "cell"), withUserProperty(wire.PropRegion, "cn"))
	if k := away.connack.Properties.ServerKeepAlive; k == nil || *k != 20 {
		t.Errorf("in a mobile network with a limit: got a keepalive of %v, want 20 s", k)
	}
	if code := away.publish(t, wire.TopicKeepAlive, "21"); code != 0x99 {
		t.Errorf("an interval above the network's limit: got code %#x, want it refused", code)
	}
	if code := home.publish(t, wire.TopicHeartbeat, `{"network":"cell","region":"cn"}`); code != 0x99 {
		t.Errorf("changing to a network with a lower limit: got code %#x, want it refused", code)
	}
	if code := home.publish(t, wire.TopicHeartbeat, `{"network":"cell","region":"cn","interval":15000}`); code != 0 {
		t.Errorf("changing to this network with a shorter interval: got code %#x, want success", code)
	}
	if code := home.publish(t, wire.TopicKeepAlive, "30"); code != 0x99 {
		t.Errorf("a longer interval after the change: got code %#x, want it refused", code)
	}
	if code := home.publish(t, wire.TopicHeartbeat, `{"network":"","interval":60000}`); code != 0 {
		t.Errorf("changing back to the first network: got code %#x, want success", code)
	}
	if code := home.publish(t, wire.TopicHeartbeat, `{"network":"no spaces"}`); code != 0x99 {
		t.Errorf("an invalid network: got code %#x, want it refused", code)
	}
	if c := connectMQTT5(t, a.addr(), withClientID("odd"), withUserName("im/roaming"), withUserProperty(wire.PropRegion, "a/b")); c.connectErr == nil || c.connack.ReasonCode != 0x99 {
		t.Errorf("an invalid region: got %+v, want it refused", c.connack)
	}
}

func TestClientOutcomesSetAdvisedInterval(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	for i := range 24 { // the intervalAdvisor may count different clients as one, if their hashes collide
		c := mustConnect(t, a.addr(), withClientID(fmt.Sprintf("c%d", i)), withUserName("im/roaming"), withUserProperty(wire.PropNetwork, "cell"))
		if code := c.publish(t, wire.TopicHeartbeat, `{"outcomes":[{"interval":60000,"answered":120},{"interval":300000,"answered":110,"lost":10}]}`); code != 0 {
			t.Errorf("the first report: got code %#x, want success", code)
		}
		if code := c.publish(t, wire.TopicHeartbeat, `{"outcomes":[{"interval":60000,"answered":1}]}`); code != 0x97 {
			t.Errorf("a second report at once: got code %#x, want quota exceeded", code)
		}
		if code := c.publish(t, wire.TopicHeartbeat, `{"outcomes":[{"interval":60000,"answered":1000}]}`); code != 0x97 {
			t.Errorf("more heartbeats than a client can send: got code %#x, want quota exceeded", code)
		}
	}
	eventually(t, "its record has the advice", func() bool {
		return readServerRecord(t, a.store, a.name).AdvisedHeartbeatIntervals["im/roaming"]["cell"] == 60_000
	})
}

func TestLastAttributesAreRecorded(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	c := mustConnect(t, a.addr(), withClientID("c"), withKeepAlive(60))
	pingUntilOnline(t, a, "phone", "c", c.conn)
	for i := range 5 {
		if code := c.publish(t, wire.TopicHeartbeat, fmt.Sprintf(`{"attributes":{"says":"%d"}}`, i)); code != 0 {
			t.Fatalf("%d: %#x", i, code)
		}
	}
	c.conn.Close() // the session goes on until its lease ends
	eventually(t, "the last attributes are recorded", func() bool {
		got, _ := readSession(t, a.store, "phone", "c")
		return got.Attributes["says"] == "4"
	})
}

func TestLastAttributesAreRecordedOnDisconnect(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	c := mustConnect(t, a.addr(), withClientID("c"), withKeepAlive(60))
	awaitOnline(t, a, "phone", "c") // the client must be recorded as online before it can be recorded as offline
	for _, says := range []string{"one", "two"} {
		c.publish(t, wire.TopicHeartbeat, `{"attributes":{"says":"`+says+`"}}`)
	}
	if err := c.Disconnect(&paho.Disconnect{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the client is recorded offline, with its last attributes", func() bool {
		got, _ := readSession(t, a.store, "phone", "c")
		return got.Offline && got.Attributes["says"] == "two"
	})
}

func TestLastAttributesAreRecordedOnHTTPDelete(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withHTTPListener)
	alice := httpClientFor(t, a, "alice")
	for _, room := range []string{"one", "two", "three"} { // the server delays the write of the last one
		alice.sendHeartbeat("c", `{"interval":60000,"attributes":{"room":"`+room+`"}}`)
		awaitOnline(t, a, "phone", "c")
	}
	alice.request("DELETE", "/v1/beats/im/phone/c", "")
	eventually(t, "the client is recorded offline", func() bool {
		got, _ := readSession(t, a.store, "phone", "c")
		return got.Offline
	})
	if got, _ := readSession(t, a.store, "phone", "c"); got.Attributes["room"] != "three" {
		t.Errorf("the offline record has the attributes %v, want room three", got.Attributes)
	}
}

func TestSDKSignsHeartbeatsIfRequired(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	registry := prometheus.NewRegistry()
	events := make(chan client.Event, 100)
	c, err := client.Dial(t.Context(), client.Config{
		Servers: []string{a.addr()}, Presence: "im/signed", ClientID: "sdk", Password: "alice", Interval: time.Second,
		AckTimeout: testTimeout, Misses: 100, Attributes: map[string]string{"by": "sdk"}, Registerer: registry, OnEvent: func(_ *client.Client, e client.Event) { events <- e },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	sdk := &testServer{t: t, registry: registry}
	eventually(t, "the client has sent heartbeats for longer than its lease", func() bool { return sdk.metricValue("rollcall_client_beats_total", "", "") >= 5 })
	for _, reason := range []string{"signature", "skew", "replay"} {
		if n := a.refusalCount(reason); n != 0 {
			t.Errorf("%v heartbeats were refused: %s", n, reason)
		}
	}
	if len(events) != 1 {
		t.Errorf("%d events, want Connected only", len(events))
	}
	got, _ := readSession(t, a.store, "signed", "sdk")
	if got.Offline || got.Attributes["by"] != "sdk" {
		t.Errorf("recorded: %+v", got)
	}
}
