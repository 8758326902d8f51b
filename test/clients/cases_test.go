package clients

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/server/transport"
	"github.com/rollcall-dev/rollcall/test/harness"
)

const heartbeatTopic = "$rollcall/beat"

func TestMosquittoPubCanUseAnyClientID(t *testing.T) {
	r := startServer(t)
	proxy := startCountingProxy(t, r.Addr())
	for _, id := range []string{"mosqsub|1234-host", "device/17", "sensor 7", "werkstatt-ö", "{8c0c2c4e-7a52-4d0e-9a43-1b9c2c7c6f10}", "+", "#", "$current", "a%2Fb"} {
		t.Run(id, func(t *testing.T) {
			startProgram(t, nil, "mosquitto_pub", append(proxy.clientFlags("im/app", "secret"), "-i", id, "-t", heartbeatTopic, "-q", "1", "--repeat", "1000", "--repeat-delay", "0.1", "-m", `{"attributes":{"battery":80,"mains":false}}`)...)
			eventually(t, id+" is recorded", func() bool {
				s, _ := r.readSession(t, "app", id)
				return s.Attributes["battery"] == "80" && s.Attributes["mains"] == "false"
			})
		})
	}
}

// Rollcall drops what is published to the topics of another broker, and logs a warning.
func TestPublishToOtherTopicKeepsConnection(t *testing.T) {
	harness.RequireProgram(t, "mosquitto_pub")
	r := startServer(t)
	for _, c := range []struct {
		name string
		args []string
	}{
		{"QoS 0", nil},
		{"QoS 1", []string{"-q", "1"}},
		{"QoS 2", []string{"-q", "2"}},
		{"retained", []string{"-q", "1", "-r"}},
		{"with a will", []string{"--will-topic", "home/plug-1/status", "--will-payload", "off"}},
		{"with a retained will of QoS 2", []string{"--will-topic", "home/plug-1/status", "--will-payload", "off", "--will-retain", "--will-qos", "2"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			proxy := startCountingProxy(t, r.Addr())
			args := append(proxy.clientFlags("im/app", "secret"), "-i", "plug-1", "-t", "home/plug-1/status", "--repeat", "3", "-m", "on")
			startProgram(t, nil, "mosquitto_pub", append(args, c.args...)...).waitForLine("^it ended well")
			if n := proxy.connections.Load(); n != 1 {
				t.Errorf("the client has connected %d times, want 1", n)
			}
		})
	}
	for _, want := range []string{"topic=home/plug-1/status", "client=plug-1", "remote=127.0.0.1:", "MQTT broker"} {
		if !strings.Contains(r.log.String(), want) {
			t.Errorf("the log doesn't say %q", want)
		}
	}
}

// In MQTT 5, the server announces what it doesn't support, and its responses have a reason code.
func TestMQTT5PublishToOtherTopicGetsReason(t *testing.T) {
	r := startServer(t)
	proxy := startCountingProxy(t, r.Addr())
	args := append(proxy.clientFlags("im/app", "secret"), "-V", "5", "-i", "plug-1", "-t", "home/plug-1/status", "-q", "1", "-m", "on")
	startProgram(t, nil, "mosquitto_pub", args...).waitForLine("(?i)topic name invalid")
	script := `
import mqtt from 'mqtt'
const [url, topic, qos, retain] = process.argv.slice(2)
const client = mqtt.connect(url, { username: 'im/app', password: 'secret', protocolVersion: 5, clientId: 'plug-2' })
client.on('connect', () => client.publish(topic, 'on', { qos: +qos, retain: retain === 'true' }, (err) => {
  console.log('published:', err?.message)
  client.publish('$rollcall/beat', '{}', { qos: 1 }, (err) => { console.log('beat:', err?.message); client.end() })
}))
`
	for _, qosAndRetain := range [][]string{{"0", "false"}, {"1", "false"}, {"2", "false"}, {"1", "true"}} {
		t.Run("QoS "+qosAndRetain[0]+", retained "+qosAndRetain[1], func(t *testing.T) {
			proxy := startCountingProxy(t, r.Addr())
			o := startNodeJS(t, nil, script, append([]string{proxy.url("mqtt"), "home/plug-2/status"}, qosAndRetain...)...)
			o.waitForLine("^published:")
			o.waitForLine("^beat: undefined")
			o.waitForLine("^it ended well")
			if n := proxy.connections.Load(); n != 1 {
				t.Errorf("the client has connected %d times, want 1", n)
			}
		})
	}
}

