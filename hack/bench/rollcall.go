//go:build linux

package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/load"
	"github.com/rollcall-dev/rollcall/server/presences"
)

// singlePresenceLookup is a stub that contains only one Presence, named "bench/clients".
type singlePresenceLookup struct{}

func (singlePresenceLookup) Lookup(namespace, name string) (presences.Presence, bool) {
	return presences.Presence{Kind: presences.Clients, MinInterval: time.Second, MaxInterval: time.Hour, Grace: 5 * time.Second},
		namespace == "bench" && name == "clients"
}

// serveRollcall runs a heartbeat server. transport selects plain TCP, TLS ("-tls"),
// TLS with datagrams ("-udp"), HTTP ("-http"), or plain TCP with tokens ("-jwt"), which alone uses a Kubernetes API.
func serveRollcall(ctx context.Context, p benchConfig, transport, listen, etcd string) error {
	runtime.MemProfileRate = 0 // switch off memory profiling, as `rollcall` does
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	registry := prometheus.NewRegistry()
	s, err := store.Open(ctx, store.Config{Endpoints: []string{etcd}, Logger: log, Registerer: registry})
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }() // the error doesn't matter when the benchmark ends
	authenticator, err := auth.ReadTokens("", true)
	if err != nil {
		return err
	}
	config := server.Config{
		Name: p.serverName, Namespace: "bench", Incarnation: fmt.Sprintf("pid-%d.%d", os.Getpid(), time.Now().UnixNano()),
		Listen: listen, Loops: p.eventLoops, Capacity: 100_000, ConnectRate: 1e6, // set the limits so high that they don't affect the measurement
		Store: s, Presences: singlePresenceLookup{}, Authenticator: authenticator, Logger: log, Registerer: registry,
	}
	switch transport {
	case "-jwt":
		if err := requireUserTokens(ctx, &config, p.certDir, p.groupsClaim); err != nil {
			return err
		}
	case "-http":
		config.Listen, config.ListenBeats = "127.0.0.1:0", listen
		config.Capacity = max(config.Capacity, p.httpSessionCount)
	case "-tls", "-udp":
		config.Listen, config.ListenTLS = "", listen
		if transport == "-udp" {
			config.ListenUDP = listen
		}
		files, err := certificate.NewReloader(certificate.Config{CertFile: p.certDir + "/tls.crt", KeyFile: p.certDir + "/tls.key", Logger: log})
		if err != nil {
			return err
		}
		config.TLS = files.ServerConfig(false)
	}
	srv, err := server.New(config)
	if err != nil {
		return err
	}
	go func() { _ = load.TrimMemory(ctx, load.TrimConfig{GCPercent: p.gcPercent}) }() // return unused memory, as `rollcall server` does
	return srv.Run(ctx)
}
