package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/agent/agenttest"
	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
)

// issueCertificate returns a certificate, and the authority that has signed it.
func issueCertificate(t *testing.T) *certificate.Reloader {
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
	return files
}

func TestTLSSessionResumesOnAnotherServer(t *testing.T) {
	files := issueCertificate(t)
	servers := []*agenttest.Server{agenttest.NewServer(t, "ns/server-0"), agenttest.NewServer(t, "ns/server-1")}
	for _, s := range servers {
		s.EnableTLS(files.ServerConfig(false))
	}
	resumed := make(chan bool, 10)
	settings := files.ClientConfig("")
	settings.Certificates = nil
	settings.VerifyConnection = func(s tls.ConnectionState) error {
		resumed <- s.DidResume
		return nil
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := client.Dial(ctx, client.Config{
		Servers: []string{servers[0].Address, servers[1].Address}, Presence: "im/android", ClientID: "c", TLS: settings,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if <-resumed {
		t.Error("the first connection can't resume anything")
	}
	if err := c.Beat(ctx, nil); err != nil { // the session ticket arrives before the answer to this heartbeat
		t.Fatal(err)
	}
	if c.Move(); !<-resumed {
		t.Error("the other server didn't resume the session")
	}
}

func TestClientConnectsOverTLS(t *testing.T) {
	s := agenttest.NewServer(t, "ns/server-0")
	files := issueCertificate(t)
	s.EnableTLS(files.ServerConfig(false))
	config := client.Config{
		Servers: []string{s.Address}, Presence: "im/android", ClientID: "c", Interval: time.Second, AckTimeout: faultAckTimeout,
		TLS: files.ClientConfig(""),
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := client.Dial(ctx, config)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Beat(t.Context(), nil); err != nil {
		t.Error(err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}

	offline := make(chan client.Event, 100)
	config.TLS, config.OnEvent = &tls.Config{MinVersion: tls.VersionTLS12}, func(_ *client.Client, e client.Event) { offline <- e }
	c, err = client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	if e := <-offline; e.Kind != client.Offline {
		t.Errorf("a server with an unverified certificate: got %+v, want offline", e)
	} else if _, ok := errors.AsType[*tls.CertificateVerificationError](e.Err); !ok {
		t.Errorf("a server with an unverified certificate: got error %v, want a CertificateVerificationError", e.Err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}
