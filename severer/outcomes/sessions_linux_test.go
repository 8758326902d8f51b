package outcomes_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/session"
)

const (
	textFrame, pingFrame, pongFrame = 0x81, 0x89, 0x8a
	mqttConnect, mqttAccepted       = "\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00", "\x20\x02\x00\x00"
	natsInfo                        = "INFO {\"server_id\":\"N\"}\r\n"
)

var webSocketHandshake = steps{accept(), ask, app(0, "HTTP/1.1 101 Switching Protocols\r\n\r\n")}

// webSocketFrame returns a client's frame with a short payload.
func webSocketFrame(first byte, payload string) string {
	frame := []byte{first, 0x80 | byte(len(payload)), 1, 2, 3, 4}
	for i, b := range []byte(payload) {
		frame = append(frame, b^frame[2+i%4])
	}
	return string(frame)
}

func redisCommand(words ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(words))
	for _, w := range words {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(w), w)
	}
	return b.String()
}

func TestTheProgramRecognizesSessions(t *testing.T) {
	subscribe := steps{accept(), client(0, redisCommand("info")), app(0, "+OK\r\n"), client(0, redisCommand("subscribe", "news")), app(0, "+OK\r\n")}
	for want, scripts := range map[session.Kind]map[string]steps{
		session.WebSocket: {
			"an upgrade with a frame":        append(slices.Clone(webSocketHandshake), client(s, webSocketFrame(textFrame, "hi"))),
			"an old WebSocket":               {client(0, webSocketFrame(pongFrame, ""))},
			"an old one with a long message": {client(0, "\x81\xfe\x00\x80"+strings.Repeat("x", 132)), client(s, webSocketFrame(textFrame, "hi"))},
		},
		session.MQTT: {
			"an old subscriber": {client(0, "\xc0\x00")},
			"an old publisher":  {client(0, "\x32\x06\x00\x01t\x00\x01x")},
			"MQTT 3.1.1":        {accept(), client(0, mqttConnect), app(0, mqttAccepted)},
			"a long CONNECT":    {accept(), client(0, "\x10\x80\x01"+mqttConnect[2:]), app(0, mqttAccepted)},
		},
		session.NATS: {
			"NATS":          {accept(), app(0, natsInfo), client(0, "CONNECT {\"verbose\":false}\r\n")},
			"an old client": {client(0, "PONG\r\n")},
		},
		session.RedisSubscriber: {
			"a subscriber":       subscribe,
			"one that pings":     append(slices.Clone(subscribe), client(s, redisCommand("PING"))),
			"one with a pattern": {accept(), client(0, redisCommand("PSUBSCRIBE", "n*")), app(0, "+OK\r\n")},
		},
		session.None: {
			"another upgrade":               append(slices.Clone(webSocketHandshake), client(s, "\x80\x03\x00\x01 SPDY")),
			"a frame without an upgrade":    {accept(), client(0, webSocketFrame(textFrame, "hi")), app(0, "ok")},
			"an old client of LDAP":         {client(0, "\x30\x05\x02\x01\x01\x42\x00")},
			"an old client of Redis":        {client(0, "PING\r\n")},
			"old bytes with another size":   {client(0, webSocketFrame(textFrame, "hi")+"x")},
			"a frame late in an old stream": {client(0, record(23, 1400)), client(0, record(23, 1400)), client(0, record(23, 1400)), client(0, webSocketFrame(textFrame, "hi"))},
			"an unanswered CONNECT":         {accept(), client(0, mqttConnect)},
			"a database's connection":       {accept(), client(0, redisCommand("GET", "subscribe")), app(0, "+OK\r\n")},
			"a subscriber's transaction":    append(slices.Clone(subscribe), client(s, redisCommand("MULTI"))),
			"later bytes that look like it": {accept(), client(0, "another protocol"), app(0, "ok"), client(0, mqttConnect), app(0, "ok")},
			"a body that looks like it":     {accept(), ask, answer, client(0, redisCommand("SUBSCRIBE", "news")), answer},
			"a subscription behind a write": {accept(), client(0, redisCommand("SET", "k", "v")), client(s, redisCommand("SUBSCRIBE", "news")), app(0, "+OK\r\n")},
			"an unanswered subscription":    append(slices.Clone(subscribe), client(s, redisCommand("SUBSCRIBE", "more")+redisCommand("SET", "k", "v"))),
			"NATS inside TLS":               {accept(), app(0, natsInfo), client(0, record(22, 500))},
		},
	} {
		for name, script := range scripts {
			t.Run(name, func(t *testing.T) {
				c := load(t)
				w := newPod(t, c, outcomes.Target{}).connect("10.0.1.1:40000").run(script...)
				if got := c.Session(w.app, w.client); got != want {
					t.Errorf("got the kind %d, want %d", got, want)
				}
			})
		}
	}
}

