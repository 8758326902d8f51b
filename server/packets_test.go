package server_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestInvalidPacketsInSessionAreRefused(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	publish := func(flags byte, topic, rest string) []byte {
		body := append([]byte{0, byte(len(topic))}, topic+rest...)
		return append([]byte{0x30 | flags, byte(len(body))}, body...)
	}
	for _, c := range []struct {
		name               string
		send               []byte
		reason             string
		wantAckCode        byte // in PUBACK or SUBACK; 0: the server disconnects
		wantDisconnectCode byte
	}{
		{name: "an unknown topic", send: publish(2, "elsewhere", "\x00\x01\x00x"), reason: "topic", wantAckCode: 0x90},
		{name: "a report without the right", send: publish(2, wire.TopicReport, "\x00\x01\x00{}"), reason: "unauthorized", wantAckCode: 0x87},
		{name: "a heartbeat that isn't JSON", send: publish(2, wire.TopicHeartbeat, "\x00\x01\x00{"), reason: "payload", wantAckCode: 0x99},
		{name: "a keep-alive that isn't a number", send: publish(2, "$SETOPTS/mqtt/keepalive", "\x00\x01\x00soon"), reason: "payload", wantAckCode: 0x99},
		{name: "a keep-alive that is too long", send: publish(2, "$SETOPTS/mqtt/keepalive", "\x00\x01\x00600"), reason: "payload", wantAckCode: 0x99},
		{name: "a subscription", send: []byte("\x82\x07\x00\x01\x00\x00\x01t\x01"), reason: "filter", wantAckCode: 0x8f},
		{name: "a shared subscription", send: []byte("\x82\x10\x00\x01\x00\x00\x0a$share/g/t\x01"), reason: "filter", wantAckCode: 0x9e},
		{name: "a second CONNECT", send: connect5Packet("c", "im/phone", "alice", 20), reason: "protocol", wantDisconnectCode: 0x82},
		{name: "an unexpected PUBACK", send: []byte{0x40, 2, 0, 1}, reason: "protocol", wantDisconnectCode: 0x82},
		{name: "a malformed packet", send: []byte{0x36, 0}, reason: "malformed", wantDisconnectCode: 0x81},
		{name: "a packet that is too large", send: []byte{0xe0, 0xff, 0x7f}, reason: "too-large", wantDisconnectCode: 0x95},
		{name: "a publication of 2 MiB", send: []byte{0x30, 0x80, 0x80, 0x80, 0x01, 0, 1, 't'}, reason: "too-large", wantDisconnectCode: 0x95},
		{name: "an unknown topic alias", send: publish(0, "", "\x03\x23\x00\x01"), reason: "alias", wantDisconnectCode: 0x94},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := a.refusalCount(c.reason)
			r := dialRaw(t, a.addr())
			r.send(connect5Packet("c", "im/phone", "alice", 20))
			r.expectConnack(0)
			r.send(append([]byte{0xc0, 0}, c.send...))
			if p := r.readPacket(); p.Type != packets.PINGRESP {
				t.Fatalf("the answer to the PINGREQ before is %v, want PINGRESP", p.PacketType())
			}
			switch p := r.readPacket().Content.(type) {
			case *packets.Puback:
				if p.ReasonCode != c.wantAckCode || p.PacketID != 1 {
					t.Errorf("%v, want %#x", p, c.wantAckCode)
				}
			case *packets.Suback:
				if !bytes.Equal(p.Reasons, []byte{c.wantAckCode}) || p.PacketID != 1 {
					t.Errorf("%v, want %#x", p, c.wantAckCode)
				}
			case *packets.Disconnect:
				if p.ReasonCode != c.wantDisconnectCode {
					t.Errorf("%#x, want %#x", p.ReasonCode, c.wantDisconnectCode)
				}
				r.readUntilClosed()
			}
			if got := a.refusalCount(c.reason); got != before+1 {
				t.Errorf("%v counted as %s, want 1", got-before, c.reason)
			}
			if c.wantAckCode != 0 { // the client is still connected
				r.send([]byte{0xc0, 0})
				if p := r.readPacket(); p.Type != packets.PINGRESP {
					t.Errorf("%v, want PINGRESP", p.PacketType())
				}
			}
		})
	}
}

// publishPacket returns a PUBLISH with a payload of the given size. The properties are for version 5.
func publishPacket(version byte, flags byte, topic, properties string, payload int) []byte {
	body := append([]byte{0, byte(len(topic))}, topic...)
	if flags&6 != 0 {
		body = append(body, 0, 1)
	}
	if version == 5 {
		body = append(append(body, byte(len(properties))), properties...)
	}
	body = append(body, strings.Repeat("x", payload)...)
	b := []byte{0x30 | flags}
	for n := len(body); ; n >>= 7 {
		if n < 0x80 {
			b = append(b, byte(n))
			break
		}
		b = append(b, byte(n)|0x80)
	}
	return append(b, body...)
}

