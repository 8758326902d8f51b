package channel

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
)

// Tunnel is the far end of a connection that a severer has asked for with Connect.
type Tunnel interface {
	// Serve gets the connection, and closes it in the end.
	Serve(*net.TCPConn)
	// Close is called instead of Serve if the caller has left.
	Close()
}

// HandleCalls answers the calls of Channel.Call. from is the node of the severer that asks.
func HandleCalls[Question, Answer any](c *Channel, path string, answer func(ctx context.Context, from string, q Question) (Answer, error)) {
	handle(c, path, answer, func(w http.ResponseWriter, a Answer) {
		_ = json.NewEncoder(w).Encode(a) // this fails only if the caller has left
	})
}

// HandleTunnels answers the calls of Channel.Connect. from is the node of the severer that asks.
func HandleTunnels[Question any](c *Channel, path string, open func(ctx context.Context, from string, q Question) (Tunnel, error)) {
	handle(c, path, open, func(w http.ResponseWriter, t Tunnel) {
		conn, err := switchProtocols(w)
		if err != nil {
			t.Close()
			return
		}
		go t.Serve(conn) // the server's goroutine would keep its large stack and its buffers for the tunnel's life
	})
}

// switchProtocols takes the connection from net/http, and only then tells the caller to begin. Until Hijack returns,
// net/http reads from the connection, and would take the tunnel's first byte.
func switchProtocols(w http.ResponseWriter) (*net.TCPConn, error) {
	answer := http.Response{StatusCode: http.StatusSwitchingProtocols, ProtoMajor: 1, ProtoMinor: 1, Header: w.Header()}
	conn, buffer, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, err
	}
	if err := errors.Join(answer.Write(buffer), buffer.Flush()); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn.(*net.TCPConn), nil
}

// handle authenticates the caller before it reads the question.
func handle[Question, Answer any](c *Channel, path string, answer func(context.Context, string, Question) (Answer, error), send func(http.ResponseWriter, Answer)) {
	c.routes.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		from, err := c.severers.nodeOf(r.Context(), r.Header.Get(tokenHeader), r.RemoteAddr)
		if err != nil {
			http.Error(w, refusalFor(err).Error(), http.StatusUnauthorized)
			return
		}
		var q Question
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxMessageBytes))
		if err != nil || json.Unmarshal(body, &q) != nil {
			http.Error(w, "the question isn't valid", http.StatusBadRequest)
			return
		}
		token, err := c.cfg.Token(r.Context())
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set(tokenHeader, token)
		a, err := answer(r.Context(), from, q)
		if err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		send(w, a)
	})
}

// refusalFor hides the errors of the API server, because strangers can read a refusal.
func refusalFor(err error) error {
	if errors.Is(err, errNoSeverer) || errors.Is(err, errTooManyTokens) {
		return err
	}
	return errors.New("the API server hasn't reviewed the caller's token")
}

// Serve answers calls until ctx ends. It closes the listener, but no Tunnel.
func (c *Channel) Serve(ctx context.Context, listener net.Listener) error {
	server := &http.Server{Handler: c.routes, ReadTimeout: readTimeout, MaxHeaderBytes: 16 << 10}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() // Serve returns the error
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("answer other severers: %w", err)
	}
	return nil
}
