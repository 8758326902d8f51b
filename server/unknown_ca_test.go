package server_test

import (
	"crypto/tls"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// Many devices have a certificate of their manufacturer, and send it to every server.
func TestCertificateOfUnknownAuthorityIsIgnored(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	for name, loops := range map[string]int{"event loops": 1, "goroutines": -1} {
		t.Run(name, func(t *testing.T) {
			a := startServer(t, etcd.Endpoints(), "a", func(c *server.Config) {
				c.Authenticator, c.ListenTLS, c.TLS, c.Loops = &revokingAuthenticator{}, "127.0.0.1:0", files.server.ServerConfig(false), loops
				c.ListenBeatsTLS = "127.0.0.1:0"
			})
			dir := t.TempDir()
			cert, key := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
			shows := func(from *certificatetest.Authority) *tls.Config {
				from.Issue("car-1", cert, key)
				pair, err := tls.LoadX509KeyPair(cert, key)
				if err != nil {
					t.Fatal(err)
				}
				config := files.client.ClientConfig("")
				config.Certificates = nil
				config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
				return config
			}
			known, unknown := shows(files.authority), shows(certificatetest.New(t, "manufacturer"))
			addr := a.AddrTLS().String()
			if c := dialTLS(t, addr, unknown, withClientID("c"), withPassword("alice")); c.connectErr != nil {
				t.Errorf("with an unknown certificate and a valid token: %v", c.connectErr)
			}
			if c := dialTLS(t, addr, unknown, withClientID("car-1")); c.connectErr == nil {
				t.Error("a certificate of an unknown authority is accepted without a token")
			}
			if c := dialTLS(t, addr, known, withClientID("car-1")); c.connectErr != nil {
				t.Errorf("with a certificate of the trusted authority: %v", c.connectErr)
			}

			beat := func(config *tls.Config, token string) int {
				t.Helper()
				r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "https://"+a.AddrOf(transport.HTTPS).String()+"/v1/beats/im/phone/car-1", strings.NewReader("{}"))
				if err != nil {
					t.Fatal(err)
				}
				if token != "" {
					r.Header.Set("Authorization", "Bearer "+token)
				}
				transport := &http.Transport{TLSClientConfig: config}
				defer transport.CloseIdleConnections()
				answer, err := transport.RoundTrip(r)
				if err != nil {
					t.Fatal(err)
				}
				defer answer.Body.Close()
				return answer.StatusCode
			}
			if got := beat(unknown, ""); got != http.StatusUnauthorized {
				t.Errorf("a heartbeat by HTTP with a certificate of an unknown authority: got status %d", got)
			}
			if got := beat(known, ""); got != http.StatusOK {
				t.Errorf("a heartbeat by HTTP with a trusted certificate: got status %d", got)
			}
		})
	}
}
