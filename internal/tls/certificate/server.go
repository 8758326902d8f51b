package certificate

import (
	"crypto/tls"
	"slices"
)

// Served has the certificates of a server. A client gets the first certificate that has the
// requested name and that the client supports. The order is Public, Own, RSA.
type Served struct {
	// Own has the server's main certificate, and the CA that signs client certificates.
	Own *Files
	// Public has a certificate for clients that don't know the authority of Own. Clients that
	// request the name in Internal know that authority, and never get Public. nil: there is no
	// such certificate.
	Public   *Files
	Internal string
	// RSA has a certificate for clients that don't support elliptic curves. With it, the server also
	// accepts RSA key exchange from clients that offer nothing better. nil: there is none.
	RSA *Files
}

// Server returns the TLS settings of a server with only one certificate.
func (f *Files) Server(required bool) *tls.Config { return Served{Own: f}.Config(required) }

// Config returns the TLS settings of the server. If Own has a CA, the server requests a
// certificate from clients but doesn't verify it here. A client with a certificate of another
// authority may still have a valid token. OfClient verifies the certificate. If required is true,
// TLS rejects all clients without a certificate of that CA.
func (s Served) Config(required bool) *tls.Config {
	auth := tls.NoClientCert
	if s.Own.cfg.CA != "" {
		auth = tls.RequestClientCert
	}
	if required {
		auth = tls.RequireAndVerifyClientCert
	}
	var suites []uint16 // nil: Go's default
	if s.RSA != nil {
		suites = withRSAKeyExchange()
	}
	var tickets tickets
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			own, authorities := s.Own.current()
			shown := []*tls.Certificate{own}
			if s.Public != nil && hello.ServerName != s.Internal {
				public, _ := s.Public.current()
				shown = slices.Insert(shown, 0, public)
			}
			if s.RSA != nil {
				rsa, _ := s.RSA.current()
				shown = append(shown, rsa)
			}
			c := &tls.Config{
				MinVersion: tls.VersionTLS12, ClientAuth: auth, ClientCAs: authorities, CipherSuites: suites,
				GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) { return choose(hello, shown), nil },
			}
			tickets.issue(c, own, s.Own.cfg.Now())
			return c, nil
		},
	}
}

// choose returns the first certificate that has the requested name and that the client supports.
// If none has the name, it returns the first supported one, because some clients don't check it.
func choose(hello *tls.ClientHelloInfo, from []*tls.Certificate) *tls.Certificate {
	nameless := *hello
	nameless.ServerName = ""
	for _, h := range []*tls.ClientHelloInfo{hello, &nameless} {
		for _, c := range from {
			if h.SupportsCertificate(c) == nil {
				return c
			}
		}
	}
	return from[0]
}

// withRSAKeyExchange returns Go's default cipher suites, and suites for clients that don't
// support elliptic curves. Go prefers its defaults, whatever their position in the list.
func withRSAKeyExchange() []uint16 {
	suites := []uint16{
		tls.TLS_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_RSA_WITH_AES_128_CBC_SHA, tls.TLS_RSA_WITH_AES_256_CBC_SHA,
	}
	for _, c := range tls.CipherSuites() {
		suites = append(suites, c.ID)
	}
	return suites
}
