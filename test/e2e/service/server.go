// Package service has the Go programs of the end-to-end tests: a server that fails on command, and clients. None of
// them uses Rollcall. programs/README.md explains the answers, the faults and what the clients print.
package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// ServerConfig configures a server.
type ServerConfig struct {
	// Name is the name of the pod. The server sends it in every answer.
	Name string
	// Protocol is http, grpc, or engine for an imitation of an inference engine.
	Protocol string
	Listener net.Listener
	// WorkTime is how long each request, call or stream takes. Health checks take no time.
	WorkTime time.Duration
	// IsGraceful lets the running requests finish when the server ends.
	IsGraceful bool
	// FaultFile is a file that may name a fault.
	FaultFile string
	// DependencyAddress is the host:port of an HTTP server that must answer before this one does. It may be empty.
	DependencyAddress string
	// Callee does the work in place of this server, unless its Address is empty. Health checks don't need it.
	Callee CalleeConfig
}

// Serve runs the server until ctx ends.
func Serve(ctx context.Context, c ServerConfig) error {
	var background sync.WaitGroup
	defer background.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	w := newWorker()
	background.Go(func() { w.followFaultFile(ctx, c.FaultFile) })
	if c.DependencyAddress != "" {
		w.upstream = newUpstreamService(c.DependencyAddress)
		defer w.upstream.client.CloseIdleConnections()
	}
	answer := func(ctx context.Context) (string, error) {
		return c.Name, cmp.Or(w.work(ctx), timing.Sleep(ctx, c.WorkTime))
	}
	if c.Callee.Address != "" {
		next := &callee{CalleeConfig: c.Callee}
		defer next.close()
		answer = next.call
	}
	listener := stallingListener{c.Listener, w, ctx.Done()}
	switch c.Protocol {
	case "http":
		return serveHTTP(ctx, listener, newHandler(c, w, answer), c.IsGraceful)
	case "grpc":
		return serveGRPC(ctx, listener, c, w, answer)
	case "engine":
		e := &inferenceEngine{name: c.Name, worker: w}
		background.Go(func() { e.run(ctx) })
		return serveHTTP(ctx, listener, e.handler(), false)
	}
	return fmt.Errorf("the protocol %q is unknown: use http, grpc or engine", c.Protocol)
}

// method computes the answer to a request.
type method func(context.Context) (string, error)

func newHandler(c ServerConfig, w *worker, work method) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		answer := work
		switch r.URL.Path {
		case "/":
			answer = func(ctx context.Context) (string, error) { return c.Name, w.checkHealth(ctx) }
		case "/" + methodName:
			answer = c.tellName
		case downloadPath:
			sendDownload(rw, c.Name)
			return
		case "/events":
			sendEvents(r.Context(), rw, c.Name)
			return
		}
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			panic(http.ErrAbortHandler) // a plain return would answer 200
		}
		switch name, err := answer(r.Context()); {
		case err == nil:
			_, _ = io.WriteString(rw, name)
		case c.Callee.Address != "" && r.Context().Err() == nil:
			http.Error(rw, err.Error(), http.StatusInternalServerError)
		default:
			panic(http.ErrAbortHandler)
		}
	})
}

func (c ServerConfig) tellName(context.Context) (string, error) { return c.Name, nil }

// sendEvents sends a line each second, whatever the fault is.
func sendEvents(ctx context.Context, rw http.ResponseWriter, name string) {
	for err := error(nil); err == nil; err = timing.Sleep(ctx, time.Second) {
		_, _ = fmt.Fprintln(rw, name) // an error also ends ctx
		_ = http.NewResponseController(rw).Flush()
	}
}

// serveHTTP serves until ctx ends. Then it closes all connections, or waits for their requests.
func serveHTTP(ctx context.Context, l net.Listener, h http.Handler, isGraceful bool) error {
	s := &http.Server{Handler: h, ReadHeaderTimeout: time.Minute, BaseContext: func(net.Listener) context.Context { return ctx }}
	end := s.Close
	if isGraceful {
		s.BaseContext, end = nil, func() error { return s.Shutdown(context.WithoutCancel(ctx)) }
	}
	ended := make(chan struct{})
	defer context.AfterFunc(ctx, func() { _ = end(); close(ended) })()
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serving %s: %w", l.Addr(), err)
	}
	<-ended
	return nil
}
