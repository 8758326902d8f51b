package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/errgroup"
)

// errStarting is the answer of /readyz until setReadyCheck is called.
var errStarting = errors.New("starting: waiting for etcd and the Kubernetes API. If this takes long, read the log, and check that NetworkPolicies allow the connections (etcd: port 2379; API server: 443 or 6443; DNS: 53)")

// statusServer serves /metrics, /healthz and /readyz. It starts before everything else, so that the kubelet
// doesn't restart a pod that is waiting for etcd.
type statusServer struct {
	*http.ServeMux // handlers can be added at any time
	readyCheck     atomic.Pointer[func() error]
}

// startStatusServer returns a statusServer, and runs it in the group if --http is set.
func (o *commonOptions) startStatusServer(ctx context.Context, group *errgroup.Group, gatherer prometheus.Gatherer) *statusServer {
	e := &statusServer{ServeMux: http.NewServeMux()}
	e.setReadyCheck(func() error { return errStarting })
	e.Handle("GET /metrics", promhttp.HandlerFor(gatherer, promhttp.HandlerOpts{}))
	e.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	e.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := (*e.readyCheck.Load())(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	if o.httpAddress != "" {
		group.Go(func() error { return e.serve(ctx, o.httpAddress) })
	}
	return e
}

// setReadyCheck makes /readyz return the result of check.
func (e *statusServer) setReadyCheck(check func() error) { e.readyCheck.Store(&check) }

func (e *statusServer) serve(ctx context.Context, address string) error {
	config := net.ListenConfig{KeepAlive: -1} // the server has timeouts
	config.SetMultipathTCP(false)             // disable Multipath TCP, like the heartbeat listeners do
	listener, err := config.Listen(ctx, "tcp", address)
	if err != nil {
		return wrapListenError("http", address, err)
	}
	server := &http.Server{Handler: e, ReadHeaderTimeout: 5 * time.Second, IdleTimeout: time.Minute}
	done := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer done()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serving --http: %w", err)
	}
	return nil
}
