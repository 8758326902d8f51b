package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"

	"github.com/spf13/pflag"

	"github.com/rollcall-dev/rollcall/internal/certificate"
)

// tlsClientOptions are the TLS settings for connections to heartbeat servers.
type tlsClientOptions struct {
	flagPrefix         string // prepended to the names of the flags
	tlsEnabled         bool
	caFile, serverName string
	certFile, keyFile  string
}

func (o *tlsClientOptions) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&o.tlsEnabled, o.flagPrefix+"tls", false, "use TLS for connections to heartbeat servers")
	f.StringVar(&o.caFile, o.flagPrefix+"tls-ca", "", "PEM `file` with the authority that signed the servers' certificates; empty: use the system's authorities")
	f.StringVar(&o.serverName, o.flagPrefix+"tls-server-name", "", "`name` that the servers' certificates must have; empty: the host of the address")
	f.StringVar(&o.certFile, o.flagPrefix+"tls-cert", "", "PEM `file` with a client certificate")
	f.StringVar(&o.keyFile, o.flagPrefix+"tls-key", "", "PEM `file` with the key of --"+o.flagPrefix+"tls-cert")
}

func (o *tlsClientOptions) validate(c *flagValidator) {
	if (o.certFile == "") != (o.keyFile == "") {
		c.addErrorf(o.flagPrefix+"tls-cert", "and --%stls-key must be set together", o.flagPrefix)
	}
	if !o.tlsEnabled && (o.caFile != "" || o.serverName != "" || o.certFile != "") {
		c.addErrorf(o.flagPrefix+"tls", "is needed with --%[1]stls-ca, --%[1]stls-server-name and --%[1]stls-cert", o.flagPrefix)
	}
}

// clientTLSConfig returns a function that provides the current TLS config for each connection, or nil if TLS
// is off.
func (o *tlsClientOptions) clientTLSConfig(log *slog.Logger) (func() *tls.Config, error) {
	if !o.tlsEnabled {
		return nil, nil
	}
	files, err := certificate.NewReloader(certificate.Config{CertFile: o.certFile, KeyFile: o.keyFile, CAFile: o.caFile, Logger: log})
	if err != nil {
		return nil, fmt.Errorf("--tls-cert, --tls-ca: %w", err)
	}
	return func() *tls.Config { return files.ClientConfig(o.serverName) }, nil
}

// tlsDialer returns a function that opens TLS connections, or nil for connections without TLS.
func (o *tlsClientOptions) tlsDialer(log *slog.Logger) (func(ctx context.Context, network, address string) (net.Conn, error), error) {
	config, err := o.clientTLSConfig(log)
	if config == nil || err != nil {
		return nil, err
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return certificate.ClientHandshake(ctx, conn, address, config())
	}, nil
}

// tlsServerOptions are the TLS settings of a heartbeat server.
type tlsServerOptions struct {
	tlsAddress                      string
	certFile, keyFile, clientCAFile string
	requireClientCert               bool
	// publicFacingKeyPair is an optional certificate that clients get instead of certFile. rsaKeyPair is an
	// optional RSA certificate for clients that don't support ECDSA.
	publicFacingKeyPair, rsaKeyPair struct{ certFile, keyFile string }
	internalServerName              string // the SNI name with which agents and servers request the internal certificate
}

func (o *tlsServerOptions) addFlags(f *pflag.FlagSet) {
	f.StringVar(&o.tlsAddress, "tls-listen", "", "`address` for MQTT over TLS; empty: off")
	f.StringVar(&o.certFile, "tls-cert", "", "PEM `file` with this server's certificate")
	f.StringVar(&o.keyFile, "tls-key", "", "PEM `file` with the key of --tls-cert")
	f.StringVar(&o.publicFacingKeyPair.certFile, "tls-public-cert", "", "PEM `file` with a certificate that clients get instead of --tls-cert. Agents and servers still get --tls-cert, because they request the name --peer-tls-server-name")
	f.StringVar(&o.publicFacingKeyPair.keyFile, "tls-public-key", "", "PEM `file` with the key of --tls-public-cert")
	f.StringVar(&o.rsaKeyPair.certFile, "tls-rsa-cert", "", "PEM `file` with an RSA certificate for clients that don't support ECDSA. These can also use cipher suites without forward secrecy (RSA key exchange)")
	f.StringVar(&o.rsaKeyPair.keyFile, "tls-rsa-key", "", "PEM `file` with the key of --tls-rsa-cert")
	f.StringVar(&o.clientCAFile, "tls-client-ca", "", "PEM `file` with the authority that signs client certificates. A client with such a certificate and without a token logs in as the certificate's common name")
	f.BoolVar(&o.requireClientCert, "tls-client-required", false, "reject clients without a certificate that --tls-client-ca has signed")
}

func (o *tlsServerOptions) validate(c *flagValidator) {
	if o.tlsAddress == "" {
		if o.certFile != "" || o.keyFile != "" || o.clientCAFile != "" || o.requireClientCert || o.publicFacingKeyPair.certFile != "" || o.rsaKeyPair.certFile != "" {
			c.addErrorf("tls-listen", "is needed with --tls-cert, --tls-public-cert, --tls-rsa-cert, --tls-client-ca and --tls-client-required")
		}
		return
	}
	if (o.publicFacingKeyPair.certFile == "") != (o.publicFacingKeyPair.keyFile == "") {
		c.addErrorf("tls-public-cert", "and --tls-public-key must be set together")
	}
	if (o.rsaKeyPair.certFile == "") != (o.rsaKeyPair.keyFile == "") {
		c.addErrorf("tls-rsa-cert", "and --tls-rsa-key must be set together")
	}
	if o.publicFacingKeyPair.certFile != "" && o.internalServerName == "" {
		c.addErrorf("tls-public-cert", "needs --peer-tls-server-name: agents and servers request this name to get --tls-cert")
	}
	c.validateAddress("tls-listen", o.tlsAddress, true)
	c.require("tls-cert", o.certFile)
	c.require("tls-key", o.keyFile)
	if o.requireClientCert && o.clientCAFile == "" {
		c.addErrorf("tls-client-required", "needs --tls-client-ca")
	}
}

// serverTLSConfig returns the TLS settings, or nil if the server doesn't use TLS.
func (o *tlsServerOptions) serverTLSConfig(log *slog.Logger) (*tls.Config, error) {
	if o.tlsAddress == "" {
		return nil, nil
	}
	served := certificate.ServerCerts{InternalServerName: o.internalServerName}
	for _, x := range []struct {
		flagNames      string
		certFiles      certificate.Config
		targetReloader **certificate.Reloader
	}{
		{"--tls-cert, --tls-client-ca", certificate.Config{CertFile: o.certFile, KeyFile: o.keyFile, CAFile: o.clientCAFile}, &served.Primary},
		{"--tls-public-cert", certificate.Config{CertFile: o.publicFacingKeyPair.certFile, KeyFile: o.publicFacingKeyPair.keyFile}, &served.Public},
		{"--tls-rsa-cert", certificate.Config{CertFile: o.rsaKeyPair.certFile, KeyFile: o.rsaKeyPair.keyFile}, &served.RSA},
	} {
		if x.certFiles.CertFile == "" {
			continue
		}
		x.certFiles.Logger = log
		certFiles, err := certificate.NewReloader(x.certFiles)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", x.flagNames, err)
		}
		*x.targetReloader = certFiles
	}
	return served.TLSConfig(o.requireClientCert), nil
}
