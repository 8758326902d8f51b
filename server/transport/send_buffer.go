package transport

import (
	"net"
	"sync"
	"sync/atomic"
)

// sendBuffer writes to a socket without blocking, and buffers the bytes that the kernel doesn't take.
type sendBuffer struct {
	mu sync.Mutex
	// unsent has the bytes that the kernel hasn't taken; nil: none. It changes only while mu is held.
	unsent atomic.Pointer[[]byte]
	fd     int32 // only set for a connection of an event loop
	// writeClosed means that nothing more may be written, and fdClosed that fd is closed. Both are guarded by
	// mu.
	writeClosed, fdClosed bool
}

// socketWriter is the socket that a sendBuffer writes to.
type socketWriter interface {
	// writeNonblocking writes as much as the kernel takes at once, which may be nothing.
	writeNonblocking(b []byte) (int, error)
	closeWrite() error
}

// write sends b, and buffers the bytes that the kernel doesn't take. wait is true if this call has begun to
// buffer: flush must then be called when the socket is writable.
func (o *sendBuffer) write(to socketWriter, b []byte) (wait bool, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.writeClosed || o.fdClosed {
		return false, net.ErrClosed
	}
	if o.unsent.Load() != nil {
		return false, o.bufferUnsent(b)
	}
	n, err := to.writeNonblocking(b)
	if err != nil || n == len(b) {
		return false, err
	}
	if err := o.bufferUnsent(b[n:]); err != nil {
		return false, err
	}
	// The kernel reports only once that the socket is writable again. It may have done so before unsent was
	// set, so try again.
	return !o.flushLocked(to), nil
}

func (o *sendBuffer) bufferUnsent(b []byte) error {
	rest := o.unsent.Load()
	if rest == nil {
		rest = new([]byte)
	}
	if len(*rest)+len(b) > MaxUnsent {
		return errClientTooSlow
	}
	*rest = append(*rest, b...)
	o.unsent.Store(rest)
	return nil
}

// flush sends the buffered bytes, and reports whether none are left.
func (o *sendBuffer) flush(to socketWriter) (done bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.flushLocked(to)
}

// flushLocked is flush for a caller that holds mu.
func (o *sendBuffer) flushLocked(to socketWriter) (done bool) {
	rest := o.unsent.Load()
	if rest == nil || o.fdClosed {
		return true
	}
	if n, err := to.writeNonblocking(*rest); err == nil && n < len(*rest) {
		*rest = (*rest)[n:]
		return false
	}
	o.unsent.Store(nil) // after an error, drop the data: the next read reports the broken connection
	if o.writeClosed {
		_ = to.closeWrite()
	}
	return true
}

// closeWriteAfterFlush closes the socket's write side once everything is sent. It returns false if the
// connection must be aborted instead.
func (o *sendBuffer) closeWriteAfterFlush(to socketWriter) (ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	ok = !o.fdClosed && !o.writeClosed
	o.writeClosed = true
	if ok && o.unsent.Load() == nil {
		ok = to.closeWrite() == nil
	}
	return ok
}

// Unsent returns how many written bytes the kernel hasn't taken yet.
func (o *sendBuffer) Unsent() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	if rest := o.unsent.Load(); rest != nil {
		return len(*rest)
	}
	return 0
}

func (o *sendBuffer) isWriteClosed() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.writeClosed
}
