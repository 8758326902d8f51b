package store

import (
	"context"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// memberKeepAlive closes a connection within 2 s if the etcd member's machine has lost power. A watch sends nothing, so
// it wouldn't notice the dead connection, and would miss the reports that this machine has failed. The kernel handles
// TCP keepalive probes without waking a process. A single lost probe also closes the connection, and the watches then
// resume on a new one.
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
