package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"os"
	"time"

	"github.com/rollcall-dev/rollcall/server/refusals"
)

// idleReadBufferSize is the size of the read buffer of an idle connection that a goroutine serves, in bytes.
const idleReadBufferSize = 256

// streamReader reads the bytes that a client sends, with their ReadInfo.
type streamReader interface {
	read(b []byte) (int, ReadInfo, error)
}

// tcpStreamTransport serves MQTT over TCP with a goroutine for each connection.
type tcpStreamTransport struct{ *tcpListener }

func (p tcpStreamTransport) Run(ctx context.Context, accept acceptFunc) error {
	return p.serveEach(ctx, func(s *tcpSocket) {
		_ = s.conn.SetReadDeadline(time.Now().Add(ConnectWithin))
		serveStream(s, s, s, accept)
	})
}

// tlsStreamTransport serves MQTT over TLS with a goroutine for each connection.
type tlsStreamTransport struct {
	*tcpListener
	tlsConfig *tls.Config
}

func (t *tlsStreamTransport) Run(ctx context.Context, accept acceptFunc) error {
	return t.serveEach(ctx, func(s *tcpSocket) {
		c, secure, err := t.handshake(s)
		if err == nil {
			serveStream(s, &tlsReader{secure, c}, &tlsLink{s, secure}, accept)
		}
	})
}

// handshake performs a connection's TLS handshake, and counts a failure.
func (t *tlsStreamTransport) handshake(s *tcpSocket) (*streamConn, *tls.Conn, error) {
	c := newStreamConn(s, true, false)
	_ = s.conn.SetReadDeadline(c.handshake.connectDeadline)
	secure := tls.Server(c, t.tlsConfig)
	err := secure.Handshake()
	c.liftHandshakeReadLimit()
	t.countHandshakeFailure(s, err)
	return c, secure, err
}

// countHandshakeFailure counts a failed handshake, unless the server itself ended the connection.
func (t *tlsStreamTransport) countHandshakeFailure(s *tcpSocket, err error) {
	if err != nil && !s.admission.wasProxyHeaderRefused() && !s.isClosingGracefully.Load() {
		t.cfg.Refusals.Closed(refusals.TLS, s.Remote(), "error", err)
	}
}

// serveStream passes what a client sends to its Peer, until the connection ends.
func serveStream(s *tcpSocket, reader streamReader, link Link, accept acceptFunc) {
	p := accept(link)
	defer p.Gone()
	buf, buffered, connected := make([]byte, idleReadBufferSize), 0, false
	for {
		n, m, err := reader.read(buf[buffered:])
		if err != nil {
			if !connected && errors.Is(err, os.ErrDeadlineExceeded) && !s.isClosingGracefully.Load() {
				s.listener.cfg.Refusals.Closed(refusals.Timeout, s.Remote())
				link.Finish()
			}
			break
		}
		buffered += n
		used, ok := p.Feed(buf[:buffered], m)
		s.listener.cfg.Observe(time.Since(m.Read))
		if !ok {
			break
		}
		if !connected && p.Connected() {
			connected = true
			s.listener.limits.pending.remove(s)
			_ = s.conn.SetReadDeadline(time.Time{})
			if s.isClosingGracefully.Load() { // Finish was called concurrently, and the read deadline that it set was just cleared
				_ = s.conn.SetReadDeadline(time.Now().Add(FinishWithin))
			}
		}
		buffered = copy(buf, buf[used:buffered])
		buf = resizeBuffer(buf, buffered)
	}
	discardInput(reader, buf)
}

// resizeBuffer grows buf if it is full, and shrinks it if it is large and nearly empty.
func resizeBuffer(buf []byte, buffered int) []byte {
	size := len(buf)
	switch {
	case buffered == len(buf):
		size *= 2
	case buffered <= idleReadBufferSize/2 && len(buf) > 4*idleReadBufferSize:
		size = idleReadBufferSize
	default:
		return buf
	}
	resized := make([]byte, size)
	copy(resized, buf[:buffered])
	return resized
}

// discardInput reads and discards data until the client closes the connection, or the deadline set by Finish
// passes. Closing a socket with unread data would reset the connection, and the client might miss the last
// response.
func discardInput(reader streamReader, buf []byte) {
	for total := 0; total < 1<<16; {
		n, _, err := reader.read(buf)
		if err != nil {
			return
		}
		total += n
	}
}

// tlsReader is the streamReader of a TLS connection.
type tlsReader struct {
	conn       *tls.Conn
	underlying *streamConn
}

func (t *tlsReader) read(b []byte) (int, ReadInfo, error) {
	t.underlying.beginMessage()
	n, err := t.conn.Read(b)
	if n > 0 {
		err = nil // the next read returns the error again
	}
	return n, t.underlying.messageReadInfo(), err
}

// tlsLink writes to a TLS connection.
type tlsLink struct {
	*tcpSocket
	conn *tls.Conn
}

func (l *tlsLink) Write(b []byte) error {
	_, err := l.conn.Write(b)
	return err
}

func (l *tlsLink) Finish() {
	if l.conn.CloseWrite() != nil {
		l.Abort()
		return
	}
	l.tcpSocket.Finish()
}

func (l *tlsLink) TLS() *tls.ConnectionState {
	state := l.conn.ConnectionState()
	return &state
}
