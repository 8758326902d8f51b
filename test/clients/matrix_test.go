package clients

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/autopaho"
	"github.com/eclipse/paho.golang/paho"
	mqtt3 "github.com/eclipse/paho.mqtt.golang"

	"github.com/rollcall-dev/rollcall/server/transport"
)

const (
	allClientsTopic = "$rollcall/presence/im/app/+"
	subscriberUser  = "im/app"

	// badCredentialsPattern matches how the libraries report bad credentials. paho_c_sub prints only
	// the code of CONNACK, others also the reason string.
	badCredentialsPattern = `(?i)bad user ?name or password|Connect failed, rc Unknown error code (4|134)\b|not a valid token`

	pythonSubscriberScript = `
import sys, paho.mqtt.client as mqtt
host, port, user, password, version, topic = sys.argv[1:]
five = version == "5"

def connected(client, userdata, flags, reason, properties=None):
    print("connected:", reason if five else mqtt.connack_string(reason))
    client.subscribe(topic)

api = [mqtt.CallbackAPIVersion.VERSION1] if hasattr(mqtt, "CallbackAPIVersion") else []
client = mqtt.Client(*api, **({"protocol": mqtt.MQTTv5} if five else {}))
client.username_pw_set(user, password)
client.on_connect = connected
client.on_message = lambda client, userdata, message: print(message.topic, message.payload.decode())
client.connect(host, int(port))
client.loop_forever()
`
	nodeSubscriberScript = `
import mqtt from 'mqtt'
const [url, username, password, version, topic] = process.argv.slice(2)
const client = mqtt.connect(url, { username, password, ...(version === '5' && { protocolVersion: 5 }) })
client.on('connect', () => client.subscribe(topic, (err) => err && console.log(err.message)))
client.on('message', (topic, payload) => console.log(topic, payload.toString()))
client.on('error', (err) => console.log(err.message))
`
)

// A subscriberProgram subscribes with one MQTT library. It prints the messages, or the reason why the server
// refuses it.
type subscriberProgram struct {
	name         string
	mqttVersions []string
	listener     transport.Listener
	start        func(t *testing.T, proxy *countingProxy, version, password string) *programOutput
}

var subscriberPrograms = []subscriberProgram{
	{"mosquitto_sub", []string{"3.1.1", "5"}, transport.Plain, func(t *testing.T, proxy *countingProxy, version, password string) *programOutput {
		args := append(proxy.clientFlags(subscriberUser, password), "-v", "-t", allClientsTopic)
		if version == "5" {
			args = append(args, "-V", "5")
		}
		return startProgram(t, nil, "mosquitto_sub", args...)
	}},
	{"paho C", []string{"3.1.1", "5"}, transport.Plain, func(t *testing.T, proxy *countingProxy, version, password string) *programOutput {
		args := append(proxy.clientFlags(subscriberUser, password), "-t", allClientsTopic)
		if version == "5" {
			args = append(args, "-V", "5")
		}
		return startProgram(t, nil, "paho_c_sub", args...)
	}},
	{"paho Python", []string{"3.1.1", "5"}, transport.Plain, func(t *testing.T, proxy *countingProxy, version, password string) *programOutput {
		return startPython(t, pythonSubscriberScript, proxy.host, proxy.port, subscriberUser, password, version, allClientsTopic)
	}},
	{"MQTT.js", []string{"3.1.1", "5"}, transport.Plain, func(t *testing.T, proxy *countingProxy, version, password string) *programOutput {
		return startNodeJS(t, nil, nodeSubscriberScript, proxy.url("mqtt"), subscriberUser, password, version, allClientsTopic)
	}},
	{"MQTT.js over WebSocket", []string{"3.1.1", "5"}, transport.WebSocket, func(t *testing.T, proxy *countingProxy, version, password string) *programOutput {
		return startNodeJS(t, nil, nodeSubscriberScript, proxy.url("ws"), subscriberUser, password, version, allClientsTopic)
	}},
	{"paho Go", []string{"3.1.1"}, transport.Plain, startPahoGo3},
	{"paho Go", []string{"5"}, transport.Plain, startPahoGo5},
	{"autopaho", []string{"5"}, transport.Plain, startAutopaho},
}

