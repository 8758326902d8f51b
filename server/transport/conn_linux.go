package transport

import (
	"crypto/tls"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/server/refusals"
)

// loopConn is one connection of an event loop, and its client's Link. There is one for every client, so it is
// kept small: 80 bytes.
type loopConn struct {
	loop *eventLoop
	peer Peer
	// partialPacket holds the received bytes that the Peer hasn't consumed yet, or is nil if there are none.
	partialPacket *[]byte
	optionalState *optionalConnState // nil for most connections
	slot          int32

	// Only the loop's goroutine uses the fields from generation to discardedReads.

	generation uint32
	// stallEpochAtLastDrain detects stale data: if this process stalled after the socket was last emptied,
	// the next bytes may be old. The value is the process's stall count at that time plus 1, or 0 if the
	// socket was never emptied.
	stallEpochAtLastDrain uint32
	isClosed              bool
	readsSuspended        bool // true while Link.Aside checks the first packet in the background
	hasSession            bool
	discardedReads        uint8 // counts the reads since the Peer refused more data

	sendBuffer
}

// optionalConnState holds the state that only some connections need: those of a listener with limits, and those with
// TLS.
type optionalConnState struct {
	admission         *connAdmission
	tls               *tls.Conn // nil without TLS
	tlsUnderlyingConn tlsUnderlyingConn
}

// Write implements Link.
func (c *loopConn) Write(b []byte) error {
	if c.optionalState != nil && c.optionalState.tls != nil {
		_, err := c.optionalState.tls.Write(b)
		return err
	}
	return c.writeRaw(b)
}

// writeRaw sends bytes to the socket, bypassing TLS.
func (c *loopConn) writeRaw(b []byte) error {
	_, err := c.sendBuffer.write(c, b) // an epoll event wakes the loop when the kernel can take the rest
	return err
}

func (c *loopConn) writeNonblocking(b []byte) (int, error) {
	n, errno := rawWrite(c.fd, b)
	switch errno {
	case 0:
		return n, nil
	case unix.EAGAIN:
		return 0, nil
	}
	return 0, errno
}

func (c *loopConn) closeWrite() error { return unix.Shutdown(int(c.fd), unix.SHUT_WR) }

// Finish implements Link.
func (c *loopConn) Finish() {
	c.loop.limits.pending.remove(c)
	if c.optionalState != nil && c.optionalState.tls != nil && c.optionalState.tls.CloseWrite() != nil || !c.sendBuffer.closeWriteAfterFlush(c) {
		c.Abort()
		return
	}
	c.loop.runOnLoop(func() {
		c.loop.closeDeadlines = append(c.loop.closeDeadlines, c.newDeadline(time.Now().Add(FinishWithin)))
	})
}

// Abort implements Link.
func (c *loopConn) Abort() {
	c.mu.Lock()
	c.writeClosed = true
	if !c.fdClosed {
		setResetOnClose(int(c.fd))
	}
	c.mu.Unlock()
	c.loop.runOnLoop(func() { c.loop.closeConn(c) })
}

// setResetOnClose makes closing a socket send a TCP reset.
func setResetOnClose(fd int) {
	_ = unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
}

// Aside implements Link.
func (c *loopConn) Aside(work, done func()) {
	c.readsSuspended = true
	l, m := c.loop, c.loop.batchReadInfo
	l.limits.pending.protectFromEviction(c)
	l.workers.submit(func() {
		work()
		l.runOnLoop(func() { l.resumeAfterBackgroundWork(c, m, done) })
	})
}

// Remote implements Link.
func (c *loopConn) Remote() string {
	if a := c.admission().clientAddrFromProxy(); a != "" {
		return a
	}
	var from netip.AddrPort
	if !c.Control(func(fd int) { from = peerAddr(fd) }) || !from.IsValid() {
		return ""
	}
	return from.String()
}

// TLS implements Link.
func (c *loopConn) TLS() *tls.ConnectionState {
	if c.optionalState == nil || c.optionalState.tls == nil {
		return nil
	}
	state := c.optionalState.tls.ConnectionState()
	return &state
}

// WebSocket implements Link.
func (c *loopConn) WebSocket() bool { return false }

// Exceeded implements Link.
func (c *loopConn) Exceeded() refusals.Reason { return c.admission().exceededLimitReason() }

// Control implements Link.
func (c *loopConn) Control(f func(fd int)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.fdClosed {
		f(int(c.fd))
	}
	return !c.fdClosed
}

func (c *loopConn) admission() *connAdmission {
	if c.optionalState == nil {
		return nil
	}
	return c.optionalState.admission
}

func (c *loopConn) newDeadline(due time.Time) connDeadline {
	return connDeadline{c.slot, c.generation, due.Sub(c.loop.startedAt)}
}

// closeFD closes the socket's descriptor, unless it is closed already.
func (c *loopConn) closeFD() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.fdClosed {
		c.fdClosed = true
		c.unsent.Store(nil)
		unix.Close(int(c.fd))
	}
}
