package sockets

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// receiveTimeout limits the wait for a netlink response. A working kernel responds at once.
var receiveTimeout = unix.Timeval{Sec: 5}

// receiveBufferSize is the size of the buffer for an answer. The kernel sends at most 32 KiB at a time.
const receiveBufferSize = 64 << 10

// lookupBatchSize is how many lookups are sent before their responses are read. Until then, the responses stay in the
// socket's buffer of 208 KiB. Each takes about 2 KiB.
const lookupBatchSize = 32

// receiveBufferPool shares buffers, because there may be hundreds of netlink sockets, and few are in use at a
// time.
var receiveBufferPool = sync.Pool{New: func() any { return new([receiveBufferSize]byte) }}

// netlinkSocket sends requests to the kernel, and reads the answers one datagram at a time. So a list of any
// length needs only one datagram's worth of memory.
type netlinkSocket struct {
	mu  sync.Mutex
	fd  int // -1 before open and after close
	seq uint32
	buf *[receiveBufferSize]byte // only set while the socket is locked
}

// open creates the socket in the network namespace of the current thread.
func (c *netlinkSocket) open(protocol int) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, protocol)
	if err != nil {
		return err
	}
	// After Connect, the socket only receives messages from the kernel.
	err = errors.Join(unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &receiveTimeout),
		unix.Connect(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}))
	if err != nil {
		_ = unix.Close(fd)
		return err
	}
	c.fd = fd
	return nil
}

func (c *netlinkSocket) close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	fd := c.fd
	c.fd = -1
	if fd < 0 {
		return os.ErrClosed
	}
	return unix.Close(fd)
}

func (c *netlinkSocket) lock() {
	c.mu.Lock()
	c.buf = receiveBufferPool.Get().(*[receiveBufferSize]byte)
}

func (c *netlinkSocket) unlock() {
	receiveBufferPool.Put(c.buf)
	c.buf = nil
	c.mu.Unlock()
}

func (c *netlinkSocket) send(b []byte) error {
	if c.fd < 0 {
		return os.ErrClosed
	}
	return retryOnEINTR(func() error {
		_, err := unix.Write(c.fd, b)
		return err
	})
}

// receive reads one datagram of the answer to the last request. done means that the answer is
// complete.
func (c *netlinkSocket) receive(visit func(netlinkMessage) error) (done bool, err error) {
	err = c.readDatagram(func(m netlinkMessage) error {
		switch {
		case done || m.seq != c.seq:
			// This is a late answer to an earlier request.
		case m.messageType == messageTypeError || m.messageType == messageTypeDone:
			done = true
			number, err := m.errno()
			if err == nil && number != 0 {
				err = unix.Errno(number)
			}
			return err
		case m.messageType >= unix.NLMSG_MIN_TYPE:
			return visit(m)
		}
		return nil
	})
	return done, err
}

// receiveAll reads the whole answer to the last request.
func (c *netlinkSocket) receiveAll(visit func(netlinkMessage) error) error {
	for {
		if done, err := c.receive(visit); done || err != nil {
			return err
		}
	}
}

// lookUp sends count requests for one object each, and calls visit for each object that exists. appendRequest appends
// request i to b, or returns b to skip it.
func (c *netlinkSocket) lookUp(ctx context.Context, count int, appendRequest func(b []byte, i int, seq uint32) []byte, visit func(i int, body []byte) error) error {
	c.lock()
	defer c.unlock()
	for first := 0; first < count; first += lookupBatchSize {
		if err := ctx.Err(); err != nil {
			return err
		}
		requests, firstSeq, due := c.buf[:0], c.seq+1, 0
		size := min(lookupBatchSize, count-first)
		for i := range size {
			c.seq++
			before := len(requests)
			requests = appendRequest(requests, first+i, c.seq)
			if len(requests) > before {
				due++
			}
		}
		if due == 0 {
			continue
		}
		err := c.send(requests)
		// The kernel answers each request with the object or with an error.
		for err == nil && due > 0 {
			err = c.readDatagram(func(m netlinkMessage) error {
				i := m.seq - firstSeq // this also works when the numbers wrap around
				if i >= uint32(size) {
					return nil // skip a late response to an earlier request
				}
				due--
				if m.messageType != messageTypeError {
					return visit(first+int(i), m.body)
				}
				number, err := m.errno()
				if err == nil && number != 0 && unix.Errno(number) != unix.ENOENT {
					err = unix.Errno(number)
				}
				return err
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// discardMessage ignores a netlink message. It is the callback for requests whose response only indicates
// success or failure.
func discardMessage(netlinkMessage) error { return nil }

// readDatagram reads one datagram, and calls visit for each message in it.
func (c *netlinkSocket) readDatagram(visit func(netlinkMessage) error) error {
	var n int
	err := retryOnEINTR(func() (err error) {
		n, err = unix.Read(c.fd, c.buf[:])
		return err
	})
	switch {
	case err != nil:
		return fmt.Errorf("read the kernel's answer: %w", err)
	case n == len(c.buf):
		return fmt.Errorf("%w: it has %d bytes, or more", errMalformed, n)
	}
	for rest := c.buf[:n]; len(rest) > 0; {
		var m netlinkMessage
		if m, rest, err = nextMessage(rest); err != nil {
			return err
		}
		if err := visit(m); err != nil {
			return err
		}
	}
	return nil
}

func retryOnEINTR(do func() error) error {
	for {
		if err := do(); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
