package certificate

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// writeCertFiles creates an authority and a certificate, and returns the certificate's path. The authority's path ends in .ca
// and the key's in .key.
func writeCertFiles(t *testing.T, algorithm KeyAlgorithm, names ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "tls")
	authority, err := NewAuthority(fmt.Sprint("authority of ", names), algorithm, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	issueCertFiles(t, authority, path, names...)
	return path
}

func issueCertFiles(t *testing.T, a *Authority, path string, names ...string) {
	t.Helper()
	pair, err := a.EnsureLeaf(KeyPair{}, LeafSpec{CommonName: names[0], AltNames: names}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string][]byte{path: pair.Cert, path + ".key": pair.Key, path + ".ca": a.Cert} {
		if err := os.WriteFile(name, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func newTestReloader(t *testing.T, path, ca string, now func() time.Time) *Reloader {
	t.Helper()
	f, err := NewReloader(Config{CertFile: path, KeyFile: path + ".key", CAFile: ca, Logger: slog.New(slog.DiscardHandler), Now: now})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// startTLSServer accepts TLS connections, and returns the address.
func startTLSServer(t *testing.T, config *tls.Config) string {
	t.Helper()
	l, err := tls.Listen("tcp", "127.0.0.1:0", config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				_ = c.(*tls.Conn).Handshake()
				_, _ = c.Read(make([]byte, 1))
			}()
		}
	}()
	return l.Addr().String()
}

// servedCommonName returns the common name of the certificate that a client gets for a server name.
func servedCommonName(t *testing.T, address, name string) string {
	t.Helper()
	c, err := tls.Dial("tcp", address, &tls.Config{ServerName: name, InsecureSkipVerify: true}) //nolint:gosec // the test looks at it
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	return c.ConnectionState().PeerCertificates[0].Subject.CommonName
}

const internalServerName = "parts.rollcall-server.im.svc"

func TestServerNameSelectsOwnOrPublicCertificate(t *testing.T) {
	own := writeCertFiles(t, ECDSA, "own", "*.rollcall-server.im.svc", "rollcall.im.svc", "localhost")
	// The certificate may also have the names of Services, so that clients in the cluster can use it.
	public := writeCertFiles(t, RSA, "public", "mqtt.example.com", "rollcall.im.svc", "*.rollcall-server.im.svc")
	now := time.Now()
	clock := func() time.Time { return now }
	at := startTLSServer(t, ServerCerts{Primary: newTestReloader(t, own, own+".ca", clock), Public: newTestReloader(t, public, "", clock), InternalServerName: internalServerName}.TLSConfig(false))
	check := func(when string, want map[string]string) {
		t.Helper()
		for name, want := range want {
			if got := servedCommonName(t, at, name); got != want {
				t.Errorf("%s: a client that connects to %q gets certificate %s, want %s", when, name, got, want)
			}
		}
	}
	check("at first", map[string]string{
		internalServerName: "own", "localhost": "own", "mqtt.example.com": "public", "rollcall.im.svc": "public", "rollcall-server-0.rollcall-server.im.svc": "public",
		"": "public", "another.example.com": "public",
	})

	// A mistake in the user's certificate must not prevent the renewal of Rollcall's own.
	if err := os.WriteFile(public, []byte("half of a certi"), 0o600); err != nil {
		t.Fatal(err)
	}
	authority, err := NewAuthority("next", ECDSA, now)
	if err != nil {
		t.Fatal(err)
	}
	issueCertFiles(t, authority, own, "renewed", "*.rollcall-server.im.svc")
	now = now.Add(reloadCheckInterval)
	check("in the middle of a rotation", map[string]string{internalServerName: "renewed", "mqtt.example.com": "public"})
	issueCertFiles(t, authority, public, "renewed-public", "mqtt.example.com")
	now = now.Add(reloadCheckInterval)
	check("after it", map[string]string{internalServerName: "renewed", "mqtt.example.com": "renewed-public"})
}

// Old devices don't support elliptic curves. openssl behaves like one with these settings.
func TestClientsThatSupportOnlyRSACanConnect(t *testing.T) {
	openssl, err := exec.LookPath("openssl")
	if err != nil {
		t.Skip("openssl is missing: run hack/test-packages as root")
	}
	own, rsa := writeCertFiles(t, ECDSA, "own", "localhost"), writeCertFiles(t, RSA, "rsa", "localhost")
	ask := func(at, ca string, args ...string) string {
		args = append([]string{"s_client", "-connect", at, "-servername", "localhost", "-verify_hostname", "localhost", "-CAfile", ca, "-verify_return_error"}, args...)
		cmd := exec.CommandContext(t.Context(), openssl, args...)
		cmd.Stdin = strings.NewReader("Q\n")
		out, _ := cmd.CombinedOutput()
		return string(out)
	}
	without := startTLSServer(t, newTestReloader(t, own, "", nil).ServerConfig(false))
	with := startTLSServer(t, ServerCerts{Primary: newTestReloader(t, own, "", nil), RSA: newTestReloader(t, rsa, "", nil)}.TLSConfig(false))
	old := []string{"-tls1_2", "-sigalgs", "RSA+SHA256"}
	for _, c := range []struct{ name, cipher, got string }{
		{"RSA key exchange", "kRSA", "Cipher is AES128-GCM-SHA256"},
		{"RSA key exchange, with the oldest cipher", "AES128-SHA", "Cipher is AES128-SHA"},
		{"RSA signatures", "ECDHE+aRSA", "Cipher is ECDHE-RSA-"},
	} {
		if out := ask(with, rsa+".ca", append(old, "-cipher", c.cipher)...); !strings.Contains(out, c.got) || !strings.Contains(out, "Verification: OK") {
			t.Errorf("%s:\n%s", c.name, out)
		}
		if out := ask(without, rsa+".ca", append(old, "-cipher", c.cipher)...); !strings.Contains(out, "handshake failure") {
			t.Errorf("%s, without an RSA certificate:\n%s", c.name, out)
		}
	}
	for _, version := range []string{"-tls1_2", "-tls1_3"} {
		if out := ask(with, own+".ca", version); !strings.Contains(out, "Verification: OK") || !strings.Contains(out, "CN = own") && !strings.Contains(out, "CN=own") {
			t.Errorf("a client that supports more gets another certificate than before, %s:\n%s", version, out)
		}
	}
}
