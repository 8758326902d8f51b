// Package service contains an ordinary service and its clients, for the end-to-end tests. Neither uses
// Rollcall. The tests can make the server hang in several ways. The clients record which pod answers them,
// and when they get no answer.
package service

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"
)

// Protocol is the protocol that a service and its clients speak.
type Protocol string

// The protocols.
const (
	HTTP      Protocol = "http"
	GRPC      Protocol = "grpc"
	WebSocket Protocol = "websocket"
	// InferenceEngine is HTTP with an inference engine behind it.
	InferenceEngine Protocol = "engine"
)

// defaultWorkUnits is the default number of units of work for an answer.
const defaultWorkUnits = 4

// ServerConfig configures a server.
type ServerConfig struct {
	// Name is the name of the pod. The server sends it in every answer.
	Name string
	// Protocol is the protocol for clients. HTTP and WebSocket use the same server.
	Protocol Protocol
	// Listener accepts clients and probes. ControlListener accepts the commands with which tests make the
	// server hang.
	Listener, ControlListener net.Listener
	// SlowAnswerDelay is how long an answer takes in ModeSlow.
	SlowAnswerDelay time.Duration
	// DependencyAddress is the host:port of an optional upstream HTTP server. This server calls the upstream
	// for each request, and doesn't answer until the upstream has answered.
	DependencyAddress string
}

func (c *ServerConfig) validate() error {
	switch {
	case c.Name == "":
		return errors.New("name is required")
	case c.Listener == nil || c.ControlListener == nil:
		return errors.New("listener and control are required")
	case c.SlowAnswerDelay <= 0:
		return fmt.Errorf("slow is %s: it must be more than 0s", c.SlowAnswerDelay)
	}
	return c.Protocol.validate()
}

func (s Protocol) validate() error {
	switch s {
	case HTTP, GRPC, WebSocket, InferenceEngine:
		return nil
	}
	return fmt.Errorf("the protocol %q is unknown: use %s, %s, %s or %s", s, HTTP, GRPC, WebSocket, InferenceEngine)
}

// Serve runs the server until ctx ends. Then it closes both listeners.
func Serve(ctx context.Context, c ServerConfig) error {
	if err := c.validate(); err != nil {
		return err
	}
	w := newWorker(c.SlowAnswerDelay)
	if c.DependencyAddress != "" {
		w.upstream = newUpstreamService(c.DependencyAddress)
		defer w.upstream.client.CloseIdleConnections()
	}
	listener := &gatedListener{Listener: c.Listener, worker: w, closed: make(chan struct{})}
	serve := func(ctx context.Context) error { return serveHTTP(ctx, listener, serviceHandler(c.Name, w)) }
	switch c.Protocol {
	case GRPC:
		serve = func(ctx context.Context) error { return serveGRPC(ctx, listener, c.Name, w) }
	case InferenceEngine:
		e := &inferenceEngine{name: c.Name, worker: w}
		serve = func(ctx context.Context) error {
			return runUntilFirstExit(ctx, e.run, func(ctx context.Context) error { return serveHTTP(ctx, listener, e.handler()) })
		}
	}
	return runUntilFirstExit(ctx, serve, func(ctx context.Context) error { return serveHTTP(ctx, c.ControlListener, controlHandler(w)) })
}

// runUntilFirstExit runs all functions in parallel. When ctx ends or any function returns, it cancels the
// others.
func runUntilFirstExit(ctx context.Context, run ...func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error)
	for _, f := range run {
		go func() { ended <- f(ctx) }()
	}
	var errs []error
	for range run {
		errs = append(errs, <-ended)
		stop()
	}
	return errors.Join(errs...)
}

// serveHTTP serves until ctx ends. Then it closes all connections. Those of WebSockets are closed by their
// handlers, because their context ends.
func serveHTTP(ctx context.Context, l net.Listener, h http.Handler) error {
	s := &http.Server{Handler: h, ReadHeaderTimeout: time.Minute, BaseContext: func(net.Listener) context.Context { return ctx }}
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serving %s: %w", l.Addr(), err)
	}
	return nil
}

// controlHandler serves the commands with which tests control the server. A command that starts a burst of
// CPU load returns only after the burst.
func controlHandler(w *worker) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /mode", func(rw http.ResponseWriter, _ *http.Request) {
		mode, _ := w.currentMode()
		fmt.Fprintln(rw, mode)
	})
	mux.HandleFunc("PUT /mode/{mode}", func(rw http.ResponseWriter, r *http.Request) {
		if err := w.setMode(ServerMode(r.PathValue("mode"))); err != nil {
			http.Error(rw, err.Error(), http.StatusBadRequest)
			return
		}
		rw.WriteHeader(http.StatusNoContent)
	})
	mux.HandleFunc("PUT /work/{times}", func(rw http.ResponseWriter, r *http.Request) {
		times, err := strconv.Atoi(r.PathValue("times"))
		if err == nil {
			err = w.setWorkFactor(times)
		}
		if err != nil {
			http.Error(rw, err.Error(), http.StatusBadRequest)
			return
		}
		rw.WriteHeader(http.StatusNoContent)
	})
	mux.HandleFunc("PUT /burst/{length}", func(rw http.ResponseWriter, r *http.Request) {
		length, err := time.ParseDuration(r.PathValue("length"))
		if err != nil || length <= 0 || length > maxCPUBurstDuration {
			http.Error(rw, fmt.Sprintf("length is %q: it must be more than 0s, and at most %s", r.PathValue("length"), maxCPUBurstDuration), http.StatusBadRequest)
			return
		}
		w.burnCPU(r.Context(), length)
		rw.WriteHeader(http.StatusNoContent)
	})
	return mux
}
