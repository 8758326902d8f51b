package certificate

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
)

// testEndpoint is one side of a connection, with its files and clock.
type testEndpoint struct {
	*Reloader
	cert, key, ca string
	now           time.Time
}

func newTestEndpoint(t *testing.T, own, other *certificatetest.Authority, name string) *testEndpoint {
	t.Helper()
	dir := t.TempDir()
	e := &testEndpoint{cert: filepath.Join(dir, "tls.crt"), key: filepath.Join(dir, "tls.key"), ca: filepath.Join(dir, "ca.crt"), now: time.Now()}
	own.Issue(name, e.cert, e.key)
	other.WriteCACert(e.ca)
	f, err := NewReloader(Config{CertFile: e.cert, KeyFile: e.key, CAFile: e.ca, Logger: slog.New(slog.DiscardHandler), Now: func() time.Time { return e.now }})
	if err != nil {
		t.Fatal(err)
	}
	e.Reloader = f
	return e
}

// connect connects both ends, and returns the client's name in its certificate.
func connect(t *testing.T, server, client *testEndpoint, name string) (clientName string, err error) {
	t.Helper()
	l, err := tls.Listen("tcp", "127.0.0.1:0", server.ServerConfig(true))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	type handshakeResult struct {
		name string
		err  error
	}
	done := make(chan handshakeResult, 1)
	go func() {
		c, err := l.Accept()
		if err != nil {
			done <- handshakeResult{err: err}
			return
		}
		defer c.Close()
		tlsConn := c.(*tls.Conn)
		if err := tlsConn.Handshake(); err != nil {
			done <- handshakeResult{err: err}
			return
		}
		_, err = c.Write([]byte("hello"))
		done <- handshakeResult{tlsConn.ConnectionState().PeerCertificates[0].Subject.CommonName, err}
	}()
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	tlsConn, err := ClientHandshake(t.Context(), conn, l.Addr().String(), client.ClientConfig(name))
	if err == nil {
		_, err = tlsConn.Read(make([]byte, 8)) // the server rejects the certificate after the client's handshake
		tlsConn.Close()
	}
	m := <-done
	return m.name, errors.Join(err, m.err)
}

func TestRenewedCertificatesAreUsedWithoutARestart(t *testing.T) {
	servers, clients := certificatetest.New(t, "servers"), certificatetest.New(t, "clients")
	s, c := newTestEndpoint(t, servers, clients, "rollcall"), newTestEndpoint(t, clients, servers, "first")
	check := func(when, want string) {
		t.Helper()
		if got, err := connect(t, s, c, ""); err != nil || got != want {
			t.Errorf("%s: %q, %v, want %q", when, got, err, want)
		}
	}
	check("at first", "first")
	clients.Issue("second", c.cert, c.key)
	check("before the next check of the file", "first")
	c.now = c.now.Add(reloadCheckInterval)
	check("after the client's was renewed", "second")

	if err := os.WriteFile(c.key, []byte("half of a ke"), 0o600); err != nil {
		t.Fatal(err)
	}
	c.now = c.now.Add(reloadCheckInterval)
	check("in the middle of a rotation", "second")
	clients.Issue("third", c.cert, c.key)
	c.now = c.now.Add(reloadCheckInterval)
	check("after it", "third")

	other := certificatetest.New(t, "others")
	other.Issue("rollcall", s.cert, s.key)
	s.now = s.now.Add(reloadCheckInterval)
	if _, err := connect(t, s, c, ""); err == nil {
		t.Error("a server of an authority that the client doesn't know is let pass")
	}
	other.WriteCACert(c.ca)
	c.now = c.now.Add(reloadCheckInterval)
	check("after the servers' authority was replaced", "third")
	other.WriteCACert(s.ca)
	s.now = s.now.Add(reloadCheckInterval)
	if _, err := connect(t, s, c, ""); err == nil {
		t.Error("a client of an authority that is no more is let pass")
	}
}

func TestClientRefusesCertificateWithOtherName(t *testing.T) {
	a := certificatetest.New(t, "everybody")
	s, c := newTestEndpoint(t, a, a, "rollcall"), newTestEndpoint(t, a, a, "client")
	if _, err := connect(t, s, c, "rollcall"); err != nil {
		t.Errorf("connecting with the certificate's name: %v", err)
	}
	if _, err := connect(t, s, c, "another"); err == nil || !strings.Contains(err.Error(), "another") {
		t.Errorf("connecting with another name: got error %v", err)
	}
}

func TestInvalidCertificateFilesAreRefused(t *testing.T) {
	dir := t.TempDir()
	junk := filepath.Join(dir, "junk")
	if err := os.WriteFile(junk, []byte("junk"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]Config{
		"half of a pair":                {CertFile: junk},
		"no such file":                  {CAFile: filepath.Join(dir, "none")},
		"no certificate":                {CAFile: junk},
		"a certificate without its key": {CertFile: junk, KeyFile: junk},
	} {
		if _, err := NewReloader(c); err == nil {
			t.Errorf("%s: got no error", name)
		}
	}
}
