package handover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/severer/httpflow"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/takeover"
)

const (
	// dialTimeout is for one receiver. A request tries maxDials of them.
	dialTimeout, maxDials = 750 * time.Millisecond, 2
	// giveBackTimeout outlasts two lost SYNs, because that client gets no other attempt.
	giveBackTimeout = 4 * time.Second
	// maxEndedFlows is how many more connections than it has a pod's table may hold, before they are searched.
	maxEndedFlows = 64
	// threadIdleTime is how long a thread stays in a pod without work.
	threadIdleTime = time.Second
)

// pod is the network namespace of a target.
type pod struct {
	node *Node
	// lifetime ends with leave.
	lifetime context.Context
	cancel   context.CancelFunc
	// target belongs to the goroutine of Run.
	target Target
	diag   *sockets.DiagConn
	tap    *tap
	names  httpflow.Names

	// namespaceMu keeps concurrent relays from starting a thread each.
	namespaceMu sync.Mutex
	namespace   *os.File
	// calls reaches a thread that waits in the namespace.
	calls chan func()
	// roundMu is held during a round, and guards holders.
	roundMu sync.Mutex
	holders holders
	pauser  pauser
	holding holding

	mu sync.Mutex
	// busy has the cookies of the connections with a slot. relays counts the pod's slots.
	busy   map[uint64]bool
	relays int
	// turn chooses the next receiver.
	turn int
	// failure is the last error that has left a request with the server. Since stillSince, requests wait in vain.
	failure                 error
	stillSince, lastRoundAt time.Time
	isDequeuing             bool
	dequeuedAt              time.Time
}

func (n *Node) enterPod(ctx context.Context, t Target) (*pod, error) {
	ns, err := sockets.FindNamespace(ctx, n.namespacesDir, t.Addresses)
	if err != nil {
		return nil, err
	}
	p := &pod{node: n, target: t, namespace: ns, calls: make(chan func()), busy: map[uint64]bool{}}
	p.pauser.procDir = n.procDir
	p.names = httpflow.NamesOf(t.DNSName, t.Addresses)
	if p.diag, err = sockets.Open(ns); err != nil {
		return nil, errors.Join(err, ns.Close())
	}
	p.holding.reach = map[netip.AddrPort]reach{}
	p.diag.SetFilter(func(s *sockets.Socket) bool { return !n.owns(s.Cookie) })
	if p.tap, err = p.openTap(); err != nil {
		return nil, errors.Join(err, p.diag.Close(), ns.Close())
	}
	p.lifetime, p.cancel = context.WithCancel(context.WithoutCancel(ctx))
	p.holders = holders{procDir: n.procDir, processes: map[int]*takeover.Process{}}
	return p, nil
}

