package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers"
	"github.com/rollcall-dev/rollcall/controllers/webhook"
	"github.com/rollcall-dev/rollcall/internal/certificate"
)

// webhookOptions are the settings of the controller's admission webhook.
type webhookOptions struct{ webhookAddress, certFile, keyFile string }

func (o *webhookOptions) addFlags(f *pflag.FlagSet) {
	f.StringVar(&o.webhookAddress, "webhook-listen", "", "`address` for the admission webhook that keeps pods out of service in EndpointSlices, and adds preStop hooks; empty: off")
	f.StringVar(&o.certFile, "webhook-cert", "", "PEM `file` with the webhook's certificate")
	f.StringVar(&o.keyFile, "webhook-key", "", "PEM `file` with the key of --webhook-cert")
}

func (o *webhookOptions) validate(c *flagValidator) {
	if o.webhookAddress == "" {
		if o.certFile != "" || o.keyFile != "" {
			c.addErrorf("webhook-listen", "is needed with --webhook-cert and --webhook-key")
		}
		return
	}
	c.validateAddress("webhook-listen", o.webhookAddress, true)
	c.require("webhook-cert", o.certFile)
	c.require("webhook-key", o.keyFile)
}

// webhookRoutes are the routes of the webhook.
type webhookRoutes struct {
	*http.ServeMux
	pods http.Handler
	// guardedPods is nil until the controller can check callers.
	guardedPods atomic.Pointer[http.Handler]
}

// newWebhookRoutes adds no route for pods without a preStopDelay.
func newWebhookRoutes(config *rest.Config, installation v1alpha1.Installation, preStopDelay time.Duration) (_ *webhookRoutes, err error) {
	routes := &webhookRoutes{ServeMux: http.NewServeMux()}
	routes.Handle(webhook.Path, webhook.Handler(installation.Namespace))
	if preStopDelay > 0 {
		if routes.pods, err = webhook.PodHandler(config, installation, preStopDelay); err != nil {
			return nil, fmt.Errorf("creating the webhook's client: %w", err)
		}
		routes.HandleFunc("POST /pods", routes.servePods)
	}
	return routes, nil
}

// openPods opens the route for pods to the callers that the controller admits. httpAddress is the value of --http.
func (routes *webhookRoutes) openPods(c *controllers.Controllers, httpAddress string) {
	_, text, _ := net.SplitHostPort(httpAddress)
	port, _ := strconv.Atoi(text) // without --http, the controller recognizes no Konnectivity agent
	routes.guardedPods.Store(new(c.RefusePods(routes.pods, port)))
}

func (routes *webhookRoutes) servePods(w http.ResponseWriter, r *http.Request) {
	if guarded := routes.guardedPods.Load(); guarded != nil {
		(*guarded).ServeHTTP(w, r)
		return
	}
	http.Error(w, errStarting.Error(), http.StatusServiceUnavailable)
}

// serveWebhook serves the webhook until ctx ends, if --webhook-listen is set.
func (o *webhookOptions) serveWebhook(ctx context.Context, handler http.Handler, log *slog.Logger) error {
	if o.webhookAddress == "" {
		return nil
	}
	files, err := certificate.NewReloader(certificate.Config{CertFile: o.certFile, KeyFile: o.keyFile, Logger: log})
	if err != nil {
		return fmt.Errorf("--webhook-cert, --webhook-key: %w", err)
	}
	var config net.ListenConfig
	config.SetMultipathTCP(false) // disable Multipath TCP, like the heartbeat listeners do
	listener, err := config.Listen(ctx, "tcp", o.webhookAddress)
	if err != nil {
		return wrapListenError("webhook-listen", o.webhookAddress, err)
	}
	server := &http.Server{
		Handler: handler, ReadTimeout: 5 * time.Second, WriteTimeout: 10 * time.Second,
		IdleTimeout: 2 * time.Minute, // outlasts the API server's 90 s idle timeout, so the client closes first
		ErrorLog:    slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}
	done := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer done()
	if err := server.Serve(tls.NewListener(listener, files.ServerConfig(false))); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serving --webhook-listen: %w", err)
	}
	return nil
}
