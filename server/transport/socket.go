package transport

import (
	"crypto/tls"
	"errors"
	"io"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
)

// staleAcceptWindowAfterStall is how long after a stall of this process newly accepted connections are
// treated as possibly stale. They may have waited in the kernel's accept queue during the stall.
const staleAcceptWindowAfterStall = 5 * time.Second

// tcpSocket is a TCP connection that a goroutine reads. It is also the Link of a client that
// uses plain TCP. The Links for TLS and WebSocket embed it.
type tcpSocket struct {
	listener *tcpListener
	conn     *net.TCPConn
	rawConn  syscall.RawConn
	sendBuffer
	admission           *connAdmission // nil if the listener has no limits
	isClosingGracefully atomic.Bool
	closeOnce           sync.Once // shared by close and closeAfterLoopTakeover

	// Only the reading goroutine uses the fields below, except remainingReadBytes.

	remainingReadBytes atomic.Int64
	// stallCountAtLastDrain detects stale data: if this process stalled after the socket was last emptied,
	// the next bytes may be old. The value is the process's stall count at that time, or -1 if the socket was
	// never emptied.
	stallCountAtLastDrain int64
	partialProxyHeader    []byte
	tryReadFunc           func(fd uintptr) bool
	readBuf               []byte // arguments and results of tryRead
	lastReadBytes         int
	readErr               error
	readInfo              ReadInfo
}

func newTCPSocket(listener *tcpListener, c *net.TCPConn, raw syscall.RawConn, e *connAdmission) *tcpSocket {
	s := &tcpSocket{listener: listener, conn: c, rawConn: raw, admission: e, stallCountAtLastDrain: -1}
	s.tryReadFunc = s.tryRead // allocate the method value once, not for every read
	s.remainingReadBytes.Store(math.MaxInt64)
	if now := listener.cfg.Clock.Stamp(); isPastStaleAcceptWindow(now, listener.cfg.Clock) {
		s.stallCountAtLastDrain = int64(now.Gaps)
	}
	return s
}

// isPastStaleAcceptWindow reports whether the last stall of this process is so long ago that a connection accepted
// now must have been opened after it.
func isPastStaleAcceptWindow(now session.Stamp, clock *session.Clock) bool {
	return now.Gaps == 0 || now.Tick-clock.LastGapEnd() > session.Ticks(staleAcceptWindowAfterStall)
}

// read waits for bytes from the client. It consumes a PROXY protocol header first, and doesn't return it.
func (s *tcpSocket) read(b []byte) (int, ReadInfo, error) {
	if e := s.admission; e != nil && (e.awaitsProxyHeader || e.proxyHeaderErr != nil) {
		if err := s.readProxyHeader(e); err != nil {
			return 0, ReadInfo{}, err
		}
	}
	left := s.remainingReadBytes.Load()
	if left <= 0 {
		return 0, ReadInfo{}, errReadLimitExceeded
	}
	n, m, err := s.readFromKernel(b[:min(int64(len(b)), left)])
	s.remainingReadBytes.Add(int64(-n))
	return n, m, err
}

// readProxyHeader reads the PROXY protocol header, and nothing behind it.
func (s *tcpSocket) readProxyHeader(e *connAdmission) error {
	for e.awaitsProxyHeader && e.proxyHeaderErr == nil {
		buffered := len(s.partialProxyHeader)
		s.partialProxyHeader = append(s.partialProxyHeader, make([]byte, remainingProxyHeaderBytes(s.partialProxyHeader))...)
		n, _, err := s.readFromKernel(s.partialProxyHeader[buffered:])
		s.partialProxyHeader = s.partialProxyHeader[:buffered+n]
		if err != nil {
			return err
		}
		_, _ = e.parseProxyHeader(s.partialProxyHeader, s.conn.RemoteAddr().String()) // sets e.proxyHeaderErr
	}
	s.partialProxyHeader = nil
	if e.proxyHeaderErr != nil { // return a read error, so that net/http closes the connection without a response
		return &net.OpError{Op: "read", Net: "tcp", Err: e.proxyHeaderErr}
	}
	return nil
}

