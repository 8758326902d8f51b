package transport

import (
	"math"
	"net"
	"sync"
)

// maxHandshakeBytes limits what a client may send before its TLS handshake is done, in bytes. A
// ClientHello with post-quantum keys has 2 KiB, a chain of four large certificates 8 KiB.
// Without this limit, crypto/tls would keep up to 256 KiB for each pending connection.
const maxHandshakeBytes = 16 << 10

// streamConn adapts a socket to the net.Conn that crypto/tls and net/http use, and records when each message
// was read from the socket.
type streamConn struct {
	net.Conn  // the socket's underlying connection
	socket    *tcpSocket
	handshake handshakeState
	usesTLS   bool
	// blockingWrites makes Write block until the kernel has taken everything, as net/http expects.
	blockingWrites bool

	mu sync.Mutex // guards the fields below
	// messageFirstReadInfo describes the read that brought the first byte of the current message, which is
	// the first read after beginMessage. Until that read, it describes an earlier one.
	messageFirstReadInfo ReadInfo
	awaitsFirstRead      bool
	readErr              error // the error of the last read from the socket
}

func newStreamConn(s *tcpSocket, secure, blockingWrites bool) *streamConn {
	c := &streamConn{Conn: s.conn, socket: s, handshake: newHandshakeState(s.listener.handshakeLimiter), usesTLS: secure, blockingWrites: blockingWrites, awaitsFirstRead: true}
	s.remainingReadBytes.Store(maxHandshakeBytes)
	return c
}

// liftHandshakeReadLimit lifts the read limit for handshakes. It is called after the TLS handshake, or when an HTTP
// request has begun. From then on the caller limits what is read.
func (c *streamConn) liftHandshakeReadLimit() {
	c.socket.remainingReadBytes.Store(math.MaxInt64)
	c.handshake.finish()
	c.socket.listener.limits.pending.moveToBackOfEvictionOrder(c.socket)
}

// beginMessage makes the next read count as the first read of a new message (see messageFirstReadInfo).
func (c *streamConn) beginMessage() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.awaitsFirstRead = true
}

// messageReadInfo describes the first read of the message that began with beginMessage.
func (c *streamConn) messageReadInfo() ReadInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.messageFirstReadInfo
}

// preferSocketError returns the socket's read error if there is one behind err, and otherwise err.
func (c *streamConn) preferSocketError(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil && c.readErr != nil {
		return c.readErr
	}
	return err
}

// isHandshakeAbandoned reports whether the client has hung up in the middle of its TLS handshake. Clients
// give up on a busy server, and computing the keys for their abandoned handshakes would keep the server busy.
func (c *streamConn) isHandshakeAbandoned() (hungUp bool) {
	return c.usesTLS && c.handshake.holdsLimiterSlot.Load() && c.socket.Control(func(fd int) { hungUp = isAtEOF(uintptr(fd)) }) && hungUp
}

// Read reads from the socket. A TLS handshake needs a slot of the handshake limiter only while it computes.
// So Read releases the slot before it waits for data, and acquires a slot again once data has arrived.
func (c *streamConn) Read(b []byte) (int, error) {
	c.handshake.releaseSlot()
	n, m, err := c.socket.read(b)
	if err == nil {
		var postponed bool
		if postponed, err = c.handshake.acquireSlot(); postponed {
			_ = c.SetReadDeadline(c.handshake.connectDeadline)
		}
	}
	if err == nil && c.isHandshakeAbandoned() {
		err = errClientHungUp
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readErr = err
	switch {
	case err != nil:
	case c.awaitsFirstRead:
		c.messageFirstReadInfo, c.awaitsFirstRead = m, false
	default:
		c.messageFirstReadInfo.Trusted = c.messageFirstReadInfo.Trusted && m.Trusted
	}
	return n, err
}

func (c *streamConn) Write(b []byte) (int, error) {
	c.handshake.markNeedsNoMoreSlots()
	if c.blockingWrites {
		return c.Conn.Write(b)
	}
	if err := c.socket.Write(b); err != nil {
		return 0, err
	}
	return len(b), nil
}

// Close closes the connection.
func (c *streamConn) Close() error {
	c.handshake.releaseSlot()
	c.socket.close()
	return nil
}
