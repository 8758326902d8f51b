package server_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/transport"
)

func TestWebSocketWithoutPongIsDisconnected(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withWebSocketListener, func(c *server.Config) { c.WebSocketPing = time.Second })
	pinged := func(answers bool) (*websocket.Conn, *atomic.Int64) {
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		pings := new(atomic.Int64)
		c, _, err := websocket.Dial(ctx, "ws://"+a.AddrOf(transport.WebSocket).String(), //nolint:bodyclose // there is none after an upgrade
			&websocket.DialOptions{Subprotocols: []string{"mqtt"}, OnPingReceived: func(context.Context, []byte) bool {
				pings.Add(1)
				return answers
			}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.CloseNow() })
		return c, pings
	}
	answering, pings := pinged(true)
	alive := connectOverWebSocket(t, answering, "alive")
	silent, ignored := pinged(false)
	deaf := connectOverWebSocket(t, silent, "deaf")
	awaitOnline(t, a, "phone", "deaf")
	deaf.awaitDisconnect(t)
	if got := a.refusalCount("pong"); got != 1 {
		t.Errorf("%v clients without a pong were counted, want 1", got)
	}
	if ignored.Load() == 0 {
		t.Error("the client that doesn't answer was never pinged")
	}
	eventually(t, "the client that answers is pinged again", func() bool { return pings.Load() >= 3 })
	sendPing(t, alive.conn)
	if s, _ := readSession(t, a.store, "phone", "deaf"); s.Offline {
		t.Error("the session ended with its connection")
	}
}

// A browser answers pings even if the program on its page hangs.
func TestWebSocketPongDoesntRenewLease(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withWebSocketListener, func(c *server.Config) { c.WebSocketPing = time.Second })
	conn := dialWebSocket(t, "ws://"+a.AddrOf(transport.WebSocket).String(), nil, "mqtt")
	over := websocket.NetConn(t.Context(), conn, websocket.MessageBinary)
	if _, err := over.Write(connect5Packet("hung", "im/quick", "alice", 5)); err != nil {
		t.Fatal(err)
	}
	go func() { // reading also answers pings
		for b := make([]byte, 64); ; {
			if _, err := over.Read(b); err != nil {
				return
			}
		}
	}()
	pingUntilOnline(t, a, "quick", "hung", over)
	eventually(t, "the client is offline", func() bool { s, _ := readSession(t, a.store, "quick", "hung"); return s.Offline })
}
