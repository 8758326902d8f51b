package controllers

import (
	"flag"
	"log/slog"
	"os"
	"testing"

	"github.com/go-logr/logr"
	ctrllog "sigs.k8s.io/controller-runtime/pkg/log"
)

func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "3") // the tests mostly wait, and controlplane.Borrow lends three control planes
	ctrllog.SetLogger(logr.FromSlogHandler(slog.DiscardHandler))
	os.Exit(m.Run())
}
