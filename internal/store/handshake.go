package store

import (
	"context"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// memberKeepAlive ends a connection within 2 s if the member's machine has lost its power. A watch sends nothing, so
// it would otherwise miss the reports about that very machine. The kernel's keepalives wake no process. One that
// is lost costs a new connection, on which the watches resume.
var memberKeepAlive = net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 1}

// handshaker prepares each new connection to etcd. It gets the current TLS settings each time, so a renewed
// certificate needs no restart.
type handshaker struct {
	credentials.TransportCredentials
	cfg Config
}

func (c Config) credentials() credentials.TransportCredentials {
	switch {
	case c.TLS != nil:
		return credentials.NewTLS(c.TLS())
	case strings.HasPrefix(strings.ToLower(c.Endpoints[0]), "https://"):
		return credentials.NewTLS(nil)
	}
	return insecure.NewCredentials()
}

// ClientHandshake implements credentials.TransportCredentials.
func (h handshaker) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(memberKeepAlive) // gRPC's slower pings remain
	}
	return h.cfg.credentials().ClientHandshake(ctx, authority, conn)
}

// Clone returns h, because it has no state.
func (h handshaker) Clone() credentials.TransportCredentials { return h }
