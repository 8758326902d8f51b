package buffers

import (
	"net"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"
)

// A Window is about how many bytes a connection may receive before the severer reads them.
type Window int

const (
	// Near is enough for a pod or another severer.
	Near Window = 64 << 10
	// Far lets a client upload 5 MB/s if its packets take 100 ms there and back.
	Far Window = 512 << 10
	// small replaces both at the limit of a Budget.
	small Window = 16 << 10

	// MaxSegment is the largest segment that suits every Window. Set it for a connection through lo.
	MaxSegment = int(small / 2)
	// maxUnsent is how many bytes may wait in a socket before a write blocks.
	maxUnsent = 16 << 10
)

// cost includes the kernel's bookkeeping, for which it doubles each size.
func (w Window) cost() int64 { return 2 * int64(w) }

// Budget is the memory for the receive windows of large transfers.
type Budget struct {
	free    *semaphore.Weighted
	onLimit func()
}

// NewBudget returns a Budget of some bytes. Any goroutine may call onLimit, for each connection that gets a small window.
func NewBudget(bytes int64, onLimit func()) *Budget {
	return &Budget{semaphore.NewWeighted(bytes), onLimit}
}

// Conn is a connection with bounded buffers. Only one goroutine may read it at a time.
type Conn struct {
	*net.TCPConn
	raw    syscall.RawConn
	budget *Budget
	wanted Window
	read   int

	mu sync.Mutex
	// reserved is the connection's part of the budget.
	reserved int64
	isClosed bool
}

// Limit bounds the buffers of a connection. Close the result in its place.
func (b *Budget) Limit(c *net.TCPConn, wanted Window) *Conn {
	raw, _ := c.SyscallConn() // it fails only for a nil connection
	limited := &Conn{TCPConn: c, raw: raw, budget: b, wanted: wanted}
	limited.configure(func(fd int) {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent)
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, int(Near))
	})
	return limited
}

// configure ignores errors. Setting a size fails only for a closed connection, which the next read notices.
func (c *Conn) configure(set func(fd int)) { _ = c.raw.Control(func(fd uintptr) { set(int(fd)) }) }

func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.TCPConn.Read(p)
	wasSmall := c.read < int(Near)
	if c.read += n; wasSmall && c.read >= int(Near) {
		c.chooseWindow()
	}
	return n, err
}

func (c *Conn) chooseWindow() {
	c.mu.Lock()
	defer c.mu.Unlock()
	window := small
	switch {
	case c.isClosed:
		return
	case c.budget.free.TryAcquire(c.wanted.cost()):
		window, c.reserved = c.wanted, c.wanted.cost()
	default:
		c.budget.onLimit()
	}
	c.configure(func(fd int) {
		// A window of less than two segments would stall the sender.
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			window = max(window, 2*Window(info.Advmss))
		}
		// Only the second call exceeds net.core.rmem_max, but it fails in a user namespace.
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, int(window))
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, int(window))
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP, int(window))
	})
}

// Write sends with MSG_EOR. The kernel would otherwise append up to 64 KiB to the data that waits, without looking at
// maxUnsent.
func (c *Conn) Write(p []byte) (written int, err error) {
	waitErr := c.raw.Write(func(fd uintptr) (isDone bool) {
		for written < len(p) && err == nil {
			switch n, sendErr := unix.SendmsgN(int(fd), p[written:], nil, nil, unix.MSG_EOR|unix.MSG_NOSIGNAL); sendErr {
			case nil:
				written += n
			case unix.EAGAIN:
				return false
			case unix.EINTR:
			default:
				err = os.NewSyscallError("sendmsg", sendErr)
			}
		}
		return true
	})
	if err == nil {
		err = waitErr
	}
	if err != nil {
		return written, &net.OpError{Op: "write", Net: "tcp", Err: err}
	}
	return written, nil
}

// Close also returns the connection's window to the budget.
func (c *Conn) Close() error {
	c.mu.Lock()
	c.budget.free.Release(c.reserved)
	c.reserved, c.isClosed = 0, true
	c.mu.Unlock()
	return c.TCPConn.Close()
}

// Unacknowledged returns how many bytes the peer hasn't confirmed yet. A FIN counts as one.
func (c *Conn) Unacknowledged() (count int) {
	c.configure(func(fd int) { count, _ = unix.IoctlGetInt(fd, unix.SIOCOUTQ) })
	return count
}
