package session

import (
	"strings"
	"testing"
)

const (
	webSocketText = "\x81\x82maskhi"
	webSocketPong = "\x8a\x80mask"
	mqttPublish   = "\x30\x07\x00\x03a/bhi"
	mqttPing      = "\xc0\x00"
)

var messageExamples = []struct {
	name, data string
	want       bool
}{
	{"a WebSocket frame", webSocketText, true},
	{"several WebSocket frames", webSocketText + webSocketPong + webSocketText, true},
	{"a compressed WebSocket frame of 300 bytes", "\xc2\xfe\x01\x2cmask" + strings.Repeat("x", 300), true},
	{"a WebSocket frame of 64 KiB", "\x82\xff\x00\x00\x00\x00\x00\x01\x00\x00mask" + strings.Repeat("x", 1<<16), true},
	{"WebSocket frames of which the last is cut off", webSocketText + webSocketText[:5], true},
	{"MQTT packets", mqttPublish + mqttPing + "\x40\x02\x00\x01", true},
	{"a publication of NATS", "PUB orders 2\r\nhi\r\n", true},
	{"nothing", "", false},
	{"only the beginning of a frame", webSocketText[:5], false},
	{"a frame and other bytes", webSocketText + "hello", false},
	{"an HTTP request", "POST /doc HTTP/1.1\r\nHost: web\r\nUser-Agent: " + strings.Repeat("x", 100) + "\r\n\r\n", false},
	{"an HTTP request with the size of an MQTT packet", "PUT /" + strings.Repeat("x", 82), false},
	{"an HTTP/2 frame", "\x00\x00\x01\x01\x04\x00\x00\x00\x03\x83", false},
	{"a TLS record", "\x17\x03\x03\x00\x02hi", false},
	{"a command of Redis", "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n", false},
	{"a query of PostgreSQL", "Q\x00\x00\x00\x0bcommit\x00", false},
	{"a prepared statement of PostgreSQL", "P\x00\x00\x00\x0e\x00commit\x00\x00\x00", false},
	{"a query of MySQL", "\x30\x00\x00\x00\x03" + strings.Repeat("x", 47), false},
}

func TestMessagesDifferFromRequests(t *testing.T) {
	for _, c := range messageExamples {
		if got := LooksLikeMessages([]byte(c.data)); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
}

func FuzzRecognize(f *testing.F) {
	for _, c := range messageExamples {
		f.Add([]byte(c.data))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if isChain(data, webSocketFrameSize) && !LooksLikeMessages(append([]byte(webSocketText), data...)) {
			t.Errorf("%q isn't recognized after one more frame", data)
		}
		if isChain(data, mqttPacketSize) && !LooksLikeMessages(append([]byte(mqttPing), data...)) {
			t.Errorf("%q isn't recognized after one more packet", data)
		}
	})
}