func (p *pod) openTap() (*tap, error) {
	t := &tap{}
	err := sockets.RunInNamespace(p.namespace, func() error {
		interfaces, err := sockets.InterfacesWith(p.target.Addresses)
		if len(interfaces) == 1 {
			t.interfaceIndex = interfaces[0].Index
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if t.fd, err = p.newSocket(unix.AF_PACKET, unix.SOCK_DGRAM); err != nil {
		return nil, fmt.Errorf("a packet socket needs CAP_NET_RAW: %w", err)
	}
	return t, p.node.capture.addTap(t, p.target)
}

// update applies a changed target, and drops the connections that have ended unseen. After an error, the pod must
// be entered again.
func (p *pod) update(ctx context.Context, t Target) error {
	if _, err := os.Stat(p.namespace.Name()); err != nil || !slices.Equal(t.Addresses, p.target.Addresses) {
		return sockets.ErrNoNamespace
	}
	if !slices.Equal(t.Ports, p.target.Ports) {
		p.target = t
		return p.node.capture.setFilter(p.tap, t)
	}
	followed := 0
	p.withFlows(func(flows *httpflow.Table) { followed = flows.Len() })
	if inUse, err := p.diag.InUse(); err == nil && followed <= inUse+maxEndedFlows {
		return nil
	}
	isOpen, newSince := map[httpflow.Key]bool{}, time.Now().Add(-upkeepInterval)
	err := p.diag.List(ctx, sockets.Query{}, func(s sockets.Socket) error { isOpen[keyOf(s)] = true; return nil })
	if err == nil { // otherwise the next update tries again
		p.withFlows(func(flows *httpflow.Table) {
			flows.Keep(func(k httpflow.Key, b httpflow.Boundary) bool { return isOpen[k] || b.Since.After(newSince) })
		})
	}
	return nil
}

// leave resets the pod's relays, and lets its namespace end.
func (p *pod) leave() {
	p.cancel()
	p.roundMu.Lock()
	defer p.roundMu.Unlock()
	p.namespaceMu.Lock()
	defer p.namespaceMu.Unlock()
	p.node.capture.removeTap(p.tap)
	_, _ = p.diag.Close(), p.namespace.Close() // nothing was written to them
}

func (p *pod) withFlows(use func(*httpflow.Table)) { p.node.capture.withFlows(p.tap, use) }

func keyOf(s sockets.Socket) httpflow.Key { return httpflow.Key{Local: s.Local, Remote: s.Remote} }

// newSocket makes a socket in the pod. It starts a thread there unless one waits, because that costs more than the
// rest of a handover.
func (p *pod) newSocket(family, kind int) (fd int, err error) {
	p.namespaceMu.Lock()
	defer p.namespaceMu.Unlock()
	done := make(chan error, 1)
	open := func() {
		var err error
		fd, err = unix.Socket(family, kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		done <- os.NewSyscallError("socket", err)
	}
	select {
	case p.calls <- open:
	default:
		go func() {
			if err := sockets.RunInNamespace(p.namespace, func() error { p.serveCalls(open); return nil }); err != nil {
				done <- err
			}
		}()
	}
	err = <-done
	return fd, err
}

func (p *pod) serveCalls(next func()) {
	for {
		next()
		select {
		case next = <-p.calls:
		case <-time.After(threadIdleTime):
			return
		}
	}
}

func (p *pod) newTCPSocket(peer netip.AddrPort) (int, error) {
	if peer.Addr().Is4() {
		return p.newSocket(unix.AF_INET, unix.SOCK_STREAM)
	}
	return p.newSocket(unix.AF_INET6, unix.SOCK_STREAM)
}

// dial connects from the pod's namespace, so the pod's NetworkPolicies apply.
func (p *pod) dial(to netip.AddrPort, timeout time.Duration) (*net.TCPConn, error) {
	inPod, err := p.newTCPSocket(to)
	if err != nil {
		return nil, err
	}
	defer unix.Close(inPod)
	// Swapping the socket spares each connection a thread in the namespace while it waits.
	d := net.Dialer{Timeout: timeout, Control: func(_, _ string, c syscall.RawConn) (err error) {
		controlErr := c.Control(func(fd uintptr) { err = unix.Dup3(inPod, int(fd), unix.O_CLOEXEC) })
		return errors.Join(controlErr, err)
	}}
	conn, err := d.DialContext(p.lifetime, "tcp", to.String())
	if err != nil {
		return nil, err
	}
	return conn.(*net.TCPConn), nil
}

// dialReceiver connects to the next of the receivers.
func (p *pod) dialReceiver(receivers []netip.AddrPort) (conn *net.TCPConn, err error) {
	p.mu.Lock()
	p.turn++
	turn := p.turn
	p.mu.Unlock()
	for i := range maxDials {
		if conn, err = p.dial(receivers[(turn+i)%len(receivers)], dialTimeout); err == nil {
			return conn, nil
		}
	}
	return nil, fmt.Errorf("the pod can't reach its peers, so check its NetworkPolicies: %w", err)
}
