package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
)

// TokenFile returns a Config.Token that reads a file before every attempt to connect, because the
// kubelet renews mounted tokens.
func TokenFile(path string) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		text, err := readUTF8(path)
		return strings.TrimSpace(string(text)), err
	}
}

// TrustFile returns a Config.TLS that trusts the certificate authorities in a PEM file, such as
// ca.crt of an installation.
func TrustFile(path string) (*tls.Config, error) {
	pem, err := readUTF8(path)
	if err != nil {
		return nil, fmt.Errorf("read certificate authorities: %w", err)
	}
	c := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: x509.NewCertPool()}
	if !c.RootCAs.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("read certificate authorities: %s contains no certificate", path)
	}
	return c, nil
}

// readUTF8 rejects a byte-order mark, and the zero bytes of UTF-16. A mark would become part of a token, or hide a
// certificate.
func readUTF8(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if bytes.ContainsAny(text, "\ufeff\x00") {
		return nil, fmt.Errorf("%s must be UTF-8 without a byte-order mark", path)
	}
	return text, err
}
