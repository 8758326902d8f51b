package certificate

import (
	"crypto/tls"
	"slices"
)

// ServerCerts has the certificates of a server. A client gets the first certificate that is valid for the
// requested name and that the client supports. The order is Public, Primary, RSA.
type ServerCerts struct {
	// Primary has the server's main certificate, and the CA that signs client certificates.
	Primary *Reloader
	// Public is an optional certificate for clients that don't trust the CA of Primary. It is never served to
	// clients that request InternalServerName, because those clients do trust that CA.
	Public             *Reloader
	InternalServerName string
	// RSA is an optional certificate for clients that don't support elliptic curves. If it is set, the server
	// also accepts RSA key exchange from clients that offer nothing better.
	RSA *Reloader
}

// ServerConfig returns the TLS settings of a server with only one certificate.
func (f *Reloader) ServerConfig(requireClientCert bool) *tls.Config {
	return ServerCerts{Primary: f}.TLSConfig(requireClientCert)
}

// TLSConfig returns the TLS settings of the server. If Primary has a CA, the server requests a certificate
// from clients but doesn't verify it in the handshake, because a client with a certificate of another CA may
// still have a valid token. VerifiedClientCert verifies the certificate. If requireClientCert is true, the
// handshake rejects all clients without a certificate of Primary's CA.
func (s ServerCerts) TLSConfig(requireClientCert bool) *tls.Config {
	auth := tls.NoClientCert
	if s.Primary.cfg.CAFile != "" {
		auth = tls.RequestClientCert
	}
	if requireClientCert {
		auth = tls.RequireAndVerifyClientCert
	}
	var suites []uint16 // nil: Go's default
	if s.RSA != nil {
		suites = suitesWithRSAKeyExchange()
	}
	var tickets sessionTicketKeys
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			primary, authorities := s.Primary.currentCerts()
			candidates := []*tls.Certificate{primary}
			if s.Public != nil && hello.ServerName != s.InternalServerName {
				public, _ := s.Public.currentCerts()
				candidates = slices.Insert(candidates, 0, public)
			}
			if s.RSA != nil {
				rsa, _ := s.RSA.currentCerts()
				candidates = append(candidates, rsa)
			}
			c := &tls.Config{
				MinVersion: tls.VersionTLS12, ClientAuth: auth, ClientCAs: authorities, CipherSuites: suites,
				GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
					return chooseCertificate(hello, candidates), nil
				},
			}
			tickets.enableResumption(c, primary, s.Primary.cfg.Now())
			return c, nil
		},
	}
}

// chooseCertificate returns the first certificate that has the requested name and that the client supports.
// If none has the name, it returns the first supported one, because some clients don't check it.
func chooseCertificate(hello *tls.ClientHelloInfo, candidates []*tls.Certificate) *tls.Certificate {
	withoutName := *hello
	withoutName.ServerName = ""
	for _, h := range []*tls.ClientHelloInfo{hello, &withoutName} {
		for _, c := range candidates {
			if h.SupportsCertificate(c) == nil {
				return c
			}
		}
	}
	return candidates[0]
}

// suitesWithRSAKeyExchange returns Go's default cipher suites, and suites for clients that don't
// support elliptic curves. Go prefers its defaults, whatever their position in the list.
func suitesWithRSAKeyExchange() []uint16 {
	suites := []uint16{
		tls.TLS_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_RSA_WITH_AES_128_CBC_SHA, tls.TLS_RSA_WITH_AES_256_CBC_SHA,
	}
	for _, c := range tls.CipherSuites() {
		suites = append(suites, c.ID)
	}
	return suites
}
