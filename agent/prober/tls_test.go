package prober

import (
	"crypto/tls"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/agent/agenttest"
	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// enableServerTLS makes a server use TLS, and returns the settings for its clients.
func enableServerTLS(t *testing.T, s *agenttest.Server) func() *tls.Config {
	t.Helper()
	dir := t.TempDir()
	cert, key, ca := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"), filepath.Join(dir, "ca.crt")
	a := certificatetest.New(t, "test")
	a.Issue("rollcall", cert, key)
	a.WriteCACert(ca)
	files, err := certificate.NewReloader(certificate.Config{CertFile: cert, KeyFile: key, CAFile: ca, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	s.EnableTLS(files.ServerConfig(false))
	return func() *tls.Config { return files.ClientConfig("rollcall") }
}

func TestProbeOverTLSOfAServerThatHangs(t *testing.T) {
	t.Parallel()
	for name, rotation := range map[string]time.Duration{
		"is hung": time.Hour,
		"is hung while sessions are re-made all the time": probe.RequestInterval,
	} {
		t.Run(name, func(t *testing.T) {
			s := agenttest.NewServer(t, "ns/server-0")
			clientTLS := enableServerTLS(t, s)
			w := startHeartbeatProber(t, s.Address, func(c *Config) { c.SessionLifetime, c.TLS = rotation, clientTLS })
			w.waitForResult(wire.ProbeOK)
			fault := time.Now()
			s.Hang()
			assertNotTooEarly(t, w.waitForResult(wire.ProbeHung), fault, wire.MinHangTimeout)
			s.Resume()
			w.waitForResult(wire.ProbeOK)
			w.assertResultSequence("ok hung ok")
		})
	}
}

func TestProbeOverTLSDetectsServerThatHangsFromStart(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	clientTLS := enableServerTLS(t, s)
	s.Hang()
	fault := time.Now()
	w := startHeartbeatProber(t, s.Address, func(c *Config) { c.TLS = clientTLS })
	assertNotTooEarly(t, w.waitForResult(wire.ProbeHung), fault, wire.MinHangTimeout)
	s.Resume()
	w.waitForResult(wire.ProbeOK)
}

func TestProbeOverTLSOfAServerThatDies(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	clientTLS := enableServerTLS(t, s)
	w := startHeartbeatProber(t, s.Address, func(c *Config) { c.TLS = clientTLS })
	w.waitForResult(wire.ProbeOK)
	s.Kill()
	w.waitForResult(wire.ProbeRefused)
	s.Restart()
	w.waitForResult(wire.ProbeOK)
}
