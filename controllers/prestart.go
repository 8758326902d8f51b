package controllers

import (
	"context"
	"log/slog"
	"time"

	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/controllers/execute"
)

// StartPods sets the readiness gate of new pods, so that they become ready while etcd is down. The
// controllers normally do this, but New can't be called without etcd. StartPods begins after delay and runs
// until ctx ends.
func StartPods(ctx context.Context, delay time.Duration, config *rest.Config, log *slog.Logger) error {
	t := time.NewTimer(delay)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return nil
	case <-t.C:
	}
	m, err := newManager(config, log, "0", "0")
	if err != nil {
		return err
	}
	starter := &execute.GateStarter{Pods: execute.PodWriter{API: m.GetClient(), Live: m.GetAPIReader()}, Logger: log}
	if err := starter.Register(m); err != nil {
		return err
	}
	return m.Start(ctx)
}
