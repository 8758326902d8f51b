package handover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/buffers"
	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/lasthop"
)

var (
	errNotAClient = errors.New("no client outside the pod can have this address")
	errNoAddress  = errors.New("the pod has no address of the client's IP version")
	errNodeIsFull = fmt.Errorf("the severer already relays %d requests", MaxRelays)
)

// Hop is a connection to a pod of this node, from a client's address. Call either Serve or Close.
type Hop struct {
	conn *buffers.Conn
	path *lasthop.Path
	slot *slot
	key  httpflow.Key
	// lifetime ends after maxRelayTime, or when the severer leaves the pod. That releases the hop, unless keep was called.
	lifetime context.Context
	cancel   context.CancelFunc
	keep     func() bool
}

// Receive makes the last hop of a handover: it connects to a port of a target, from the client's address. ctx limits only
// the attempt. The caller must have checked that the pod is a receiver.
func (n *Node) Receive(ctx context.Context, uid types.UID, client netip.Addr, port uint16) (*Hop, error) {
	p, err := n.findPod(uid)
	if err != nil {
		return nil, err
	} else if p == nil {
		return nil, errNotFollowed
	}
	// Many applications trust the loopback addresses.
	client = client.Unmap()
	if !client.IsGlobalUnicast() && (!client.Is4() || !client.IsLinkLocalUnicast()) {
		return nil, errNotAClient
	}
	i := slices.IndexFunc(p.addresses, func(a netip.Addr) bool { return a.Is4() == client.Is4() })
	if i < 0 {
		return nil, errNoAddress
	}
	h := &Hop{slot: p.reserve(&slot{pod: p})}
	if h.slot == nil {
		return nil, errNodeIsFull
	}
	h.path = p.newPath(client, netip.AddrPortFrom(p.addresses[i], port), h.slot)
	h.lifetime, h.cancel = context.WithTimeout(p.lifetime, maxRelayTime)
	attempt, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(h.lifetime, cancel)()
	if h.conn, err = p.connect(attempt, h.path); err != nil {
		h.release()
		return nil, fmt.Errorf("connect to the receiver: %w", err)
	}
	h.key = httpflow.Key{Local: netip.AddrPortFrom(p.addresses[i], port), Remote: h.path.From()}
	h.keep = context.AfterFunc(h.lifetime, h.release)
	return h, nil
}

// Serve copies bytes, FINs and resets between from and the pod until both are done, and closes both.
func (h *Hop) Serve(from *net.TCPConn) {
	if h.keep() {
		defer h.release()
	}
	h.show(httpflow.Segment{IsOutgoing: true, Flags: httpflow.FlagSYN | httpflow.FlagACK, Ack: 1})
	defer h.show(httpflow.Segment{Flags: httpflow.FlagRST})
	clientSeq, appSeq := uint32(1), uint32(1)
	lasthop.Join(h.lifetime, h.slot.pod.node.windows.Limit(from, buffers.Near), h.conn, func(data []byte, isFromApp bool) {
		seq := &clientSeq
		if isFromApp {
			seq = &appSeq
		}
		h.show(httpflow.Segment{IsOutgoing: isFromApp, Seq: *seq, Data: data})
		*seq += uint32(len(data))
	})
}

// show adds a segment to the pod's flows, because the capture misses the loopback interface. So a request that blocks the
// receiver becomes a suspect there.
func (h *Hop) show(s httpflow.Segment) {
	s.Key, s.IsRelayed = h.key, true
	h.slot.pod.withFlows(func(flows *httpflow.Table) { flows.Add(s, time.Now()) })
}

// Close ends a Hop that isn't served.
func (h *Hop) Close() { h.cancel() }

func (h *Hop) release() {
	h.cancel()
	if h.conn != nil {
		_ = h.conn.Close() // Join may have closed it
	}
	h.path.Release()
	h.slot.release()
}

// newPath returns a path whose sockets the slot conceals.
func (p *pod) newPath(client netip.Addr, app netip.AddrPort, slot *slot) *lasthop.Path {
	return p.router.NewPath(client.WithZone(""), app, func() (int, error) {
		fd, err := p.newSockets.takeTCP(app)
		if err == nil {
			slot.concealSockets(socketCookie(fd))
		}
		return fd, err
	})
}

// connect connects to the application through a path.
func (p *pod) connect(ctx context.Context, path *lasthop.Path) (*buffers.Conn, error) {
	conn, err := path.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return p.node.windows.Limit(conn, buffers.Near), nil
}
