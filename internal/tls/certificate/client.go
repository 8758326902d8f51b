package certificate

import (
	"crypto/tls"
	"crypto/x509"
)

// OfClient returns the client's certificate if an authority in config has signed it for clients,
// and nil otherwise. If a server requests certificates without requiring them, TLS doesn't verify
// them, so the server must call OfClient.
func OfClient(config *tls.Config, state *tls.ConnectionState) *x509.Certificate {
	switch {
	case state == nil || len(state.PeerCertificates) == 0:
		return nil
	case len(state.VerifiedChains) > 0:
		return state.VerifiedChains[0][0]
	case config != nil && config.GetConfigForClient != nil:
		if now, err := config.GetConfigForClient(&tls.ClientHelloInfo{}); err == nil && now != nil {
			config = now
		}
	}
	if config == nil || config.ClientCAs == nil {
		return nil // without a pool, x509 would trust the system's authorities
	}
	shown := state.PeerCertificates
	between := x509.NewCertPool()
	for _, c := range shown[1:] {
		between.AddCert(c)
	}
	_, err := shown[0].Verify(x509.VerifyOptions{
		Roots: config.ClientCAs, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	if err != nil {
		return nil
	}
	return shown[0]
}
