package httpflow

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/session"
)

const (
	upgrade  = ">GET / HTTP/1.1\r\nHost: web\r\nX-Forwarded-For: 10.9.0.1\r\nUpgrade: WebSocket\r\n\r\n"
	switched = "<HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\r\n"
	events   = "<HTTP/1.1 200 OK\r\nContent-Type: text/event-stream; charset=utf-8\r\n"
)

func TestWhichHTTPConnectionsAreSessions(t *testing.T) {
	for want, scripts := range map[session.Kind]map[string][]string{
		session.WebSocket: {
			"a handshake without an answer": {upgrade},
			"a WebSocket with messages":     {upgrade, switched, ">\x89\x80mask", "<\x8a\x00"},
		},
		session.EventStream: {
			"events in chunks":                 {">" + get, events + chunked + "1\r\nx\r\n"},
			"events until the connection ends": {">" + get, events + "\r\ndata: x\n\n"},
		},
		session.None: {
			"a request":                    {">" + get, "<" + ok},
			"a download":                   {">" + get, "<HTTP/1.1 200 OK\r\n" + chunked + "1\r\nx\r\n"},
			"the streamed answer to POST":  {">" + post + "\r\n", events + chunked + "1\r\nx\r\n"},
			"events that have ended":       {">" + get, events + chunked + "0\r\n\r\n"},
			"a POST after the last event":  {">" + get, events + chunked + "0\r\n\r\n", ">" + post + "\r\n"},
			"events whose end may be lost": {">" + get, events + chunked + "0;x\r\n\r\n"},
			"a refused WebSocket":          {upgrade, "<" + ok},
			"another upgrade":              {">" + get, "<HTTP/1.1 101 Switching Protocols\r\nUpgrade: SPDY/3.1\r\n\r\n"},
		},
	} {
		for name, script := range scripts {
			w := newWire(1 << 20)
			w.play(1500, script...)
			if got := w.Session(testKey); got != want {
				t.Errorf("%s has the kind %d, want %d", name, got, want)
			}
		}
	}
}

func TestAWebSocketIsRememberedUntilItEnds(t *testing.T) {
	const budget = 1 << 20
	for name, end := range map[string]func(*Table){
		"a FIN":              func(t *Table) { t.Add(Segment{Key: testKey, Flags: FlagFIN}, time.Time{}) },
		"a reset":            func(t *Table) { t.Add(Segment{Key: testKey, Flags: FlagRST}, time.Time{}) },
		"an end that's lost": func(t *Table) { t.Keep(func(Key, Boundary) bool { return false }) },
	} {
		w := newWire(budget)
		w.play(1500, upgrade, switched)
		if _, hasProof := w.Boundary(testKey); hasProof || !w.IsForwarded(testKey) || w.Len() != 1 {
			t.Errorf("the WebSocket has a proof: %t, and is forwarded: %t. The table has %d", hasProof, w.IsForwarded(testKey), w.Len())
		}
		if end(w.Table); w.Session(testKey) != session.None || *w.budget != budget {
			t.Errorf("after %s, the kind is %d, and %d bytes are in use", name, w.Session(testKey), budget-*w.budget)
		}
	}
}