func (s *tcpSocket) readFromKernel(b []byte) (int, ReadInfo, error) {
	s.readBuf = b
	if err := s.rawConn.Read(s.tryReadFunc); err != nil {
		return 0, ReadInfo{}, err
	}
	if s.readErr != nil {
		return 0, ReadInfo{}, s.readErr
	}
	if s.lastReadBytes <= 0 {
		return 0, ReadInfo{}, io.EOF
	}
	s.readInfo.Trusted = s.stallCountAtLastDrain == int64(s.readInfo.Stamp.Gaps)
	s.readInfo.Read = time.Now()
	return s.lastReadBytes, s.readInfo, nil
}

// tryRead reads once without blocking. If it returns false, the runtime calls it again when the socket is
// readable.
func (s *tcpSocket) tryRead(fd uintptr) bool {
	s.readInfo.Stamp, s.readInfo.Revision = s.listener.cfg.Clock.Stamp(), s.listener.cfg.Revision()
	s.lastReadBytes, s.readErr = readNonblocking(fd, s.readBuf)
	if errors.Is(s.readErr, syscall.EAGAIN) {
		s.stallCountAtLastDrain = int64(s.readInfo.Stamp.Gaps)
		return false
	}
	return true
}

// Write implements Link.
func (s *tcpSocket) Write(b []byte) error {
	wait, err := s.sendBuffer.write(s, b)
	if wait {
		go func() { // the goroutine ends at the latest when the connection is closed
			_ = s.rawConn.Write(func(uintptr) bool { return s.sendBuffer.flush(s) })
		}()
	}
	return err
}

func (s *tcpSocket) writeNonblocking(b []byte) (n int, err error) {
	if closed := s.rawConn.Control(func(fd uintptr) { n, err = writeNonblocking(fd, b) }); closed != nil {
		return 0, closed
	}
	if errors.Is(err, syscall.EAGAIN) {
		err = nil
	}
	return max(n, 0), err
}

func (s *tcpSocket) closeWrite() error { return s.conn.CloseWrite() }

// Finish implements Link.
func (s *tcpSocket) Finish() {
	s.startGracefulCloseTimeout()
	if !s.sendBuffer.closeWriteAfterFlush(s) {
		s.Abort()
	}
}

// startGracefulCloseTimeout limits how much longer the connection is read, and stops treating it as pending.
func (s *tcpSocket) startGracefulCloseTimeout() {
	s.listener.limits.pending.remove(s)
	s.isClosingGracefully.Store(true)
	_ = s.conn.SetReadDeadline(time.Now().Add(FinishWithin))
}

// Abort implements Link.
func (s *tcpSocket) Abort() {
	_ = s.conn.SetLinger(0)
	_ = s.conn.Close()
}

// Aside implements Link. The connection has a goroutine of its own, which may block.
func (s *tcpSocket) Aside(work, done func()) {
	s.listener.limits.pending.protectFromEviction(s)
	work()
	done()
}

// Remote implements Link.
func (s *tcpSocket) Remote() string {
	if a := s.admission.clientAddrFromProxy(); a != "" {
		return a
	}
	return s.conn.RemoteAddr().String()
}

// TLS implements Link.
func (s *tcpSocket) TLS() *tls.ConnectionState { return nil }

// WebSocket implements Link.
func (s *tcpSocket) WebSocket() bool { return false }

// Exceeded implements Link.
func (s *tcpSocket) Exceeded() refusals.Reason { return s.admission.exceededLimitReason() }

// Control implements Link.
func (s *tcpSocket) Control(f func(fd int)) bool {
	return s.rawConn.Control(func(fd uintptr) { f(int(fd)) }) == nil
}

// close closes the connection and stops counting it.
func (s *tcpSocket) close() {
	_ = s.conn.Close()
	s.closeOnce.Do(func() {
		s.listener.limits.pending.remove(s)
		s.listener.release(s.admission)
	})
}

// closeAfterLoopTakeover closes this descriptor after an event loop has taken over the connection. The connection
// stays counted.
func (s *tcpSocket) closeAfterLoopTakeover() {
	s.closeOnce.Do(func() {})
	_ = s.conn.Close()
}
