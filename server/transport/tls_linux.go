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
		return t.serveEach(ctx, t.handshakeAndPassToLoop)
	})
	group.Go(func() error { return t.loops.Run(loops, accept) })
	return group.Wait()
}

// handshakeAndPassToLoop performs a connection's TLS handshake, and hands the connection over to an event loop.
func (t *tlsLoopTransport) handshakeAndPassToLoop(s *tcpSocket) {
	h := newStreamConn(s, true, false)
	_ = s.conn.SetReadDeadline(h.handshake.connectDeadline)
	c := &loopConn{optionalState: &optionalConnState{admission: s.admission, tlsUnderlyingConn: tlsUnderlyingConn{Conn: h}}}
	c.optionalState.tls = tls.Server(&c.optionalState.tlsUnderlyingConn, t.tlsConfig)
	err := c.optionalState.tls.Handshake()
	h.liftHandshakeReadLimit()
	if err == nil && s.Unsent() > 0 {
		err = errClientTooSlow
	}
	if err == nil {
		err = c.takeOverSocketFD(h)
	}
	if err != nil {
		t.countHandshakeFailure(s, err)
		return
	}
	s.closeAfterLoopTakeover()
	to := t.loops.leastLoadedLoop(t.loops.eventLoops[0])
	c.loop = to
	to.connCount.Add(1)
	to.runOnLoop(func() {
		to.connCount.Add(-1)
		// After replaceConn, other goroutines can close c, which only works once c is registered with the
		// loop.
		if !to.limits.pending.replaceConn(s, c) { // the connection was closed, perhaps evicted by a newer one
			unix.Close(int(c.fd))
			to.release(c.admission())
			return
		}
		to.registerConn(c, h.handshake.connectDeadline)
		to.batchReadInfo.Last = hasHungUp(c.fd)
		to.readConn(c)
		to.batchReadInfo.Last = false
	})
}

// takeOverSocketFD duplicates the socket's descriptor, so that an event loop can poll it instead of the Go
// runtime. It keeps the time of the last read, because that read may have included data after the handshake.
func (c *loopConn) takeOverSocketFD(h *streamConn) error {
	fd := -1
	var dupErr error
	if err := h.socket.rawConn.Control(func(own uintptr) { fd, dupErr = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) }); err != nil || dupErr != nil {
		return fmt.Errorf("hand over: %w", errors.Join(err, dupErr))
	}
	c.fd, c.stallEpochAtLastDrain = int32(fd), uint32(h.socket.stallCountAtLastDrain+1)
	c.optionalState.tlsUnderlyingConn = tlsUnderlyingConn{loopConn: c, lastRead: h.messageFirstReadInfo}
	return nil
}

// maxTLSRecordsPerRead is how many TLS records of one connection are handled before others are read.
const maxTLSRecordsPerRead = 16

// readTLS reads and decrypts data from a TLS connection, and passes it to the connection's Peer.
func (l *eventLoop) readTLS(c *loopConn) {
	x, batchInfo := c.optionalState, l.batchReadInfo
	x.tlsUnderlyingConn.socketDrained = false
	if batchInfo.Last && !c.hasSession {
		l.readTLSUntilEOF(c)
		return
	}
	for range maxTLSRecordsPerRead {
		n, err := x.tls.Read(l.readBufferFor(c))
		if n > 0 {
			l.batchReadInfo = x.tlsUnderlyingConn.lastRead // use the ReadInfo of the socket read that brought these bytes
			l.deliverToPeer(c, l.sharedReadBuf[:n])
			l.batchReadInfo = batchInfo
		}
		switch {
		case c.isClosed, c.readsSuspended, errors.Is(err, errWouldBlock):
			return
		case err != nil:
			l.closeConn(c)
			return
		}
	}
	l.connsToReadAgain = append(l.connsToReadAgain, c)
}

// readTLSUntilEOF reads all remaining data from a client that hung up before it had a session, so that the
// Peer can be told that the data is the client's last.
func (l *eventLoop) readTLSUntilEOF(c *loopConn) {
	b, buffered, batchInfo := l.readBufferFor(c), 0, l.batchReadInfo
	var err error
	for err == nil && buffered < len(b) {
		var n int
		n, err = c.optionalState.tls.Read(b[buffered:])
		buffered += n
	}
	if buffered > 0 {
		l.batchReadInfo = c.optionalState.tlsUnderlyingConn.lastRead
		l.batchReadInfo.Last = buffered < len(b)
		l.deliverToPeer(c, b[:buffered])
		l.batchReadInfo = batchInfo
	}
	l.connsToReadAgain = append(l.connsToReadAgain, c)
}

// tlsUnderlyingConn is the connection beneath crypto/tls. It uses the blocking streamConn during the handshake,
// and the non-blocking loopConn afterwards.
type tlsUnderlyingConn struct {
	net.Conn           // nil once a loop has the connection
	loopConn *loopConn // nil until an event loop has the connection
	// socketDrained reports that the socket was read empty since readTLS began.
	socketDrained bool
	// lastRead describes the last read from the socket. Any complete TLS records that crypto/tls still
	// buffers are dated by this read.
	lastRead ReadInfo
}

// errWouldBlock means that the socket has no more data. It is a temporary error, so crypto/tls keeps the
// incomplete record that it has read.
var errWouldBlock net.Error = wouldBlockError{}

type wouldBlockError struct{}

func (wouldBlockError) Error() string   { return "there is nothing more to read" }
func (wouldBlockError) Timeout() bool   { return true }
func (wouldBlockError) Temporary() bool { return true }

func (b *tlsUnderlyingConn) Read(p []byte) (int, error) {
	if b.loopConn == nil {
		h := b.Conn.(*streamConn)
		h.beginMessage() // so that messageFirstReadInfo describes the latest read
		return h.Read(p)
	}
	if b.socketDrained {
		return 0, errWouldBlock
	}
	n, errno := rawRead(b.loopConn.fd, p)
	now := b.loopConn.loop.batchReadInfo
	gaps := now.Stamp.Gaps + 1
	switch {
	case errno == unix.EAGAIN:
		b.socketDrained, b.loopConn.stallEpochAtLastDrain = true, gaps
		return 0, errWouldBlock
	case errno != 0:
		return 0, errno
	case n == 0:
		return 0, io.EOF
	}
	b.lastRead = now
	b.lastRead.Trusted = b.loopConn.stallEpochAtLastDrain == gaps
	if n < len(p) {
		b.socketDrained, b.loopConn.stallEpochAtLastDrain = true, gaps
	}
	return n, nil
}

func (b *tlsUnderlyingConn) Write(p []byte) (int, error) {
	if b.loopConn == nil {
		return b.Conn.Write(p)
	}
	if err := b.loopConn.writeRaw(p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// SetWriteDeadline does nothing, because writing never waits. crypto/tls calls it.
func (*tlsUnderlyingConn) SetWriteDeadline(time.Time) error { return nil }
