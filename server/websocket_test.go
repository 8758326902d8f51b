package server_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/coder/websocket"
	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	mqtt3 "github.com/eclipse/paho.mqtt.golang"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/transport"
	"github.com/rollcall-dev/rollcall/test/harness"
)

func withWebSocketListener(c *server.Config) { c.ListenWebSocket = "127.0.0.1:0" }

// dialWebSocket opens a WebSocket to a server.
func dialWebSocket(t *testing.T, url string, client *http.Client, protocols ...string) *websocket.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	c, _, err := websocket.Dial(ctx, url, //nolint:bodyclose // there is none after an upgrade
		&websocket.DialOptions{HTTPClient: client, Subprotocols: protocols})
	if err != nil {
		t.Fatalf("dial %s: %v", url, err)
	}
	t.Cleanup(func() { _ = c.CloseNow() })
	return c
}

// connectOverWebSocket connects an MQTT 5 client over a WebSocket.
func connectOverWebSocket(t *testing.T, conn *websocket.Conn, name string) *mqtt5Client {
	t.Helper()
	c := &mqtt5Client{conn: websocket.NetConn(t.Context(), conn, websocket.MessageBinary), disconnects: make(chan *paho.Disconnect, 8)}
	c.Client = paho.NewClient(paho.ClientConfig{
		Conn:               packets.NewThreadSafeConn(c.conn),
		OnServerDisconnect: func(d *paho.Disconnect) { c.disconnects <- d },
		OnClientError:      func(error) { c.disconnects <- nil },
	})
	c.connack, c.connectErr = c.Client.Connect(t.Context(), &paho.Connect{
		ClientID: name, KeepAlive: 5, CleanStart: true, UsernameFlag: true, Username: "im/phone", PasswordFlag: true, Password: []byte("alice"),
	})
	if c.connectErr != nil {
		t.Fatalf("connect %s: %v", name, c.connectErr)
	}
	return c
}

func TestClientsConnectOverWebSocket(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	a := startServer(t, storetest.StartEtcd(t), "a", withWebSocketListener, func(c *server.Config) { c.ListenWebSocketTLS, c.TLS = "127.0.0.1:0", p.server.ServerConfig(false) })
	over := &http.Client{Transport: &http.Transport{TLSClientConfig: p.client.ClientConfig("rollcall")}}
	t.Cleanup(over.CloseIdleConnections)
	for name, dial := range map[string]func() *websocket.Conn{
		"plain": func() *websocket.Conn {
			return dialWebSocket(t, "ws://"+a.AddrOf(transport.WebSocket).String()+"/mqtt", nil, "mqtt")
		},
		"secure": func() *websocket.Conn {
			return dialWebSocket(t, "wss://"+a.AddrOf(transport.WebSocketTLS).String()+"/any/path", over, "other", "mqtt")
		},
	} {
		c := connectOverWebSocket(t, dial(), name)
		awaitOnline(t, a, "phone", name)
		if _, err := c.Publish(t.Context(), &paho.Publish{Topic: wire.TopicHeartbeat, QoS: 1, Payload: []byte(`{"attributes":{"over":"web"}}`)}); err != nil {
			t.Errorf("%s: beat: %v", name, err)
		}
		eventually(t, "the attributes are recorded", func() bool {
			s, _ := readSession(t, a.store, "phone", name)
			return s.Attributes["over"] == "web"
		})
		mustConnect(t, a.addr(), withClientID(name)) // on another connection, which takes over the session
		if d := c.awaitDisconnect(t); d.ReasonCode != 0x8e {
			t.Errorf("%s: got DISCONNECT %#x, want session taken over", name, d.ReasonCode)
		}
	}
	// A client of version 3.1.1, from the paho library.
	three := mqtt3.NewClient(mqtt3.NewClientOptions().AddBroker("ws://" + a.AddrOf(transport.WebSocket).String() + "/mqtt").SetClientID("three").
		SetUsername("im/phone").SetPassword("bob").SetProtocolVersion(4).SetAutoReconnect(false))
	if token := three.Connect(); !token.WaitTimeout(testTimeout) || token.Error() != nil {
		t.Fatalf("paho.mqtt.golang: %v", token.Error())
	}
	awaitOnline(t, a, "phone", "three")
	three.Disconnect(1000) // with 0 it would close the connection before DISCONNECT is sent
	eventually(t, "the client is recorded offline", func() bool { s, _ := readSession(t, a.store, "phone", "three"); return s.Offline })
}

