package certificate

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"runtime"

	"github.com/rollcall-dev/rollcall/internal/tls/handshakelimit"
)

// handshakes limits the handshakes of this process, because one program may have thousands of clients.
var handshakes = handshakelimit.New(runtime.GOMAXPROCS(0))

// Handshake starts TLS on a connection to address, with the settings from ForAddress. It closes
// the connection if that fails.
func Handshake(ctx context.Context, conn net.Conn, address string, config *tls.Config) (*tls.Conn, error) {
	below := &handshakeConn{Conn: conn, shaking: ctx}
	secure, err := below.secure(address, config)
	below.rest()
	below.shaking = nil
	if err != nil {
		conn.Close()
		return nil, err
	}
	return secure, nil
}

// handshakeConn is the connection below a handshake. The handshake has a turn while it computes, and
// passes it on while it waits for the server.
type handshakeConn struct {
	net.Conn
	shaking context.Context // of the handshake; nil after it
	working bool            // the handshake has a turn
}

func (c *handshakeConn) secure(address string, config *tls.Config) (*tls.Conn, error) {
	config, err := ForAddress(config, address)
	if err != nil {
		return nil, err
	}
	secure := tls.Client(c, config)
	if err = c.work(); err == nil {
		err = secure.HandshakeContext(c.shaking)
	}
	if err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	return secure, nil
}

func (c *handshakeConn) work() error {
	err := handshakes.Take(c.shaking)
	c.working = err == nil
	return err
}

func (c *handshakeConn) rest() {
	if c.working {
		c.working = false
		handshakes.Pass()
	}
}

// Read implements net.Conn.
func (c *handshakeConn) Read(b []byte) (int, error) {
	if c.shaking == nil {
		return c.Conn.Read(b)
	}
	c.rest()
	n, err := c.Conn.Read(b)
	if err == nil {
		err = c.work()
	}
	return n, err
}

// Write implements net.Conn. A handshake has little to compute between its writes and the next read.
func (c *handshakeConn) Write(b []byte) (int, error) {
	if c.shaking != nil {
		c.rest()
	}
	return c.Conn.Write(b)
}

// NetConn returns the connection below.
func (c *handshakeConn) NetConn() net.Conn { return c.Conn }
