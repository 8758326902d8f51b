package client

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/coder/websocket"
)

// A server can send pings of the WebSocket protocol (RFC 6455, section 5.5.2), so that a proxy
// keeps the connection. The dialer of the program answers them, not the client.
func TestWebSocketPingsAreAnswered(t *testing.T) {
	one := newFakeServer(addrA)
	pinged := make(chan error, 8)
	httpServer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{"mqtt"}})
		if err != nil {
			pinged <- err
			return
		}
		served := make(chan struct{})
		go func() { // the WebSocket library answers pings only while it reads
			defer close(served)
			one.serve(websocket.NetConn(context.Background(), ws, websocket.MessageBinary))
		}()
		for range 3 {
			ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
			pinged <- ws.Ping(ctx)
			cancel()
		}
		<-served
	}))
	defer httpServer.Close()

	connected := make(chan Event, 8)
	c, err := New(Config{
		Servers: []string{httpServer.Listener.Addr().String()}, Presence: "im/android", ClientID: "ann", Interval: time.Hour, AckTimeout: time.Minute,
		OnEvent: func(_ *Client, e Event) { connected <- e },
		Dialer: func(ctx context.Context, _, address string) (net.Conn, error) {
			ws, _, err := websocket.Dial(ctx, "ws://"+address, &websocket.DialOptions{Subprotocols: []string{"mqtt"}}) //nolint:bodyclose // there is none after an upgrade
			if err != nil {
				return nil, err
			}
			return websocket.NetConn(context.Background(), ws, websocket.MessageBinary), nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		select {
		case err := <-pinged:
			if err != nil {
				t.Errorf("the client didn't answer a ping: %v", err)
			}
		case <-time.After(2 * time.Minute):
			t.Fatal("the server got no ping for 2 minutes")
		}
	}
	select {
	case e := <-connected:
		if e.Kind != Connected {
			t.Errorf("%s: %v", e.Kind, e.Err)
		}
	case <-time.After(time.Minute):
		t.Error("the client does not connect over WebSocket")
	}
	if err := c.Close(); err != nil {
		t.Errorf("close: %v", err)
	}
}
