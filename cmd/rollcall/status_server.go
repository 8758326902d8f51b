package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"
)

// errStarting is the answer of /readyz until setReadyCheck is called.
var errStarting = errors.New("starting: waiting for etcd and the Kubernetes API. If this takes long, read the log, and check that NetworkPolicies allow the connections (etcd: port 2379; API server: 443 or 6443; DNS: 53)")

// statusServer serves /metrics, /healthz and /readyz. It starts before everything else, so that the kubelet
// doesn't restart a pod that is waiting for etcd. Only the last two routes are open to everybody.
type statusServer struct {
	*http.ServeMux // handlers can be added at any time
	readyCheck     atomic.Pointer[func() error]
	gate           atomic.Pointer[tokenGate]
	// addressGuard is nil, except in a controller that has started.
	addressGuard atomic.Pointer[addressGuard]
}

// addressGuard passes a request on to admitted if it trusts the caller's address, and otherwise to others.
type addressGuard func(admitted, others http.Handler) http.Handler

// startStatusServer returns a statusServer, and runs it in the group if --http is set. Until reviewTokens is called,
// its protected routes answer only localhost.
func (o *commonOptions) startStatusServer(ctx context.Context, group *errgroup.Group, gatherer prometheus.Gatherer) *statusServer {
	e := newStatusServer(gatherer)
	if o.httpAddress != "" {
		group.Go(func() error { return serveHTTP(ctx, "http", o.httpAddress, e) })
	}
	return e
}

func newStatusServer(gatherer prometheus.Gatherer) *statusServer {
	e := &statusServer{ServeMux: http.NewServeMux()}
	e.setReadyCheck(func() error { return errStarting })
	e.gate.Store(newTokenGate(func(context.Context, string, string, string) error { return errInvalidToken }, slog.New(slog.DiscardHandler)))
	e.handleProtected("GET /metrics", promhttp.HandlerFor(gatherer, promhttp.HandlerOpts{}))
	e.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	e.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := (*e.readyCheck.Load())(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	return e
}

// reviewTokens makes the protected routes answer the tokens that RBAC allows.
func (e *statusServer) reviewTokens(config *rest.Config, log *slog.Logger) error {
	reviewer, err := newTokenReviewer(config)
	if err != nil {
		return err
	}
	e.gate.Store(newTokenGate(reviewer.review, log))
	return nil
}

// trustAddresses makes the protected routes answer some callers without a token. The API server's proxy forwards none.
func (e *statusServer) trustAddresses(guard addressGuard) { e.addressGuard.Store(&guard) }

// handleProtected adds a route that strangers can't use.
func (e *statusServer) handleProtected(pattern string, route http.Handler) {
	e.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		handler := e.gate.Load().Protect(route)
		if guard := e.addressGuard.Load(); guard != nil && routeToken(r) == "" {
			handler = (*guard)(route, handler)
		}
		handler.ServeHTTP(w, r)
	})
}

// setReadyCheck makes /readyz return the result of check.
func (e *statusServer) setReadyCheck(check func() error) { e.readyCheck.Store(&check) }

// serveHTTP runs until ctx ends. flag is the one that has given the address.
func serveHTTP(ctx context.Context, flag, address string, routes http.Handler) error {
	config := net.ListenConfig{KeepAlive: -1} // the server has timeouts
	config.SetMultipathTCP(false)             // disable Multipath TCP, like the heartbeat listeners do
	listener, err := config.Listen(ctx, "tcp", address)
	if err != nil {
		return wrapListenError(flag, address, err)
	}
	server := &http.Server{Handler: routes, ReadHeaderTimeout: 5 * time.Second, IdleTimeout: time.Minute}
	done := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer done()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serving --%s: %w", flag, err)
	}
	return nil
}
