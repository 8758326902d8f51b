package handover

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/httpflow"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/takeover"
)

const (
	// maxHeld leaves half of the node's slots to the requests of hung pods.
	maxHeld = maxRelays / 2
	// A connection is held for up to maxOrderAge after the last call of Drain. Its goroutine checks that every holdCheckInterval.
	maxOrderAge, holdCheckInterval = 3 * time.Second, 500 * time.Millisecond
	// reachTTL is how long an attempt to connect says whether a receiver can be reached.
	reachTTL = 10 * time.Second
)

// errNotNow means that a connection isn't ready, or that the node is at a limit.
var errNotNow = errors.New("the connection can't be moved now")

// holding has the receivers for the idle HTTP/1.x connections that the severer has taken from a pod.
//
// A server that reads gets each request at once, so none stays unread for a handover. The severer therefore takes the
// connection while it is idle, and hands its next request over.
type holding struct {
	mu        sync.Mutex
	receivers map[uint16][]netip.AddrPort
	renewedAt time.Time
	reach     map[netip.AddrPort]reach
}

// reach is the result of an attempt to connect. Its error is errNotNow while that is under way.
type reach struct {
	err error
	at  time.Time
}

func (h *holding) renew(receivers map[uint16][]netip.AddrPort) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(receivers) > 0 {
		h.receivers, h.renewedAt = receivers, time.Now()
	}
}

// current returns the last receivers of a port, and whether connections should still be held.
func (h *holding) current(port uint16) (receivers []netip.AddrPort, isWanted bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.receivers[port], time.Since(h.renewedAt) < maxOrderAge
}

// checkReach returns nil if the pod has just connected to a receiver. It never waits. A connection that stayed open
// until the next request would block a server with few workers.
func (p *pod) checkReach(to netip.AddrPort) error {
	h := &p.holding
	h.mu.Lock()
	defer h.mu.Unlock()
	if last := h.reach[to]; time.Since(last.at) < reachTTL {
		return last.err
	}
	maps.DeleteFunc(h.reach, func(_ netip.AddrPort, r reach) bool { return time.Since(r.at) >= reachTTL })
	h.reach[to] = reach{errNotNow, time.Now()}
	go func() {
		conn, err := p.dialReceiver([]netip.AddrPort{to})
		if err == nil {
			_ = conn.Close() // nothing was written
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		h.reach[to] = reach{err, time.Now()}
	}()
	return errNotNow
}

// holdIdle takes an HTTP/1.x connection between two requests. The caller holds roundMu.
func (p *pod) holdIdle(o Order, s sockets.Socket) error {
	var r request
	var prospect Prospect
	p.withFlows(func(flows *httpflow.Table) { r, prospect = prove(flows, s) })
	receivers := o.Receivers[s.Local.Port()]
	if prospect != Idle || r.Last != httpflow.ForService || s.ReadQueue > 0 || len(receivers) == 0 {
		return errNotNow
	}
	if err := p.checkReach(receivers[0]); err != nil {
		return err
	}
	if !p.node.heldSlots.TryAcquire(1) {
		return errNotNow
	}
	slot := p.takeSlot(s.Cookie, 0)
	if slot == nil {
		p.node.heldSlots.Release(1)
		return errNotNow
	}
	release := func() { slot.release(); p.node.heldSlots.Release(1) }
	client, lifetime, err := p.takeFromHolder(s, r.point(0), slot)
	if err != nil {
		if release(); errors.Is(err, takeover.ErrChanged) {
			return errNotNow
		}
		return err
	}
	p.node.counter.Ignore(s.Local, s.Remote)
	o.OnTaken()
	go func() {
		defer release()
		defer client.Close()
		o.OnEnd(p.relayNextRequest(lifetime, &exchange{client: client, maxSilence: o.MaxSilence}, s.Local.Port(), slot))
	}()
	return nil
}

// relayNextRequest returns ErrNoRequest if the connection has ended without one.
func (p *pod) relayNextRequest(ctx context.Context, x *exchange, port uint16, slot *slot) error {
	if !p.awaitRequest(ctx, x, port) {
		closeGently(x.client)
		return ErrNoRequest
	}
	r, err := x.readFirstRequest(p.names, x.maxSilence)
	if err != nil || r.Kind != httpflow.ForService {
		return errUnfinished
	}
	receivers, _ := p.holding.current(port)
	if len(receivers) == 0 {
		return errUnfinished
	}
	if x.server, err = p.dialReceiver(receivers); err != nil {
		return err
	}
	slot.own(cookieOf(x.server))
	return x.relay(ctx, r)
}

// awaitRequest reads the first byte of the next request into x.unread. It gives up after x.maxSilence, or when the
// connection should no longer be held.
func (p *pod) awaitRequest(ctx context.Context, x *exchange, port uint16) bool {
	x.unread = make([]byte, 1)
	for until := time.Now().Add(x.maxSilence); ; {
		n, err := readWithin(x.client, x.unread, holdCheckInterval)
		if _, isWanted := p.holding.current(port); !errors.Is(err, os.ErrDeadlineExceeded) || !isWanted || ctx.Err() != nil || time.Now().After(until) {
			return n > 0
		}
	}
}

func readWithin(c *net.TCPConn, b []byte, d time.Duration) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(d)); err != nil {
		return 0, err
	}
	return c.Read(b)
}