// paho C pings at its own interval, even if the server asks for a shorter one.
func TestClientIgnoringServerKeepAliveStaysOnline(t *testing.T) {
	r := startServer(t)
	proxy := startCountingProxy(t, r.Addr())
	startProgram(t, nil, "paho_c_sub", append(proxy.clientFlags("im/short", "secret"), "-V", "5", "-k", "5", "-i", "x", "-t", "$rollcall/presence/im/short/+")...).waitForLine(`"state":"current"`)
	eventually(t, "the client is online", func() bool { _, ok := r.readSession(t, "short", "x"); return ok })
	began := time.Now()
	eventually(t, "the client has stayed online for longer than its interval", func() bool {
		if s, ok := r.readSession(t, "short", "x"); !ok {
			t.Fatalf("the client went offline after %v: %+v", time.Since(began), s)
		}
		return time.Since(began) > 7*time.Second
	})
	if n := proxy.connections.Load(); n != 1 {
		t.Errorf("the client has connected %d times, want 1", n)
	}
}

// A client that only subscribes isn't a member, even if its library assigns it an ID.
func TestSubscriberWithoutClientIDIsNotCounted(t *testing.T) {
	r := startServer(t)
	o := startProgram(t, nil, "mosquitto_sub", append(startCountingProxy(t, r.Addr()).clientFlags("im/app", "secret"), "-v", "-t", allClientsTopic)...)
	if line := o.waitForLine(`"state":"current"`); strings.Contains(line, `"online":`) {
		t.Errorf("got %s, want no clients online", line)
	}
	r.sendHTTPHeartbeat(t, "member")
	if line := o.waitForLine(`"state":`); !strings.Contains(line, "/member ") {
		t.Errorf("got %s, want the client member", line)
	}
}

// With bad credentials paho C tries MQTT 3.1 next, and reports only that answer.
func TestPahoReportsBadCredentials(t *testing.T) {
	r := startServer(t)
	proxy := startCountingProxy(t, r.Addr())
	startProgram(t, nil, "paho_cs_pub", append(proxy.clientFlags("im/app", "wrong"), "-i", "w", "-t", heartbeatTopic, "-m", "{}")...).waitForLine(`(?i)bad user ?name or password|code 4\b`)
}

func TestOrdinaryHTTPClientsCanSendHeartbeats(t *testing.T) {
	r := startServer(t)
	baseURL := "http://" + r.AddrOf(transport.HTTP).String() + "/v1/beats/im/app/"
	const bearer = "Authorization: Bearer secret"
	for _, c := range []struct {
		client  string
		command []string // %s is the URL
	}{
		{"busybox", []string{"busybox", "wget", "--post-data", "{}", "--header", bearer, "%s"}},
		{"wget", []string{"wget", "-nv", "--post-data", "{}", "--header", bearer, "%s"}},
		{"wget with a password", []string{"wget", "-nv", "--post-data", "{}", "--user", "im/app", "--password", "secret", "%s"}},
		{"curl", []string{"curl", "-sSf", "-d", "{}", "-H", bearer, "%s"}},
		{"curl with a password", []string{"curl", "-sSf", "-X", "PUT", "-u", "im/app:secret", "%s"}},
		{"curl with chunks", []string{"curl", "-sSf", "-T", "/dev/null", "-H", bearer, "-H", "Transfer-Encoding: chunked", "-H", "Expect: 100-continue", "%s"}},
		{"requests", []string{"/usr/bin/python3", "-c", `import requests, sys
requests.post(sys.argv[1], json={"attributes": {"battery": 80}}, headers={"Authorization": "Bearer secret"}).raise_for_status()`, "%s"}},
		{"requests with a password", []string{"/usr/bin/python3", "-c", `import requests, sys
requests.put(sys.argv[1], auth=("im/app", "secret")).raise_for_status()`, "%s"}},
		{"fetch/of node", []string{"node", "-e", `fetch(process.argv[1], { method: 'POST', body: '{}', headers: { authorization: 'Bearer secret' } }).then((r) => process.exit(r.ok ? 0 : 1))`, "%s"}},
	} {
		t.Run(c.client, func(t *testing.T) {
			if c.command[0] == "/usr/bin/python3" {
				harness.RequirePython(t, "requests")
			}
			args := append([]string(nil), c.command[1:]...)
			args[len(args)-1] = baseURL + url.PathEscape(c.client)
			startProgram(t, nil, c.command[0], args...).waitForLine("^it ended well")
			eventually(t, "the client is online", func() bool { _, ok := r.readSession(t, "app", c.client); return ok })
		})
	}
}
