package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"

	"github.com/spf13/pflag"

	"github.com/rollcall-dev/rollcall/internal/tls/certificate"
)

// tlsClientOptions are the TLS settings for connections to heartbeat servers.
type tlsClientOptions struct {
	prefix    string // of the flags' names
	on        bool
	ca, name  string
	cert, key string
}

func (o *tlsClientOptions) flags(f *pflag.FlagSet) {
	f.BoolVar(&o.on, o.prefix+"tls", false, "use TLS for connections to heartbeat servers")
	f.StringVar(&o.ca, o.prefix+"tls-ca", "", "PEM `file` with the authority that signed the servers' certificates; empty: use the system's authorities")
	f.StringVar(&o.name, o.prefix+"tls-server-name", "", "`name` that the servers' certificates must have; empty: the host of the address")
	f.StringVar(&o.cert, o.prefix+"tls-cert", "", "PEM `file` with a client certificate")
	f.StringVar(&o.key, o.prefix+"tls-key", "", "PEM `file` with the key of --"+o.prefix+"tls-cert")
}

func (o *tlsClientOptions) check(c *checks) {
	if (o.cert == "") != (o.key == "") {
		c.fail(o.prefix+"tls-cert", "and --%stls-key must be set together", o.prefix)
	}
	if !o.on && (o.ca != "" || o.name != "" || o.cert != "") {
		c.fail(o.prefix+"tls", "is needed with --%[1]stls-ca, --%[1]stls-server-name and --%[1]stls-cert", o.prefix)
	}
}

// config returns the TLS settings for the next connection, or nil for connections without TLS.
func (o *tlsClientOptions) config(log *slog.Logger) (func() *tls.Config, error) {
	if !o.on {
		return nil, nil
	}
	files, err := certificate.New(certificate.Config{Cert: o.cert, Key: o.key, CA: o.ca, Logger: log})
	if err != nil {
		return nil, fmt.Errorf("--tls-cert, --tls-ca: %w", err)
	}
	return func() *tls.Config { return files.Client(o.name) }, nil
}

// dialer returns a function that opens TLS connections, or nil for connections without TLS.
func (o *tlsClientOptions) dialer(log *slog.Logger) (func(ctx context.Context, network, address string) (net.Conn, error), error) {
	config, err := o.config(log)
	if config == nil || err != nil {
		return nil, err
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return certificate.Handshake(ctx, conn, address, config())
	}, nil
}

// tlsServerOptions are the TLS settings of a heartbeat server.
type tlsServerOptions struct {
	tlsListen     string
	cert, key, ca string
	required      bool
	// public and rsa are additional certificates.
	public, rsa struct{ cert, key string }
	internal    string // the server name that agents and other servers request, to get cert
}

func (o *tlsServerOptions) flags(f *pflag.FlagSet) {
	f.StringVar(&o.tlsListen, "tls-listen", "", "`address` for MQTT over TLS; empty: off")
	f.StringVar(&o.cert, "tls-cert", "", "PEM `file` with this server's certificate")
	f.StringVar(&o.key, "tls-key", "", "PEM `file` with the key of --tls-cert")
	f.StringVar(&o.public.cert, "tls-public-cert", "", "PEM `file` with a certificate that clients get instead of --tls-cert. Agents and servers still get --tls-cert, because they request the name --peer-tls-server-name")
	f.StringVar(&o.public.key, "tls-public-key", "", "PEM `file` with the key of --tls-public-cert")
	f.StringVar(&o.rsa.cert, "tls-rsa-cert", "", "PEM `file` with an RSA certificate for clients that don't support ECDSA. These can also use cipher suites without forward secrecy (RSA key exchange)")
	f.StringVar(&o.rsa.key, "tls-rsa-key", "", "PEM `file` with the key of --tls-rsa-cert")
	f.StringVar(&o.ca, "tls-client-ca", "", "PEM `file` with the authority that signs client certificates. A client with such a certificate and without a token logs in as the certificate's common name")
	f.BoolVar(&o.required, "tls-client-required", false, "reject clients without a certificate that --tls-client-ca has signed")
}

func (o *tlsServerOptions) check(c *checks) {
	if o.tlsListen == "" {
		if o.cert != "" || o.key != "" || o.ca != "" || o.required || o.public.cert != "" || o.rsa.cert != "" {
			c.fail("tls-listen", "is needed with --tls-cert, --tls-public-cert, --tls-rsa-cert, --tls-client-ca and --tls-client-required")
		}
		return
	}
	if (o.public.cert == "") != (o.public.key == "") {
		c.fail("tls-public-cert", "and --tls-public-key must be set together")
	}
	if (o.rsa.cert == "") != (o.rsa.key == "") {
		c.fail("tls-rsa-cert", "and --tls-rsa-key must be set together")
	}
	if o.public.cert != "" && o.internal == "" {
		c.fail("tls-public-cert", "needs --peer-tls-server-name: agents and servers request this name to get --tls-cert")
	}
	c.address("tls-listen", o.tlsListen, true)
	c.needed("tls-cert", o.cert)
	c.needed("tls-key", o.key)
	if o.required && o.ca == "" {
		c.fail("tls-client-required", "needs --tls-client-ca")
	}
}

// config returns the TLS settings, or nil if the server doesn't use TLS.
func (o *tlsServerOptions) config(log *slog.Logger) (*tls.Config, error) {
	if o.tlsListen == "" {
		return nil, nil
	}
	served := certificate.Served{Internal: o.internal}
	for _, x := range []struct {
		flags string
		files certificate.Config
		into  **certificate.Files
	}{
		{"--tls-cert, --tls-client-ca", certificate.Config{Cert: o.cert, Key: o.key, CA: o.ca}, &served.Own},
		{"--tls-public-cert", certificate.Config{Cert: o.public.cert, Key: o.public.key}, &served.Public},
		{"--tls-rsa-cert", certificate.Config{Cert: o.rsa.cert, Key: o.rsa.key}, &served.RSA},
	} {
		if x.files.Cert == "" {
			continue
		}
		x.files.Logger = log
		files, err := certificate.New(x.files)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", x.flags, err)
		}
		*x.into = files
	}
	return served.Config(o.required), nil
}
