package store

import (
	"context"
	"crypto/tls"
	"net"

	"google.golang.org/grpc/credentials"
)

// reloadingCredentials gets the current TLS settings at each handshake, so a renewed certificate needs no
// restart.
type reloadingCredentials struct {
	credentials.TransportCredentials
	tlsConfig func() *tls.Config
}

func newReloadingCredentials(config func() *tls.Config) reloadingCredentials {
	return reloadingCredentials{credentials.NewTLS(config()), config}
}

// ClientHandshake performs the handshake with the current TLS settings.
func (r reloadingCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return credentials.NewTLS(r.tlsConfig()).ClientHandshake(ctx, authority, conn)
}

// Clone returns r, because it has no state.
func (r reloadingCredentials) Clone() credentials.TransportCredentials { return r }
