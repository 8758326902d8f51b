package prober

import (
	"crypto/tls"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/agent/agenttest"
	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/tls/certificate"
	"github.com/rollcall-dev/rollcall/internal/tls/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// secured makes a server use TLS, and returns the settings for its clients.
func secured(t *testing.T, s *agenttest.Server) func() *tls.Config {
	t.Helper()
	dir := t.TempDir()
	cert, key, ca := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"), filepath.Join(dir, "ca.crt")
	a := certificatetest.New(t, "test")
	a.Issue("rollcall", cert, key)
	a.Write(ca)
	files, err := certificate.New(certificate.Config{Cert: cert, Key: key, CA: ca, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	s.EnableTLS(files.Server(false))
	return func() *tls.Config { return files.Client("rollcall") }
}

func TestProbeOverTLSOfAServerThatHangs(t *testing.T) {
	t.Parallel()
	for name, rotation := range map[string]time.Duration{
		"is hung": time.Hour,
		"is hung while sessions are re-made all the time": probe.Interval,
	} {
		t.Run(name, func(t *testing.T) {
			s := agenttest.NewServer(t, "ns/server-0")
			speak := secured(t, s)
			w := start(t, s.Address, func(c *Config) { c.Rotation, c.TLS = rotation, speak })
			w.band(wire.ProbeOK)
			fault := time.Now()
			s.Hang()
			notBefore(t, w.band(wire.ProbeHung), fault, probe.HungAfter)
			s.Resume()
			w.band(wire.ProbeOK)
			w.went("ok hung ok")
		})
	}
}

func TestProbeOverTLSDetectsServerThatHangsFromStart(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	speak := secured(t, s)
	s.Hang()
	fault := time.Now()
	w := start(t, s.Address, func(c *Config) { c.TLS = speak })
	notBefore(t, w.band(wire.ProbeHung), fault, probe.HungAfter)
	s.Resume()
	w.band(wire.ProbeOK)
}

func TestProbeOverTLSOfAServerThatDies(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	speak := secured(t, s)
	w := start(t, s.Address, func(c *Config) { c.TLS = speak })
	w.band(wire.ProbeOK)
	s.Kill()
	w.band(wire.ProbeRefused)
	s.Restart()
	w.band(wire.ProbeOK)
}