func TestOnlyAMessageThatExpectsAnAnswerWaits(t *testing.T) {
	const reply = "\x81\x02ok"
	mqtt := steps{accept(), client(0, mqttConnect), app(0, mqttAccepted)}
	nats := steps{accept(), app(0, natsInfo), client(0, "CONNECT {\"verbose\":false}\r\n")}
	heartbeat, typing := webSocketFrame(textFrame, `{"type":"heartbeat"}`), webSocketFrame(textFrame, `42["typing"]`)
	beat := steps{client(s, heartbeat), app(5*ms, reply)}
	beating := slices.Concat(webSocketHandshake, slices.Repeat(beat, 4))
	for waits, cases := range map[bool]map[string]steps{
		true: {
			"a WebSocket's ping":               append(slices.Clone(webSocketHandshake), client(s, webSocketFrame(pingFrame, ""))),
			"an event with an ID":              append(slices.Clone(webSocketHandshake), client(s, webSocketFrame(textFrame, `421["say"]`))),
			"a heartbeat":                      append(slices.Clone(beating), client(s, heartbeat)),
			"heartbeats by the client's clock": append(slices.Clone(beating), client(s, heartbeat), client(s, heartbeat)),
			"a heartbeat between other events": slices.Concat(webSocketHandshake, slices.Repeat(append(steps{client(s, typing)}, beat...), 4), steps{client(s, heartbeat)}),
			"MQTT's ping":                      append(slices.Clone(mqtt), client(s, "\xc0\x00")),
			"a PUBLISH with QoS 1":             append(slices.Clone(mqtt), client(s, "\x32\x06\x00\x01t\x00\x01x")),
			"NATS's ping":                      append(slices.Clone(nats), client(s, "PING\r\n")),
		},
		false: {
			"a pong":                              append(slices.Clone(webSocketHandshake), client(s, webSocketFrame(pongFrame, ""))),
			"an event without an ID":              append(slices.Clone(webSocketHandshake), client(s, typing)),
			"an event beside a heartbeat":         append(slices.Clone(beating), client(s, typing)),
			"a message among echoes of all sizes": slices.Concat(webSocketHandshake, slices.Repeat(append(steps{client(s, webSocketFrame(textFrame, "hi")), app(ms, reply)}, beat...), 4), steps{client(s, typing)}),
			"a reply to the application":          append(slices.Clone(beating), app(s, reply), client(5*ms, heartbeat)),
			"a message that was once ignored":     slices.Concat(webSocketHandshake, beat, steps{client(s, heartbeat)}, slices.Repeat(beat, 6), steps{client(s, heartbeat)}),
			"a PUBLISH with QoS 0":                append(slices.Clone(mqtt), client(s, "\x30\x04\x00\x01tx")),
			"a payload in its own packet":         append(slices.Clone(mqtt), client(s, "\x30\x07\x00\x01t"), client(ms, "23.5")),
			"NATS's CONNECT and PUB":              append(slices.Clone(nats), client(s, "PUB news 1\r\nx\r\n")),
		},
	} {
		for name, script := range cases {
			t.Run(name, func(t *testing.T) {
				p := newPod(t, load(t), outcomes.Target{})
				w := p.connect("10.0.1.1:40000").run(script...)
				want := map[bool]int{true: 1}[waits]
				if got := p.waits(); len(got.Open) != want || got.LateSessions != want {
					t.Errorf("got %+v, want %d open requests", got, want)
				}
				w.run(app(0, reply))
				if got := p.waits().SessionAnswers; int(got.Late) != want {
					t.Errorf("got %+v, want %d late answers", got, want)
				}
			})
		}
	}
}

func TestAMessageIsNoRequestIfThePodAnswersOthersMeanwhile(t *testing.T) {
	p := newPod(t, load(t), outcomes.Target{})
	message := webSocketFrame(textFrame, "move")
	player := p.connect("10.0.1.1:40000").run(slices.Concat(webSocketHandshake, slices.Repeat(steps{client(s, message), app(5*ms, "state")}, 4))...)
	other := p.connect("10.0.1.2:40000").run(webSocketHandshake...)
	player.run(client(s, message))
	other.run(client(s, webSocketFrame(pingFrame, "")), app(ms, "pong"))
	if got := p.waits(); len(got.Open) > 0 {
		t.Errorf("got %+v, want no open request", got)
	}
	player.run(app(s, "state"), client(s, message))
	if got := p.waits(); len(got.Open) > 0 || got.SessionAnswers != (policy.SessionAnswers{All: 1}) {
		t.Errorf("got %+v, want only the answer to the ping", got)
	}
}
