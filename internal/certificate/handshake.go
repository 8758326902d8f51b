package certificate

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"runtime"
)

// handshakeLimiter limits the concurrent client handshakes of this process, because one program may have
// thousands of clients.
var handshakeLimiter = NewHandshakeLimiter(runtime.GOMAXPROCS(0))

// ClientHandshake starts TLS on a connection to address, with the settings from ClientConfigForAddress. It closes
// the connection if that fails.
func ClientHandshake(ctx context.Context, conn net.Conn, address string, config *tls.Config) (*tls.Conn, error) {
	limited := &limitedHandshakeConn{Conn: conn, handshakeCtx: ctx}
	tlsConn, err := limited.runHandshake(address, config)
	limited.releaseSlot()
	limited.handshakeCtx = nil
	if err != nil {
		conn.Close()
		return nil, err
	}
	return tlsConn, nil
}

// limitedHandshakeConn is the connection underlying a TLS handshake. It holds a slot of handshakeLimiter
// while the handshake computes, and releases the slot while it waits for the server.
type limitedHandshakeConn struct {
	net.Conn
	handshakeCtx     context.Context // nil after the handshake
	holdsLimiterSlot bool
}

func (c *limitedHandshakeConn) runHandshake(address string, config *tls.Config) (*tls.Conn, error) {
	config, err := ClientConfigForAddress(config, address)
	if err != nil {
		return nil, err
	}
	tlsConn := tls.Client(c, config)
	if err = c.acquireSlot(); err == nil {
		err = tlsConn.HandshakeContext(c.handshakeCtx)
	}
	if err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	return tlsConn, nil
}

func (c *limitedHandshakeConn) acquireSlot() error {
	err := handshakeLimiter.Acquire(c.handshakeCtx)
	c.holdsLimiterSlot = err == nil
	return err
}

func (c *limitedHandshakeConn) releaseSlot() {
	if c.holdsLimiterSlot {
		c.holdsLimiterSlot = false
		handshakeLimiter.Release()
	}
}

// Read implements net.Conn.
func (c *limitedHandshakeConn) Read(b []byte) (int, error) {
	if c.handshakeCtx == nil {
		return c.Conn.Read(b)
	}
	c.releaseSlot()
	n, err := c.Conn.Read(b)
	if err == nil {
		err = c.acquireSlot()
	}
	return n, err
}

// Write implements net.Conn. It releases the limiter slot, because a handshake has little to compute between
// a write and the next read.
func (c *limitedHandshakeConn) Write(b []byte) (int, error) {
	if c.handshakeCtx != nil {
		c.releaseSlot()
	}
	return c.Conn.Write(b)
}

// NetConn returns the underlying connection.
func (c *limitedHandshakeConn) NetConn() net.Conn { return c.Conn }