// Ordinary MQTT brokers accept these messages. Rollcall acknowledges and drops them, and the
// client stays connected.
func TestUnsupportedMessagesKeepConnection(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withWatchAuthenticator)
	const plug, beat = "home/plug-1/status", wire.TopicHeartbeat
	mine := wire.PresenceTopic("im", "phone", "c")
	subscribe := func(version byte, filter, properties string, options byte) []byte {
		body := []byte{0, 1}
		if version == 5 {
			body = append(append(body, byte(len(properties))), properties...)
		}
		body = append(append(body, 0, byte(len(filter))), filter...)
		return append([]byte{0x82, byte(len(body) + 1)}, append(body, options)...)
	}
	for _, c := range []struct {
		name        string
		send        func(version byte) []byte
		reason      string // for the metric; empty: nothing is dropped
		wantMQTT5   []byte // the beginning of the answer in version 5, without its length
		wantMQTT311 []byte // the answer in version 3.1.1
		onlyMQTT5   bool
	}{
		{name: "QoS 0", reason: "topic", send: func(v byte) []byte { return publishPacket(v, 0, plug, "", 2) }},
		{name: "QoS 1", reason: "topic", send: func(v byte) []byte { return publishPacket(v, 2, plug, "", 2) },
			wantMQTT5: []byte{0x40, 0, 1, 0x90}, wantMQTT311: []byte{0x40, 2, 0, 1}},
		{name: "QoS 2", reason: "topic", send: func(v byte) []byte { return publishPacket(v, 4, plug, "", 2) },
			wantMQTT5: []byte{0x50, 0, 1, 0x90}, wantMQTT311: []byte{0x50, 2, 0, 1}},
		{name: "a PUBREL", send: func(byte) []byte { return []byte{0x62, 2, 0, 1} },
			wantMQTT5: []byte{0x70, 0, 1}, wantMQTT311: []byte{0x70, 2, 0, 1}},
		{name: "a retained message", reason: "topic", send: func(v byte) []byte { return publishPacket(v, 3, plug, "", 2) },
			wantMQTT5: []byte{0x40, 0, 1, 0x90}, wantMQTT311: []byte{0x40, 2, 0, 1}},
		{name: "a long message", reason: "topic", send: func(v byte) []byte { return publishPacket(v, 2, plug, "", 200_000) },
			wantMQTT5: []byte{0x40, 0, 1, 0x90}, wantMQTT311: []byte{0x40, 2, 0, 1}},
		{name: "a long heartbeat", reason: "too-large", send: func(v byte) []byte { return publishPacket(v, 2, beat, "", 5000) },
			wantMQTT5: []byte{0x40, 0, 1, 0x97}, wantMQTT311: []byte{0x40, 2, 0, 1}},
		{name: "a heartbeat that isn't JSON", reason: "payload", send: func(v byte) []byte { return publishPacket(v, 2, beat, "", 5) },
			wantMQTT5: []byte{0x40, 0, 1, 0x99}, wantMQTT311: []byte{0x40, 2, 0, 1}},
		{name: "a heartbeat with QoS 0 that isn't JSON", reason: "payload", send: func(v byte) []byte { return publishPacket(v, 0, beat, "", 5) }},
		{name: "a retained heartbeat of QoS 2", send: func(v byte) []byte { return publishPacket(v, 5, beat, "", 0) },
			wantMQTT5: []byte{0x50, 0, 1, 0}, wantMQTT311: []byte{0x50, 2, 0, 1}},
		{name: "a topic alias", onlyMQTT5: true, send: func(byte) []byte { return publishPacket(5, 2, beat, "\x23\x00\x07", 0) }, wantMQTT5: []byte{0x40, 0, 1, 0}},
		{name: "a subscription", reason: "filter", send: func(v byte) []byte { return subscribe(v, "home/#", "", 1) },
			wantMQTT5: []byte{0x90, 0, 1}, wantMQTT311: []byte{0x90, 3, 0, 1, 0x80}},
		{name: "a shared subscription", reason: "filter", send: func(v byte) []byte { return subscribe(v, "$share/g/home", "", 1) },
			wantMQTT5: []byte{0x90, 0, 1}, wantMQTT311: []byte{0x90, 3, 0, 1, 0x80}},
		{name: "a subscription with an identifier and options", onlyMQTT5: true, reason: "filter",
			send: func(byte) []byte { return subscribe(5, "home/+", "\x0b\x07", 0x1d) }, wantMQTT5: []byte{0x90, 0, 1}},
		{name: "a subscription without the right", reason: "unauthorized", send: func(v byte) []byte { return subscribe(v, mine, "", 1) },
			wantMQTT5: []byte{0x90, 0, 1}, wantMQTT311: []byte{0x90, 3, 0, 1, 0x80}},
	} {
		for _, version := range []byte{5, 4} {
			if c.onlyMQTT5 && version != 5 {
				continue
			}
			t.Run(c.name+map[byte]string{4: ", 3.1.1", 5: ", 5"}[version], func(t *testing.T) {
				before := 0.0
				if c.reason != "" {
					before = a.refusalCount(c.reason)
				}
				r := dialRaw(t, a.addr())
				if version == 5 {
					r.send(connect5Packet("c", "im/phone", "alice", 20))
					r.expectConnack(0)
				} else {
					r.send(connect311Packet(4, "c", "im/phone", "alice"))
					expectBytes(t, r.conn, connack311Packet, "CONNACK")
				}
				r.send(append(c.send(version), 0xc0, 0))
				if version == 4 {
					expectBytes(t, r.conn, append(slices.Clone(c.wantMQTT311), 0xd0, 0), "the answer, and a PINGRESP")
				} else {
					if c.wantMQTT5 != nil {
						var got bytes.Buffer
						if _, err := r.readPacket().WriteTo(&got); err != nil {
							t.Fatal(err)
						}
						b := got.Bytes()
						n := 2 + slices.IndexFunc(b[1:], func(b byte) bool { return b < 0x80 }) // skip the bytes of the remaining length
						if !bytes.HasPrefix(append(b[:1:1], b[n:]...), c.wantMQTT5) {
							t.Errorf("answer % x, want % x", b, c.wantMQTT5)
						}
					}
					if p := r.readPacket(); p.Type != packets.PINGRESP {
						t.Errorf("%v, want PINGRESP", p.PacketType())
					}
				}
				if c.reason != "" && a.refusalCount(c.reason) != before+1 {
					t.Errorf("%v counted as %s, want 1", a.refusalCount(c.reason)-before, c.reason)
				}
			})
		}
	}
}

