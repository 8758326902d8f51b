package certificate

import (
	"crypto/tls"
	"crypto/x509"
)

// VerifiedClientCert returns the client's certificate if a CA in config has signed it for client
// authentication, and nil otherwise. If a server requests certificates without requiring them, crypto/tls
// doesn't verify them, so the server must call VerifiedClientCert.
func VerifiedClientCert(config *tls.Config, state *tls.ConnectionState) *x509.Certificate {
	switch {
	case state == nil || len(state.PeerCertificates) == 0:
		return nil
	case len(state.VerifiedChains) > 0:
		return state.VerifiedChains[0][0]
	case config != nil && config.GetConfigForClient != nil:
		if current, err := config.GetConfigForClient(&tls.ClientHelloInfo{}); err == nil && current != nil {
			config = current
		}
	}
	if config == nil || config.ClientCAs == nil {
		return nil // without a pool, x509 would trust the system's authorities
	}
	chain := state.PeerCertificates
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots: config.ClientCAs, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	if err != nil {
		return nil
	}
	return chain[0]
}
