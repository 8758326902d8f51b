package certificate

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/tls/pki"
)

// oneSession keeps the last TLS session for all servers.
type oneSession struct{ last *tls.ClientSessionState }

func (o *oneSession) Get(string) (*tls.ClientSessionState, bool) { return o.last, o.last != nil }
func (o *oneSession) Put(_ string, s *tls.ClientSessionState)    { o.last = s }

// resumes connects, and tells whether the server has resumed the last TLS session.
func resumes(t *testing.T, address string, config *tls.Config) bool {
	t.Helper()
	c, err := tls.Dial("tcp", address, config)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	// With TLS 1.3, the server sends the ticket before its first byte of data. This server
	// closes the connection after it has read one byte.
	if _, err := c.Write([]byte{0}); err != nil {
		t.Fatal(err)
	}
	_, _ = c.Read(make([]byte, 1))
	return c.ConnectionState().DidResume
}

func TestTLSSessionsResumeOnAnotherServer(t *testing.T) {
	path := files(t, pki.ECDSA, "own", "localhost")
	now := time.Now()
	clock := func() time.Time { return now }
	server := func(path string) string { return serve(t, read(t, path, path+".ca", clock).Server(false)) }
	a, b := server(path), server(path)
	other := files(t, pki.ECDSA, "other", "localhost")
	stranger := server(other)
	own, _ := read(t, path, "", nil).current()
	config := func(change func(*tls.Config)) *tls.Config {
		c := &tls.Config{InsecureSkipVerify: true, ServerName: "localhost", ClientSessionCache: &oneSession{}} //nolint:gosec // it is about resumption
		change(c)
		return c
	}
	for _, c := range []struct {
		name           string
		change         func(*tls.Config)
		to             string
		after          time.Duration
		again, another bool
	}{
		{"TLS 1.3", func(*tls.Config) {}, b, 0, true, true},
		{"a day later", func(*tls.Config) {}, b, ticketDay, true, true},
		{"two days later", func(*tls.Config) {}, b, 2 * ticketDay, true, false},
		{"another private key", func(*tls.Config) {}, stranger, 0, true, false},
		{"TLS 1.2", func(c *tls.Config) { c.MaxVersion = tls.VersionTLS12 }, b, 0, true, false},
		{"a client certificate", func(c *tls.Config) { c.Certificates = []tls.Certificate{*own} }, b, 0, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			config := config(c.change)
			if resumes(t, a, config) {
				t.Error("the first connection can't resume anything")
			}
			if got := resumes(t, a, config); got != c.again {
				t.Errorf("resumed on the same server: %v, want %v", got, c.again)
			}
			now = now.Add(c.after)
			if got := resumes(t, c.to, config); got != c.another {
				t.Errorf("resumed on another server: %v, want %v", got, c.another)
			}
		})
	}
}

// An attacker who has stolen the private key can make tickets. The server must refuse a ticket
// that contains a client certificate.
func TestForgedTicketWithClientCertificateIsRefused(t *testing.T) {
	path := files(t, pki.ECDSA, "own", "localhost")
	f := read(t, path, path+".ca", nil)
	own, _ := f.current()
	forger := &tls.Config{Certificates: []tls.Certificate{*own}, ClientAuth: tls.RequestClientCert}
	forger.WrapSession = new(tickets).keys(own, time.Now()).EncryptTicket
	client := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{*own}, ClientSessionCache: &oneSession{}} //nolint:gosec // it is about resumption
	resumes(t, serve(t, forger), client)
	c, err := tls.Dial("tcp", serve(t, f.Server(false)), client)
	if err == nil {
		_, err = c.Read(make([]byte, 1)) // with TLS 1.3, the client gets the rejection only when it reads
		c.Close()
	}
	if alert := tls.AlertError(42); err == nil || err.Error() != "remote error: "+alert.Error() {
		t.Errorf("got %v, want the alert for a bad certificate", err)
	}
}
