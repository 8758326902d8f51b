package outcomes

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

var errAddressReused = errors.New("another pod has its address now")

type tap struct {
	counter *Counter
	sockets []int

	mu sync.Mutex
	// servers has the IDs of the pod's entries in the map Servers.
	servers map[serverKey]uint32
	// forEachServer reuses key and value as buffers, so that it doesn't allocate.
	key   serverKey
	value server
}

// Watch starts to count the requests of a pod. inPod runs a function in the pod's network namespace.
func (c *Counter) Watch(inPod func(func() error) error, target Target) (Tap, error) {
	if err := c.Problem(); err != nil {
		return nil, err
	}
	t := &tap{counter: c, servers: map[serverKey]uint32{}}
	err := t.Update(target)
	if err == nil {
		err = inPod(func() error { return t.attachTo(target.Addresses) })
	}
	if err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

func (t *tap) Update(target Target) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counter.setServers(t, target)
}

// attachTo attaches the program to each interface that has one of the addresses.
func (t *tap) attachTo(addresses []netip.Addr) error {
	interfaces, err := sockets.InterfacesWith(addresses)
	if err != nil {
		return err
	}
	for _, i := range interfaces {
		fd, err := openPacketSocket(t.counter.kernel.Program, i.Index)
		if err != nil {
			return fmt.Errorf("attach the eBPF program to %s: %w", i.Name, err)
		}
		t.sockets = append(t.sockets, fd)
	}
	return nil
}

// openPacketSocket returns a socket that runs a filter for each packet of an interface.
func openPacketSocket(filter *ebpf.Program, interfaceIndex int) (int, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0) // it gets no packet until it is bound
	if err != nil {
		return -1, fmt.Errorf("a packet socket needs CAP_NET_RAW: %w", err)
	}
	err = os.NewSyscallError("setsockopt", unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ATTACH_BPF, filter.FD()))
	if err == nil {
		allProtocols := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
		err = os.NewSyscallError("bind", unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: allProtocols, Ifindex: interfaceIndex}))
	}
	if err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

func (t *tap) Read(port uint16, counts *Counts) error {
	*counts = Counts{}
	return t.forEachServer(port, func(s *server) { counts.add(&s.Counts) })
}

func (t *tap) Waits(port uint16) (w Waits, err error) {
	now, err := t.counter.clock()
	if err != nil {
		return w, err
	}
	open, age, err := t.counter.listOpenRequests(now)
	if err != nil {
		return w, err
	}
	var answeredAt time.Duration
	err = t.forEachServer(port, func(s *server) {
		w.CountsEmptyCalls = w.CountsEmptyCalls || s.SpeaksGRPC != 0 && s.DoErrorsFail != 0
		answeredAt = max(answeredAt, s.AnsweredAt)
		own := open[s.ID].withLikely(now - age - s.PromptAt)
		w.Open, w.Unfinished, w.LateSessions = mergeSorted(w.Open, own.Open), w.Unfinished+own.Unfinished, w.LateSessions+own.LateSessions
		w.SessionAnswers.All += s.SessionAnswers.All
		w.SessionAnswers.Late += s.SessionAnswers.Late
	})
	w.Age, w.SinceAnswer, w.HasAnswered = age, max(0, now-answeredAt), answeredAt > 0
	return w, err
}

// mergeSorted returns the sorted waits of two sorted lists. It changes neither list, but may return b itself.
func mergeSorted(a, b []time.Duration) []time.Duration {
	if len(a) == 0 {
		return b
	}
	merged := slices.Concat(a, b)
	slices.Sort(merged)
	return merged
}

// forEachServer reads a port's entry for each address of the pod.
func (t *tap) forEachServer(port uint16, visit func(*server)) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.servers) == 0 {
		return os.ErrClosed
	}
	for key, id := range t.servers {
		t.key = key
		if key.Port != uint32(port) {
			continue
		}
		if err := t.counter.kernel.Servers.Lookup(&t.key, &t.value); err != nil {
			return fmt.Errorf("read the eBPF map: %w", err)
		}
		if t.value.ID != id {
			return errAddressReused
		}
		visit(&t.value)
	}
	return nil
}

func (t *tap) Close() error {
	err := t.Update(Target{})
	for _, fd := range t.sockets {
		err = errors.Join(err, unix.Close(fd))
	}
	return err
}
