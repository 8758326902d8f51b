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

	"github.com/rollcall-dev/rollcall/internal/server/proxyproto"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
)

// doubtAfterGap is how long after a stop of this process new connections may still have
// waited in the kernel since before the stop.
const doubtAfterGap = 5 * time.Second

// socket is a TCP connection that a goroutine reads. It is also the Link of a client that
// uses plain TCP. The Links for TLS and WebSocket embed it.
type socket struct {
	at   *listener
	conn *net.TCPConn
	raw  syscall.RawConn
	outbox
	entry *entry // nil: its listener has no limits
	// finishing: Finish was called.
	finishing atomic.Bool
	once      sync.Once // for close and release

	// What follows belongs to the reader, except left.

	// left is how many more bytes may be read.
	left atomic.Int64
	// emptied is the number of this process's stops when nothing was left to read; -1: there
	// was always something.
	emptied int64
	preface []byte // an incomplete PROXY protocol header
	attempt func(fd uintptr) bool
	buf     []byte // arguments and results of attempt
	n       int
	err     error
	m       Moment
}

func newSocket(at *listener, c *net.TCPConn, raw syscall.RawConn, e *entry) *socket {
	s := &socket{at: at, conn: c, raw: raw, entry: e, emptied: -1}
	s.attempt = s.tryRead // one closure for the life of the connection
	s.left.Store(math.MaxInt64)
	if now := at.cfg.Clock.Stamp(); fresh(now, at.cfg.Clock) {
		s.emptied = int64(now.Gaps)
	}
	return s
}

// fresh reports whether a connection that is accepted now can't have waited since before the
// last stop of this process.
func fresh(now session.Stamp, clock *session.Clock) bool {
	return now.Gaps == 0 || now.Tick-clock.LastGapEnd() > session.Ticks(doubtAfterGap)
}

// read waits for bytes from the client. A PROXY protocol header isn't among them.
func (s *socket) read(b []byte) (int, Moment, error) {
	if e := s.entry; e != nil && (e.awaitsHeader || e.err != nil) {
		if err := s.header(e); err != nil {
			return 0, Moment{}, err
		}
	}
	left := s.left.Load()
	if left <= 0 {
		return 0, Moment{}, errTooMuch
	}
	n, m, err := s.receive(b[:min(int64(len(b)), left)])
	s.left.Add(int64(-n))
	return n, m, err
}

// header reads the PROXY protocol header, and nothing behind it.
func (s *socket) header(e *entry) error {
	for e.awaitsHeader && e.err == nil {
		have := len(s.preface)
		s.preface = append(s.preface, make([]byte, proxyproto.BytesNeeded(s.preface))...)
		n, _, err := s.receive(s.preface[have:])
		s.preface = s.preface[:have+n]
		if err != nil {
			return err
		}
		_, _ = e.header(s.preface, s.conn.RemoteAddr().String()) // sets e.err
	}
	s.preface = nil
	if e.err != nil { // net/http doesn't answer a connection with such an error
		return &net.OpError{Op: "read", Net: "tcp", Err: e.err}
	}
	return nil
}

func (s *socket) receive(b []byte) (int, Moment, error) {
	s.buf = b
	if err := s.raw.Read(s.attempt); err != nil {
		return 0, Moment{}, err
	}
	if s.err != nil {
		return 0, Moment{}, s.err
	}
	if s.n <= 0 {
		return 0, Moment{}, io.EOF
	}
	s.m.Trusted = s.emptied == int64(s.m.Stamp.Gaps)
	s.m.Read = time.Now()
	return s.n, s.m, nil
}

// tryRead reads once. If it returns false, the runtime calls it again when there is more.
func (s *socket) tryRead(fd uintptr) bool {
	s.m.Stamp, s.m.Revision = s.at.cfg.Clock.Stamp(), s.at.cfg.Revision()
	if s.n, s.err = readNow(fd, s.buf); errors.Is(s.err, syscall.EAGAIN) {
		s.emptied = int64(s.m.Stamp.Gaps)
		return false
	}
	return true
}

// Write implements Link.
func (s *socket) Write(b []byte) error {
	wait, err := s.outbox.write(s, b)
	if wait {
		go func() { // it ends at the latest when the connection is closed
			_ = s.raw.Write(func(uintptr) bool { return s.outbox.flush(s) })
		}()
	}
	return err
}

func (s *socket) send(b []byte) (n int, err error) {
	if closed := s.raw.Control(func(fd uintptr) { n, err = writeNow(fd, b) }); closed != nil {
		return 0, closed
	}
	if errors.Is(err, syscall.EAGAIN) {
		err = nil
	}
	return max(n, 0), err
}

func (s *socket) closeWrite() error { return s.conn.CloseWrite() }

// Finish implements Link.
func (s *socket) Finish() {
	if s.lastRead(); !s.outbox.finish(s) {
		s.Abort()
	}
}

// lastRead limits how long the connection is still read.
func (s *socket) lastRead() {
	s.at.limits.pending.end(s)
	s.finishing.Store(true)
	_ = s.conn.SetReadDeadline(time.Now().Add(FinishWithin))
}

// Abort implements Link.
func (s *socket) Abort() {
	_ = s.conn.SetLinger(0)
	_ = s.conn.Close()
}

// Aside implements Link. The connection has a goroutine of its own, which may block.
func (s *socket) Aside(work, done func()) {
	s.at.limits.pending.keep(s)
	work()
	done()
}

// Remote implements Link.
func (s *socket) Remote() string {
	if a := s.entry.remote(); a != "" {
		return a
	}
	return s.conn.RemoteAddr().String()
}

// TLS implements Link.
func (s *socket) TLS() *tls.ConnectionState { return nil }

// WebSocket implements Link.
func (s *socket) WebSocket() bool { return false }

// Exceeded implements Link.
func (s *socket) Exceeded() refusals.Reason { return s.entry.limit() }

// Control implements Link.
func (s *socket) Control(f func(fd int)) bool {
	return s.raw.Control(func(fd uintptr) { f(int(fd)) }) == nil
}

// close closes the connection and stops counting it.
func (s *socket) close() {
	_ = s.conn.Close()
	s.once.Do(func() {
		s.at.limits.pending.end(s)
		s.at.leave(s.entry)
	})
}

// release closes this descriptor of a connection that somebody else carries on and counts.
func (s *socket) release() {
	s.once.Do(func() {})
	_ = s.conn.Close()
}
