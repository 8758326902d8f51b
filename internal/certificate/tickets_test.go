package certificate

import (
	"crypto/tls"
	"testing"
	"time"
)

// singleSessionCache keeps the last TLS session for all servers.
type singleSessionCache struct{ last *tls.ClientSessionState }

func (o *singleSessionCache) Get(string) (*tls.ClientSessionState, bool) {
	return o.last, o.last != nil
}
func (o *singleSessionCache) Put(_ string, s *tls.ClientSessionState) { o.last = s }

// didResume connects, and reports whether the server has resumed the last TLS session.
func didResume(t *testing.T, address string, config *tls.Config) bool {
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
	path := writeCertFiles(t, ECDSA, "own", "localhost")
	now := time.Now()
	clock := func() time.Time { return now }
	server := func(path string) string {
		return startTLSServer(t, newTestReloader(t, path, path+".ca", clock).ServerConfig(false))
	}
	a, b := server(path), server(path)
	other := writeCertFiles(t, ECDSA, "other", "localhost")
	otherKeyServer := server(other)
	own, _ := newTestReloader(t, path, "", nil).currentCerts()
	config := func(change func(*tls.Config)) *tls.Config {
		c := &tls.Config{InsecureSkipVerify: true, ServerName: "localhost", ClientSessionCache: &singleSessionCache{}} //nolint:gosec // it is about resumption
		change(c)
		return c
	}
	for _, c := range []struct {
		name                            string
		change                          func(*tls.Config)
		to                              string
		after                           time.Duration
		wantSameServer, wantOtherServer bool
	}{
		{"TLS 1.3", func(*tls.Config) {}, b, 0, true, true},
		{"a day later", func(*tls.Config) {}, b, ticketKeyRotation, true, true},
		{"two days later", func(*tls.Config) {}, b, 2 * ticketKeyRotation, true, false},
		{"another private key", func(*tls.Config) {}, otherKeyServer, 0, true, false},
		{"TLS 1.2", func(c *tls.Config) { c.MaxVersion = tls.VersionTLS12 }, b, 0, true, false},
		{"a client certificate", func(c *tls.Config) { c.Certificates = []tls.Certificate{*own} }, b, 0, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			config := config(c.change)
			if didResume(t, a, config) {
				t.Error("the first connection can't resume anything")
			}
			if got := didResume(t, a, config); got != c.wantSameServer {
				t.Errorf("resumed on the same server: %v, want %v", got, c.wantSameServer)
			}
			now = now.Add(c.after)
			if got := didResume(t, c.to, config); got != c.wantOtherServer {
				t.Errorf("resumed on another server: %v, want %v", got, c.wantOtherServer)
			}
		})
	}
}

// An attacker who has stolen the private key can make tickets. The server must refuse a ticket
// that contains a client certificate.
func TestForgedTicketWithClientCertificateIsRefused(t *testing.T) {
	path := writeCertFiles(t, ECDSA, "own", "localhost")
	f := newTestReloader(t, path, path+".ca", nil)
	own, _ := f.currentCerts()
	forger := &tls.Config{Certificates: []tls.Certificate{*own}, ClientAuth: tls.RequestClientCert}
	forger.WrapSession = new(sessionTicketKeys).currentSharedTicketConfig(own, time.Now()).EncryptTicket
	client := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{*own}, ClientSessionCache: &singleSessionCache{}} //nolint:gosec // it is about resumption
	didResume(t, startTLSServer(t, forger), client)
	c, err := tls.Dial("tcp", startTLSServer(t, f.ServerConfig(false)), client)
	if err == nil {
		_, err = c.Read(make([]byte, 1)) // with TLS 1.3, the client gets the rejection only when it reads
		c.Close()
	}
	if alert := tls.AlertError(42); err == nil || err.Error() != "remote error: "+alert.Error() {
		t.Errorf("got %v, want the alert for a bad certificate", err)
	}
}
