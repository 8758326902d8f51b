package handover

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

const (
	// After each pass, the reader rests for restRatio times the duration of the pass, within minRest and maxRest. That
	// ratio keeps the reader to a quarter of a core. Meanwhile the kernel buffers the copies of packets, and drops
	// those that exceed tapBufferSize.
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
	counter          *outcomes.Counter

	// mu also guards the taps.
	mu     sync.Mutex
	taps   map[int32]*tap // by descriptor
	budget httpflow.Budget
	batch  packetBatch
}

// tap is a packet socket in one pod.
type tap struct {
	fd int
	// interfaceIndex is 0 if the pod has its addresses on several interfaces.
	interfaceIndex int
	flows          *httpflow.Table
	// filtered has the connections with a filter of takeover.SocketFilters, which record their clients' data. withData
	// has those that have got some since filtersToCheck last looked.
	filtered, withData map[httpflow.Key]*filteredConn
	// releaseFilter releases the eBPF filter of package outcomes. It is nil if the socket has the filter of
	// attachFilter.
	releaseFilter func()
}

func newCapture(budget httpflow.Budget, counter *outcomes.Counter) (*capture, error) {
	epoll, epollErr := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	stopEvent, eventErr := unix.Eventfd(0, unix.EFD_CLOEXEC)
	c := &capture{epoll: epoll, stopEvent: stopEvent, counter: counter, taps: map[int32]*tap{}, budget: budget}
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
		c.readPass(events[:max(n, 0)])
		if timing.Sleep(ctx, min(max(minRest, restRatio*time.Since(began)), maxRest)) != nil {
			return
		}
	}
}

// readPass reads about maxPacketsPerPass packets at most from the taps that are ready. Each tap first gets an equal
// share of that number. The taps that still have packets then divide what the others haven't used.
func (c *capture) readPass(ready []unix.EpollEvent) {
	for left := maxPacketsPerPass; len(ready) > 0 && left >= len(ready)*packetsPerRead; {
		each := left / len(ready)
		ready = slices.DeleteFunc(ready, func(e unix.EpollEvent) (isEmpty bool) {
			c.mu.Lock()
			defer c.mu.Unlock()
			read := 0
			if t := c.taps[e.Fd]; t != nil {
				read = c.readPackets(t, each)
			}
			left -= read
			return read < each
		})
	}
}

// addTap begins to capture on a new packet socket. It closes the socket after an error.
func (c *capture) addTap(t *tap, target Target) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	// The kernel doubles the size. The call fails in a user namespace, and the socket then keeps the default size.
	_ = unix.SetsockoptInt(t.fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, tapBufferSize/2)
	_ = unix.SetsockoptInt(t.fd, unix.SOL_PACKET, unix.PACKET_AUXDATA, 1) // without it, the recordings stay empty
	allProtocols := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	address := &unix.SockaddrLinklayer{Protocol: allProtocols, Ifindex: t.interfaceIndex}
	if err := errors.Join(c.setFilter(t, target), unix.Bind(t.fd, address), c.register(t.fd)); err != nil {
		t.close()
		return fmt.Errorf("capture the pod's packets: %w", err)
	}
	t.flows = httpflow.NewTable(&c.budget)
	t.filtered, t.withData = map[httpflow.Key]*filteredConn{}, map[httpflow.Key]*filteredConn{}
	c.taps[int32(t.fd)] = t
	return nil
}

// setFilter sets which packets a tap gets. It prefers the eBPF filter of package outcomes, which also drops
// acknowledgements, TLS and HTTP/2. Only the goroutine of Node.Run calls it.
func (c *capture) setFilter(t *tap, target Target) (err error) {
	if t.releaseFilter != nil {
		defer t.releaseFilter()
	}
	t.releaseFilter = nil
	if t.interfaceIndex == 0 || c.counter.Problem() != nil {
		return attachFilter(t.fd, target.Ports)
	}
	t.releaseFilter, err = c.counter.FilterCopies(t.fd, target.Addresses, target.Ports)
	return err
}

func (t *tap) close() {
	unix.Close(t.fd)
	if t.releaseFilter != nil {
		t.releaseFilter()
	}
	t.fd = -1
}

func (c *capture) removeTap(t *tap) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t.flows.Keep(func(httpflow.Key, httpflow.Boundary) bool { return false })
	delete(c.taps, int32(t.fd))
	t.close()
}

// withFlows first reads the packets that wait on a tap, so that the tap's table is up to date. It then calls use with
// that table.
func (c *capture) withFlows(t *tap, use func(*httpflow.Table)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readPackets(t, maxPacketsPerPass)
	use(t.flows)
}

// readPackets reads about limit packets at most, and returns their number. The caller holds mu.
func (c *capture) readPackets(t *tap, limit int) (read int) {
	b := &c.batch
	for n := packetsPerRead; n == packetsPerRead && read < limit; read += n {
		n = b.read(t.fd)
		now := time.Now()
		for i := range n {
			if s, ok := httpflow.ParseSegment(b.packets[i][:b.headers[i].size], b.sources[i].Pkttype == unix.PACKET_OUTGOING); ok {
				t.flows.Add(s, now)
				t.record(s, b.isIntact(i))
			}
		}
	}
	return read
}

// record notes a client's data if its connection has a socket filter.
func (t *tap) record(s httpflow.Segment, isIntact bool) {
	c := t.filtered[s.Key]
	if c == nil || s.IsOutgoing || len(s.Data) == 0 {
		return
	}
	t.withData[s.Key] = c
	if isIntact {
		c.recording.Add(s)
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
	details [packetsPerRead]struct {
		unix.Cmsghdr
		unix.TpacketAuxdata
	}
}

// isIntact reports whether TCP would trust a packet without computing its checksum: that has been verified, or the
// packet has never been on a wire.
func (b *packetBatch) isIntact(i int) bool {
	return b.headers[i].Controllen > 0 && b.details[i].Status&(unix.TP_STATUS_CSUM_VALID|unix.TP_STATUS_CSUMNOTREADY) != 0
}

// read fills the batch, and returns the number of packets. It returns 0 after an error. That is safe, because package
// httpflow stops following a connection if a needed packet is missing. Such a connection isn't handed over.
func (b *packetBatch) read(fd int) int {
	for i := range b.headers {
		b.vectors[i] = unix.Iovec{Base: &b.packets[i][0], Len: maxPacketSize}
		b.headers[i].Msghdr = unix.Msghdr{Name: (*byte)(unsafe.Pointer(&b.sources[i])), Namelen: unix.SizeofSockaddrLinklayer, Iov: &b.vectors[i], Iovlen: 1}
		b.headers[i].Control = (*byte)(unsafe.Pointer(&b.details[i]))
		b.headers[i].SetControllen(int(unsafe.Sizeof(b.details[i])))
	}
	n, _, errno := unix.Syscall6(unix.SYS_RECVMMSG, uintptr(fd), uintptr(unsafe.Pointer(&b.headers)), packetsPerRead, unix.MSG_DONTWAIT, 0, 0)
	if errno != 0 {
		return 0
	}
	return int(n)
}