func TestMQTTPacketsMaySpanWebSocketFrames(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withWebSocketListener)
	conn := dialWebSocket(t, "ws://"+a.AddrOf(transport.WebSocket).String(), nil, "mqtt")
	r := &rawClient{t, websocket.NetConn(t.Context(), conn, websocket.MessageBinary)}
	all := append(connect311Packet(4, "c", "im/phone", "alice"), pingreqPacket...)
	for _, b := range all { // a frame for each byte
		r.send([]byte{b})
	}
	expectBytes(t, r.conn, connack311Packet, "packets in pieces")
	expectBytes(t, r.conn, pingrespPacket, "packets in pieces")
	r.send(append(append([]byte{}, pingreqPacket...), pingreqPacket...)) // two packets in a frame
	expectBytes(t, r.conn, pingrespPacket, "together")
	expectBytes(t, r.conn, pingrespPacket, "together")
}

func TestWebSocketWithoutMQTTIsRefused(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withWebSocketListener)
	url := "ws://" + a.AddrOf(transport.WebSocket).String()
	ends := func(c *websocket.Conn) {
		t.Helper()
		if _, _, err := c.Read(t.Context()); err == nil {
			t.Error("the connection wasn't closed")
		}
	}
	ends(dialWebSocket(t, url, nil))
	ends(dialWebSocket(t, url, nil, "graphql"))
	if a.refusalCount("subprotocol") != 2 {
		t.Errorf("%v refusals of the subprotocol were counted, want 2", a.refusalCount("subprotocol"))
	}
	text := dialWebSocket(t, url, nil, "mqtt")
	if err := text.Write(t.Context(), websocket.MessageText, connect311Packet(4, "c", "im/phone", "alice")); err != nil {
		t.Fatal(err)
	}
	ends(text)
	resp, err := http.Get("http://" + a.AddrOf(transport.WebSocket).String())
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusUpgradeRequired {
		t.Errorf("a plain HTTP request: got status %s, want 426", resp.Status)
	}
	http.DefaultClient.CloseIdleConnections()
	// A client that sends nothing is disconnected.
	ends(dialWebSocket(t, url, nil, "mqtt"))
	if a.refusalCount("timeout") != 1 {
		t.Errorf("%v timeouts were counted, want 1", a.refusalCount("timeout"))
	}
}

func TestMQTTJSConnectsOverWebSocket(t *testing.T) {
	t.Parallel()
	modules := harness.RequireMQTTJS(t)
	a := startServer(t, storetest.StartEtcd(t), "a", withWebSocketListener, withWatchAuthenticator)
	host, port, _ := net.SplitHostPort(a.AddrOf(transport.WebSocket).String())
	for _, version := range []int{4, 5} {
		script := fmt.Sprintf(`
			const c = require('mqtt').connect('ws://%s:%s/mqtt', {protocolVersion: %d, clientId: 'js%d', username: 'im/phone', password: 'eve', reconnectPeriod: 0});
			c.on('error', e => { console.log(e); process.exit(1) });
			c.on('connect', () => c.subscribe('$rollcall/presence/im/phone/+', {qos: 1}));
			c.on('message', (topic, payload) => {
				if (!topic.endsWith('$current')) return;
				// After c.end(), MQTT.js would fail to acknowledge the change that this heartbeat causes.
				c.publish('$rollcall/beat', '{"attributes":{"by":"js"}}', {qos: 1}, e => { console.log(e || 'ok'); process.exit() });
			});`, host, port, version, version)
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		node := exec.CommandContext(ctx, "node", "-e", script)
		node.Env = append(node.Environ(), "NODE_PATH="+modules)
		out, err := node.CombinedOutput()
		cancel()
		if err != nil || strings.TrimSpace(string(out)) != "ok" {
			t.Errorf("version %d: %v: %s", version, err, out)
		}
	}
}
