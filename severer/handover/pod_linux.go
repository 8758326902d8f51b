package handover

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/lasthop"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// maxEndedFlows is by how many entries a pod's httpflow table may exceed the pod's number of sockets. Beyond that,
// update lists the sockets, and removes the entries of connections that have ended.
const maxEndedFlows = 64

// pod is the severer's state for one target, and its access to the target's network namespace.
type pod struct {
	node *Node
	// lifetime ends when leave is called.
	lifetime context.Context
	cancel   context.CancelFunc
	// Only the goroutine of Node.Run uses target.
	target Target
	// addresses never change.
	addresses []netip.Addr
	diag      *sockets.DiagConn
	tap       *tap
	router    *lasthop.Router
	// returns has the *returned of each *lasthop.Path that leads a connection back to this pod.
	returns sync.Map

	namespace  *os.File
	newSockets *socketStock
	// roundMu is held during a round, which is one call of Round, Drain or Refuse. It guards holders and lifetimes.
	roundMu sync.Mutex
	holders *takeover.Holders
	// lifetimes has the lifetimes of each container, by its first process.
	lifetimes map[int]lifetimes
	suspender suspender
	backlog   backlog
	holding   holding
	splicing  splicing
	filtering filtering
	lingering lingering
	repeats   repeats
	// isDequeuing is true while a dequeuer runs.
	isDequeuing atomic.Bool

	mu sync.Mutex
	// busy has the cookies of the connections with a slot. relays counts the pod's slots.
	busy   map[uint64]bool
	relays int
	// failure is the last error that kept the severer from taking a request. Taking one clears it.
	failure error
	// In a standstill, rounds find waiting requests, but the severer takes none of them. standstillSince is when the
	// current standstill began, or zero. lastRoundAt is the time of the last Round.
	standstillSince, lastRoundAt time.Time
}

func (n *Node) enterPod(ctx context.Context, t Target) (*pod, error) {
	ns, err := sockets.FindNamespace(ctx, n.namespacesDir, t.Addresses)
	if err != nil {
		return nil, err
	}
	p := &pod{node: n, target: t, namespace: ns, newSockets: newSocketStock(ns), busy: map[uint64]bool{}, lifetimes: map[int]lifetimes{}}
	p.suspender.procDir = n.procDir
	p.addresses, p.router = t.Addresses, lasthop.NewRouter(ns)
	if p.diag, err = sockets.Open(ns); err != nil {
		return nil, errors.Join(err, ns.Close())
	}
	p.holding.dialResults = map[netip.AddrPort]dialResult{}
	p.filtering = filtering{conns: map[uint64]*filteredConn{}, waiting: map[uint64]*filteredConn{}, failedAt: map[uint64]time.Time{}}
	p.diag.SetFilter(func(s *sockets.Socket) bool { return !n.owns(s.Cookie) })
	inode, err := p.diag.NamespaceInode()
	if err == nil {
		p.tap, err = p.openTap()
	}
	if err != nil {
		return nil, errors.Join(err, p.diag.Close(), ns.Close())
	}
	p.lifetime, p.cancel = context.WithCancel(context.WithoutCancel(ctx))
	p.holders = takeover.NewHolders(n.procDir, inode)
	p.lingering.findSandbox = sync.OnceValue(func() takeover.Sandbox { return takeover.FindSandbox(n.procDir, inode) })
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
	if t.fd, err = p.newSockets.take(unix.AF_PACKET, unix.SOCK_DGRAM); err != nil {
		return nil, fmt.Errorf("a packet socket needs CAP_NET_RAW: %w", err)
	}
	return t, p.node.capture.addTap(t, p.target)
}

// update applies a changed target. It also forgets the connections whose end the capture has missed. After an error,
// the caller must leave the pod and enter it again.
func (p *pod) update(ctx context.Context, t Target) error {
	if p.isGone() || !slices.Equal(t.Addresses, p.target.Addresses) {
		return sockets.ErrNoNamespace
	}
	if !slices.Equal(t.Ports, p.target.Ports) {
		p.target = t
		return p.node.capture.setFilter(p.tap, t)
	}
	followed := 0
	p.withFlows(func(flows *httpflow.Table) { followed = flows.Len() })
	if inUse, err := p.diag.CountInUse(); err == nil && followed <= inUse+maxEndedFlows {
		return nil
	}
	// Recent entries stay even if they aren't in the list, because a connection can begin after the list was made.
	isOpen, newSince := map[httpflow.Key]bool{}, time.Now().Add(-upkeepInterval)
	err := p.diag.List(ctx, sockets.Query{States: openStates}, func(s sockets.Socket) error { isOpen[keyOf(s)] = true; return nil })
	if err == nil { // otherwise the next update tries again
		p.withFlows(func(flows *httpflow.Table) {
			flows.Keep(func(k httpflow.Key, b httpflow.Boundary) bool { return isOpen[k] || b.Since.After(newSince) })
		})
	}
	return nil
}

// isGone reports whether the container runtime has removed the pod's network.
func (p *pod) isGone() bool {
	_, err := os.Stat(p.namespace.Name())
	return err != nil
}

// leave resets the pod's relays. It closes the severer's descriptors in the pod, which would keep the network namespace
// alive.
func (p *pod) leave() {
	p.cancel()
	p.router.Close()
	p.roundMu.Lock()
	defer p.roundMu.Unlock()
	p.repeats.listMu.Lock()
	defer p.repeats.listMu.Unlock()
	p.node.capture.removeTap(p.tap)
	_, _ = p.diag.Close(), p.newSockets.close() // nothing was written to them
}

func (p *pod) withFlows(use func(*httpflow.Table)) { p.node.capture.withFlows(p.tap, use) }

func keyOf(s sockets.Socket) httpflow.Key { return httpflow.Key{Local: s.Local, Remote: s.Remote} }
