package execute

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/retry"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

func TestOldCRDsCauseOneLogLineWithTheFix(t *testing.T) {
	var log bytes.Buffer
	x, err := New(Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), Registerer: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}
	refusal := errors.New("failed to create typed patch object: .status.node.sweep.batched: field not declared in schema")
	if !retry.Final(refusal) {
		t.Error("The write is repeated at once, with a warning each time")
	}
	for range 100 {
		x.logFailure(effect.WriteFailoverStatus{Failover: &v1alpha1.Failover{}}, refusal)
	}
	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "Upgrade the CRDs") || !strings.Contains(got, "sweep.batched") {
		t.Errorf("got %d lines that begin with %.200q, want one with the field and the fix", strings.Count(got, "\n"), got)
	}
}
