package controllers

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestTheControllerWaitsForTheAPIServer(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	s, err := store.Open(t.Context(), store.Config{
		Endpoints: storetest.StartEtcd(t), Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	c, err := New(Config{
		Store: s, RestConfig: &rest.Config{Host: "https://127.0.0.1:1"}, Namespace: "rollcall-system", ID: "one",
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := c.Run(ctx); err != nil {
		t.Errorf("Run returned before its context ended: %v", err)
	}
	if ctx.Err() == nil {
		t.Error("Run did not wait for the API server")
	}
	if c.Ready() == nil || c.Leading() {
		t.Error("the controller is ready or leads, although it never reached the API server")
	}
}

func TestConfigIsChecked(t *testing.T) {
	good := Config{
		Store: &store.Store{}, RestConfig: &rest.Config{}, Namespace: "rollcall-system", ID: "one",
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	}
	for name, corrupt := range map[string]func(*Config){
		"no store":                 func(c *Config) { c.Store = nil },
		"no API server":            func(c *Config) { c.RestConfig = nil },
		"no namespace":             func(c *Config) { c.Namespace = "" },
		"no name":                  func(c *Config) { c.ID = "" },
		"a reader with a wildcard": func(c *Config) { c.Readers = "team-*" },
		"no logger":                func(c *Config) { c.Logger = nil },
	} {
		t.Run(name+" is refused", func(t *testing.T) {
			bad := good
			corrupt(&bad)
			if _, err := New(bad); err == nil {
				t.Error("New accepted this Config")
			}
		})
	}
}