func TestLongMessageMayArriveInPieces(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	r := dialRaw(t, a.addr())
	r.send(connect311Packet(4, "c", "im/phone", "alice"))
	expectBytes(t, r.conn, connack311Packet, "CONNACK")
	b := publishPacket(4, 2, "home/camera", "", 9000)
	copy(b[5000:], "\xc0\x00") // these bytes alone would be a PINGREQ
	r.send(b[:5])
	for _, piece := range [][]byte{b[5:5000], b[5000:5002], b[5002:8999], b[8999:]} {
		before := a.metricValue("rollcall_server_beats_total", "", "")
		r.send(piece)
		eventually(t, "the server has read the piece", func() bool { return a.metricValue("rollcall_server_beats_total", "", "") > before })
	}
	r.send([]byte{0xc0, 0})
	expectBytes(t, r.conn, []byte{0x40, 2, 0, 1, 0xd0, 0}, "a PUBACK, then a PINGRESP")
}

func TestMessagesContainSubscriptionIdentifier(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withWatchAuthenticator)
	got := make(chan int, 16)
	r := dialRaw(t, a.addr())
	r.send(connect5Packet("c", "im/phone", "eve", 20))
	r.expectConnack(0)
	filter := "$rollcall/presence/im/phone/#" // # matches the same topics as + here
	r.send(append([]byte{0x82, byte(len(filter) + 9), 0, 1, 3, 0x0b, 0xc8, 0x01, 0, byte(len(filter))}, append([]byte(filter), 0)...))
	if s, ok := r.readPacket().Content.(*packets.Suback); !ok || !bytes.Equal(s.Reasons, []byte{0}) {
		t.Fatalf("got SUBACK %+v, want QoS 0", s)
	}
	p, ok := r.readPacket().Content.(*packets.Publish)
	if !ok || p.Properties.SubscriptionIdentifier == nil {
		t.Fatalf("got %+v, want a PUBLISH with a subscription identifier", p)
	}
	got <- *p.Properties.SubscriptionIdentifier
	if id := <-got; id != 200 {
		t.Errorf("got subscription identifier %d, want 200", id)
	}
}

func TestNumericAndBooleanAttributesBecomeText(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	c := mustConnect(t, a.addr(), withClientID("c"))
	if _, err := c.Publish(t.Context(), &paho.Publish{Topic: wire.TopicHeartbeat, QoS: 1, Payload: []byte("\ufeff" + `{"attributes":{"battery":80,"mains":true,"room":null}}`)}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the attributes are recorded as text", func() bool {
		s, _ := readSession(t, a.store, "phone", "c")
		return len(s.Attributes) == 2 && s.Attributes["battery"] == "80" && s.Attributes["mains"] == "true"
	})
	answer, err := c.Publish(t.Context(), &paho.Publish{Topic: wire.TopicHeartbeat, QoS: 1, Payload: []byte(`{"attributes":{"at":{"lat":1}}}`)})
	if err == nil || !strings.Contains(answer.Properties.ReasonString, `attribute "at"`) {
		t.Errorf("answer %+v, %v", answer, err)
	}
}
