package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/spf13/pflag"

	"github.com/rollcall-dev/rollcall/controllers/webhook"
	"github.com/rollcall-dev/rollcall/internal/tls/certificate"
)

// webhookOptions are the settings of the controller's admission webhook.
type webhookOptions struct{ webhookAddress, certFile, keyFile string }

func (o *webhookOptions) addFlags(f *pflag.FlagSet) {
	f.StringVar(&o.webhookAddress, "webhook-listen", "", "`address` for the admission webhook that keeps pods out of service in EndpointSlices; empty: off")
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

// serveWebhook serves the webhook until ctx ends, if --webhook-listen is set.
func (o *webhookOptions) serveWebhook(ctx context.Context, installation string, log *slog.Logger) error {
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
		Handler: webhook.Handler(installation), ReadTimeout: 5 * time.Second, WriteTimeout: 10 * time.Second,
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
