package testapp

import (
	"context"
	"io"
	"net"
	"net/http"
)

// Channel is a client with one connection at a time. It connects again when that has ended.
type Channel interface {
	// Call sends a request, and returns the name of the pod that has answered it.
	Call(context.Context) (string, error)
	Close() error
}

// DialFunc opens a connection to the Service.
type DialFunc func(context.Context) (net.Conn, error)

// httpChannel sends POSTs, which net/http doesn't repeat.
type httpChannel struct {
	*http.Transport
	// asksForUpgrade makes its requests look like the handshake of a WebSocket, which is never handed over.
	asksForUpgrade bool
	// wasHandedOver is true if the last answer has ended its connection, which the application never does.
	wasHandedOver bool
	// seenAs is the client's address according to the last answer.
	seenAs string
}

func newHTTPChannel(dial DialFunc) *httpChannel {
	return &httpChannel{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }}}
}

func (c *httpChannel) Call(ctx context.Context) (string, error) { return c.post(ctx, "/") }

func (c *httpChannel) Close() error {
	c.CloseIdleConnections()
	return nil
}

func (c *httpChannel) post(ctx context.Context, path string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://web"+path, nil)
	if err != nil {
		return "", err
	}
	if c.asksForUpgrade {
		request.Header.Set("Upgrade", "websocket")
	}
	response, err := c.RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	c.wasHandedOver, c.seenAs = response.Close, response.Header.Get(clientAddressHeader)
	name, err := io.ReadAll(response.Body)
	return string(name), err
}
