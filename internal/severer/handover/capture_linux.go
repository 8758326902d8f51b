package handover

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/severer/httpflow"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// The reader rests for minRest after each pass, and for restRatio times the duration of the pass. So it uses at
	// most a quarter of a core. The kernel drops the copies that exceed tapBufferSize meanwhile.
	minRest, maxRest, restRatio = 20 * time.Millisecond, 200 * time.Millisecond, 3
	tapBufferSize               = 16 << 20
	maxPacketsPerPass           = 8192
	maxPacketSize               = 1 << 16
	packetsPerRead              = 16
)

// capture reads copies of the packets of all followed pods. The pods never wait for it.
//
// It has its own epoll instance, because Go's would wake a thread for each packet.
type capture struct {
	epoll, stopEvent int

	// mu also guards the taps.
	mu     sync.Mutex
	taps   map[int32]*tap // by descriptor
	budget httpflow.Budget
	batch  packetBatch
}

// tap is a packet socket in one pod.
type tap struct {
	fd    int
	flows *httpflow.Table
}

func newCapture(budget httpflow.Budget) (*capture, error) {
	epoll, epollErr := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	stopEvent, eventErr := unix.Eventfd(0, unix.EFD_CLOEXEC)
	c := &capture{epoll: epoll, stopEvent: stopEvent, taps: map[int32]*tap{}, budget: budget}
	return c, errors.Join(epollErr, eventErr, c.register(stopEvent))
}

func (c *capture) register(fd int) error {
	return unix.EpollCtl(c.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)})
}

func (c *capture) close() error { return errors.Join(unix.Close(c.epoll), unix.Close(c.stopEvent)) }

// run reads packets until ctx ends.
func (c *capture) run(ctx context.Context) {
	var waker sync.WaitGroup
	defer waker.Wait()
	waker.Go(func() {
		<-ctx.Done()
		_, _ = unix.Write(c.stopEvent, binary.NativeEndian.AppendUint64(nil, 1)) // an empty eventfd takes it
	})
	for events := make([]unix.EpollEvent, 256); ; {
		n, _ := unix.EpollWait(c.epoll, events, -1) // only a signal makes it fail
		began := time.Now()
		for _, e := range events[:max(n, 0)] {
			c.mu.Lock()
			if t := c.taps[e.Fd]; t != nil {
				c.drain(t, maxPacketsPerPass/n)
			}
			c.mu.Unlock()
		}
		if timing.Sleep(ctx, min(max(minRest, restRatio*time.Since(began)), maxRest)) != nil {
			return
		}
	}
}

// addTap begins to capture on a new packet socket. It closes the socket after an error.
func (c *capture) addTap(fd int, t Target) (*tap, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, tapBufferSize/2) // the kernel doubles it. In a user namespace, the default stays
	allProtocols := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	if err := errors.Join(attachFilter(fd, t.Ports), unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: allProtocols}), c.register(fd)); err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("capture the pod's packets: %w", err)
	}
	c.taps[int32(fd)] = &tap{fd, httpflow.NewTable(httpflow.NamesOf(t.Hostname, t.Addresses), &c.budget)}
	return c.taps[int32(fd)], nil
}

func (c *capture) removeTap(t *tap) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t.flows.Keep(func(httpflow.Key, httpflow.Boundary) bool { return false })
	delete(c.taps, int32(t.fd))
	unix.Close(t.fd)
	t.fd = -1
}

// withFlows calls use with a table that includes the packets that have arrived.
func (c *capture) withFlows(t *tap, use func(*httpflow.Table)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.drain(t, maxPacketsPerPass)
	use(t.flows)
}

// drain reads about limit packets at most. The caller holds mu.
func (c *capture) drain(t *tap, limit int) {
	b := &c.batch
	for n := packetsPerRead; n == packetsPerRead && limit > 0; limit -= n {
		n = b.read(t.fd)
		now := time.Now()
		for i := range n {
			if s, ok := httpflow.ParseSegment(b.packets[i][:b.headers[i].size], b.sources[i].Pkttype == unix.PACKET_OUTGOING); ok {
				t.flows.Add(s, now)
			}
		}
	}
}

// packetBatch has the arguments of recvmmsg(2).
type packetBatch struct {
	headers [packetsPerRead]struct {
		unix.Msghdr
		size uint32
	}
	vectors [packetsPerRead]unix.Iovec
	sources [packetsPerRead]unix.RawSockaddrLinklayer
	packets [packetsPerRead][maxPacketSize]byte
}

// read returns the number of packets. After an error, connections lose their proof like after any missed packet.
func (b *packetBatch) read(fd int) int {
	for i := range b.headers {
		b.vectors[i] = unix.Iovec{Base: &b.packets[i][0], Len: maxPacketSize}
		b.headers[i].Msghdr = unix.Msghdr{Name: (*byte)(unsafe.Pointer(&b.sources[i])), Namelen: unix.SizeofSockaddrLinklayer, Iov: &b.vectors[i], Iovlen: 1}
	}
	n, _, errno := unix.Syscall6(unix.SYS_RECVMMSG, uintptr(fd), uintptr(unsafe.Pointer(&b.headers)), packetsPerRead, unix.MSG_DONTWAIT, 0, 0)
	if errno != 0 {
		return 0
	}
	return int(n)
}