func startPahoGo3(t *testing.T, proxy *countingProxy, _, password string) *programOutput {
	o := newProgramOutput(t)
	c := mqtt3.NewClient(mqtt3.NewClientOptions().AddBroker(proxy.url("tcp")).SetUsername(subscriberUser).SetPassword(password))
	t.Cleanup(func() { c.Disconnect(0) })
	if token := c.Connect(); token.Wait() && token.Error() != nil {
		o.lines <- token.Error().Error()
		return o
	}
	token := c.Subscribe(allClientsTopic, 0, func(_ mqtt3.Client, m mqtt3.Message) { o.lines <- m.Topic() + " " + string(m.Payload()) })
	if token.Wait() && token.Error() != nil {
		o.lines <- token.Error().Error()
	}
	return o
}

func startPahoGo5(t *testing.T, proxy *countingProxy, _, password string) *programOutput {
	o := newProgramOutput(t)
	conn, err := net.Dial("tcp", net.JoinHostPort(proxy.host, proxy.port))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	c := paho.NewClient(paho.ClientConfig{Conn: conn, OnPublishReceived: []func(paho.PublishReceived) (bool, error){o.onPublish}})
	_, err = c.Connect(t.Context(), &paho.Connect{KeepAlive: 30, CleanStart: true, UsernameFlag: true, Username: subscriberUser, PasswordFlag: true, Password: []byte(password)})
	if err == nil {
		_, err = c.Subscribe(t.Context(), &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: allClientsTopic}}})
	}
	if err != nil {
		o.lines <- err.Error()
	}
	return o
}

func startAutopaho(t *testing.T, proxy *countingProxy, _, password string) *programOutput {
	o := newProgramOutput(t)
	serverURL, err := url.Parse(proxy.url("mqtt"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	c, err := autopaho.NewConnection(ctx, autopaho.ClientConfig{
		ServerUrls: []*url.URL{serverURL}, KeepAlive: 30, ConnectUsername: subscriberUser, ConnectPassword: []byte(password),
		OnConnectionUp: func(c *autopaho.ConnectionManager, _ *paho.Connack) {
			if _, err := c.Subscribe(ctx, &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: allClientsTopic}}}); err != nil {
				o.lines <- err.Error()
			}
		},
		OnConnectError:    func(err error) { o.lines <- err.Error() },
		OnPublishReceived: []func(paho.PublishReceived) (bool, error){o.onPublish},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cancel(); <-c.Done() })
	return o
}

func (o *programOutput) onPublish(r paho.PublishReceived) (bool, error) {
	o.lines <- r.Packet.Topic + " " + string(r.Packet.Payload)
	return true, nil
}

// sendHTTPHeartbeat sends a heartbeat with the attribute "visitor", which the tests look for in the output of
// subscribers.
func (r *testServer) sendHTTPHeartbeat(t *testing.T, name string) {
	t.Helper()
	target := fmt.Sprintf("http://%s/v1/beats/im/app/%s", r.AddrOf(transport.HTTP), name)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPut, target, strings.NewReader(`{"attributes":{"visitor":"`+name+`"}}`))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer secret")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("a heartbeat by HTTP: %s", resp.Status)
	}
}

// With the right password each library connects and stays connected. With a wrong one it prints
// the reason.
func TestMQTTLibrariesWorkWithDefaultSettings(t *testing.T) {
	r := startServer(t)
	visitors := 0
	for _, w := range subscriberPrograms {
		for _, version := range w.mqttVersions {
			t.Run(w.name+", MQTT "+version+", right password", func(t *testing.T) {
				proxy := startCountingProxy(t, r.AddrOf(w.listener))
				o := w.start(t, proxy, version, "secret")
				o.waitForLine(`"state":"current"`)
				for range 2 {
					visitors++
					name := fmt.Sprintf("visitor-%d", visitors)
					r.sendHTTPHeartbeat(t, name)
					o.waitForLine(`"visitor":"` + name + `"`)
				}
				if n := proxy.connections.Load(); n != 1 {
					t.Errorf("the client has connected %d times, want 1", n)
				}
			})
			t.Run(w.name+", MQTT "+version+", wrong password", func(t *testing.T) {
				o := w.start(t, startCountingProxy(t, r.AddrOf(w.listener)), version, "wrong")
				o.waitForLine(badCredentialsPattern)
			})
		}
	}
}
