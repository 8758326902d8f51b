package controllers

import (
	"context"
	"log/slog"
	"time"

	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/controllers/readiness"
)

// StartPods makes new pods with the readiness gate ready while etcd is down. Without etcd, New can't be
// called, so no other code does this. StartPods begins after delay and ends with the context.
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
	starter := &readiness.Starter{Pods: readiness.Pods{API: m.GetClient(), Live: m.GetAPIReader()}, Logger: log}
	if err := starter.Register(m); err != nil {
		return err
	}
	return m.Start(ctx)
}
