package lasthop

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/buffers"
)

const (
	// resetCheckInterval is how often Join looks for a reset of the client that no read or write has met.
	resetCheckInterval = 250 * time.Millisecond
	// maxFlushTime limits the wait for the acknowledgement of data that a reset would discard.
	maxFlushTime = time.Second
	bufferSize   = 8 << 10
)

// Join copies bytes, FINs and resets between a client's connection and that of a Path, and closes both in the end. Both
// get a reset when ctx ends. observe sees all bytes before they are passed on, from one goroutine for each direction. It
// must not keep the slice.
func Join(ctx context.Context, client, app *buffers.Conn, observe func(data []byte, isFromApp bool)) {
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	_ = client.SetLinger(0) // it fails only if the connection is closed
	from, to := &side{Conn: client}, &side{Conn: app}
	closeBoth := func() { _, _ = client.Close(), app.Close() } // the copies end with them
	context.AfterFunc(ctx, closeBoth)
	from.callOnError(ctx, abort)
	var upload sync.WaitGroup
	upload.Go(func() {
		// After a failed write, the application's answer may still wait to be read.
		if from.passTo(to, func(data []byte) { observe(data, false) }) != nil {
			abort()
		}
	})
	if to.passTo(from, func(data []byte) { observe(data, true) }) != nil {
		from.flush(ctx)
		abort()
	}
	upload.Wait()
	to.flush(ctx)
	if ctx.Err() == nil {
		_ = client.SetLinger(-1) // the kernel delivers the rest of the answer
	}
	closeBoth()
}

var copyBuffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// side is one of the two connections of Join.
type side struct {
	*buffers.Conn
	// isFinished is true once Join has nothing more to write to the connection, and sends its FIN.
	isFinished atomic.Bool
}

// passTo copies until this side ends, or a write fails. It returns an error if this side was reset.
func (s *side) passTo(other *side, observe func([]byte)) error {
	buffer := copyBuffers.Get().(*[bufferSize]byte)
	defer copyBuffers.Put(buffer)
	for {
		n, err := s.Read(buffer[:])
		switch {
		case n > 0:
			observe(buffer[:n])
			if _, err := other.Write(buffer[:n]); err != nil {
				return nil // the copy in the other direction meets the reset, too
			}
		case !errors.Is(err, io.EOF):
			return err
		// The kernel reports a reset only once. If a write has met it, the read looks like a FIN.
		case s.isClosed() && !s.isFinished.Load():
			return unix.ECONNRESET
		default:
			other.isFinished.Store(true)
			_ = other.CloseWrite() // it fails only after a reset
			return nil
		}
	}
}

// callOnError calls f once the connection was reset, unless ctx ends first. It needs no goroutine while it waits.
func (s *side) callOnError(ctx context.Context, f func()) {
	time.AfterFunc(resetCheckInterval, func() {
		switch {
		case ctx.Err() != nil:
		case s.hasError():
			f()
		default:
			s.callOnError(ctx, f)
		}
	})
}

// flush waits until the peer has acknowledged all data, or has gone. The kernel has no event for that.
func (s *side) flush(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, maxFlushTime)
	defer cancel()
	for wait := time.Millisecond; s.Unacknowledged() > 0 && !s.isClosed() && timing.Sleep(ctx, wait) == nil; {
		wait *= 2
	}
}

func (s *side) isClosed() bool { return IsOver(s.TCPConn) }

// hasError reports whether the connection was reset. Unlike a read, it sees that behind unread data, and after a FIN.
func (s *side) hasError() bool { return s.isClosed() && (!s.isFinished.Load() || s.hasPendingError()) }

func (s *side) hasPendingError() bool {
	return holds(s.TCPConn, func(fd int) bool {
		events := []unix.PollFd{{Fd: int32(fd)}}
		_, err := unix.Poll(events, 0)
		return err == nil && events[0].Revents&unix.POLLERR != 0
	})
}

// IsOver reports whether a connection was reset, or has ended in both directions.
func IsOver(c *net.TCPConn) bool {
	return !holds(c, func(fd int) bool {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		return err == nil && info.State != unix.BPF_TCP_CLOSE
	})
}

// holds tests a socket. It returns false if the connection has no descriptor any more.
func holds(c *net.TCPConn, test func(fd int) bool) (result bool) {
	raw, err := c.SyscallConn()
	return err == nil && raw.Control(func(fd uintptr) { result = test(int(fd)) }) == nil && result
}
