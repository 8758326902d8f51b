package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// tlsLoopTransport serves MQTT over TLS. A goroutine performs the handshake, and then an event loop takes the
// connection. Without a goroutine for each connection, a client takes 8.5 KB instead of 19.5 KB, and a ping
// 22 µs of CPU time instead of 31 µs.
type tlsLoopTransport struct {
	tlsStreamTransport
	loops *eventLoopGroup
}

// listenTLS uses event loops unless Config.Loops is negative.
func (l *Listeners) listenTLS(listener *tcpListener) (listenerTransport, error) {
	streams := tlsStreamTransport{listener, l.tlsConfigFor()}
	if l.cfg.Loops < 0 {
		return &streams, nil
	}
	group, err := newEventLoopGroup(listener)
	if err != nil {
		return nil, err
	}
	return &tlsLoopTransport{streams, group}, nil
}

func (t *tlsLoopTransport) Close() error { return t.loops.Close() }

// Run stops the loops only after the last handshake, because each handshake hands its connection to a loop.
func (t *tlsLoopTransport) Run(ctx context.Context, accept acceptFunc) error {
	group, ctx := errgroup.WithContext(ctx)
	loops, stop := context.WithCancel(context.WithoutCancel(ctx))
	group.Go(func() error {
		defer stop()
		return t.serveEach(ctx, t.handshakeAndHandOver)
	})
	group.Go(func() error { return t.loops.Run(loops, accept) })
	return group.Wait()
}

// handshakeAndHandOver performs a connection's TLS handshake, and hands the connection over to an event loop.
func (t *tlsLoopTransport) handshakeAndHandOver(s *tcpSocket) {
	h := newStreamConn(s, true, false)
	_ = s.conn.SetReadDeadline(h.handshake.connectDeadline)
	c := &loopConn{extras: &connExtras{admission: s.admission, underlying: underlyingConn{Conn: h}}}
	c.extras.tls = tls.Server(&c.extras.underlying, t.tlsConfig)
	err := c.extras.tls.Handshake()
	h.markEstablished()
	if err == nil && s.Unsent() > 0 {
		err = errClientTooSlow
	}
	if err == nil {
		err = c.takeFromRuntime(h)
	}
	if err != nil {
		t.countHandshakeFailure(s, err)
		return
	}
	s.closeAfterHandOver()
	to := t.loops.leastLoaded(t.loops.eventLoops[0])
	c.loop = to
	to.connCount.Add(1)
	to.post(func() {
		to.connCount.Add(-1)
		// After replaceConn, other goroutines can close c, which only works once c is registered with the
		// loop.
		if !to.limits.pending.replaceConn(s, c) { // the connection was closed, perhaps evicted by a newer one
			unix.Close(int(c.fd))
			to.release(c.admission())
			return
		}
		to.registerConn(c, h.handshake.connectDeadline)
		to.readInfo.Last = hasHungUp(c.fd)
		to.readConn(c)
		to.readInfo.Last = false
	})
}

// takeFromRuntime takes the descriptor from the Go runtime. The last read may have brought more
// than the end of the handshake.
func (c *loopConn) takeFromRuntime(h *streamConn) error {
	fd := -1
	var dupErr error
	if err := h.socket.raw.Control(func(own uintptr) { fd, dupErr = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) }); err != nil || dupErr != nil {
		return fmt.Errorf("hand over: %w", errors.Join(err, dupErr))
	}
	c.fd, c.drainedEpoch = int32(fd), uint32(h.socket.drainedAtGap+1)
	c.extras.underlying = underlyingConn{loopConn: c, lastRead: h.firstRead}
	return nil
}

// maxTLSRecordsPerRead is how many TLS records of one connection are handled before others are read.
const maxTLSRecordsPerRead = 16

// readTLS is readConn for a connection with TLS.
func (l *eventLoop) readTLS(c *loopConn) {
	x, batchInfo := c.extras, l.readInfo
	x.underlying.drained = false
	if batchInfo.Last && !c.hasSession {
		l.readTLSUntilEOF(c)
		return
	}
	for range maxTLSRecordsPerRead {
		n, err := x.tls.Read(l.readBufferFor(c))
		if n > 0 {
			l.readInfo = x.underlying.lastRead // use the ReadInfo of the socket read that brought these bytes
			l.feedPeer(c, l.buf[:n])
			l.readInfo = batchInfo
		}
		switch {
		case c.isClosed, c.readsSuspended, errors.Is(err, errWouldBlock):
			return
		case err != nil:
			l.closeConn(c)
			return
		}
	}
	l.readAgain = append(l.readAgain, c)
}

// readTLSUntilEOF reads everything from a client that hung up before it had connected, so that its Peer sees
// that nothing follows.
func (l *eventLoop) readTLSUntilEOF(c *loopConn) {
	b, buffered, batchInfo := l.readBufferFor(c), 0, l.readInfo
	var err error
	for err == nil && buffered < len(b) {
		var n int
		n, err = c.extras.tls.Read(b[buffered:])
		buffered += n
	}
	if buffered > 0 {
		l.readInfo = c.extras.underlying.lastRead
		l.readInfo.Last = buffered < len(b)
		l.feedPeer(c, b[:buffered])
		l.readInfo = batchInfo
	}
	l.readAgain = append(l.readAgain, c)
}

// underlyingConn is the connection beneath crypto/tls. It uses the blocking streamConn during the handshake,
// and the non-blocking loopConn afterwards.
type underlyingConn struct {
	net.Conn           // nil once a loop has the connection
	loopConn *loopConn // nil until an event loop has the connection
	// drained reports that the socket was read empty since readTLS began.
	drained bool
	// lastRead describes the last read from the socket, which completed all the records that crypto/tls still
	// buffers.
	lastRead ReadInfo
}

// errWouldBlock means that the socket has no more data. It is a temporary error, so crypto/tls keeps the
// incomplete record that it has read.
var errWouldBlock net.Error = wouldBlockError{}

type wouldBlockError struct{}

func (wouldBlockError) Error() string   { return "there is nothing more to read" }
func (wouldBlockError) Timeout() bool   { return true }
func (wouldBlockError) Temporary() bool { return true }

func (b *underlyingConn) Read(p []byte) (int, error) {
	if b.loopConn == nil {
		h := b.Conn.(*streamConn)
		h.beginMessage() // so that firstRead describes the latest read
		return h.Read(p)
	}
	if b.drained {
		return 0, errWouldBlock
	}
	n, errno := rawRead(b.loopConn.fd, p)
	now := b.loopConn.loop.readInfo
	gaps := now.Stamp.Gaps + 1
	switch {
	case errno == unix.EAGAIN:
		b.drained, b.loopConn.drainedEpoch = true, gaps
		return 0, errWouldBlock
	case errno != 0:
		return 0, errno
	case n == 0:
		return 0, io.EOF
	}
	b.lastRead = now
	b.lastRead.Trusted = b.loopConn.drainedEpoch == gaps
	if n < len(p) {
		b.drained, b.loopConn.drainedEpoch = true, gaps
	}
	return n, nil
}

func (b *underlyingConn) Write(p []byte) (int, error) {
	if b.loopConn == nil {
		return b.Conn.Write(p)
	}
	if err := b.loopConn.writeRaw(p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// SetWriteDeadline does nothing, because writing never waits. crypto/tls calls it.
func (*underlyingConn) SetWriteDeadline(time.Time) error { return nil }
