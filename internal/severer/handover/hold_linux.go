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
	h.renewedAt = (time.Time{})
	if len(receivers) > 0 { // otherwise the last ones stay, for a request that is on its way
		h.receivers, h.renewedAt = receivers, time.Now()
	}
}

// current returns the last receivers of a port, and whether connections should still be held.
func (h *holding) current(port uint16) (receivers []netip.AddrPort, isWanted bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.receivers[port], time.Since(h.renewedAt) < maxOrderAge
}

// checkReach returns nil if the pod has just connected to a receiver. It never waits. It closes its
// connection at once, because a silent one can block a worker of the receiver.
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
		release()
		if errors.Is(err, takeover.ErrChanged) {
			return errNotNow
		}
		return err
	}
	p.node.counter.Ignore(s.Local, s.Remote)
	o.OnTaken()
	go func() {
		defer release()
		defer func() { _ = client.Close() }() // a relay has closed it already
		x := &exchange{client: client, maxSilence: o.MaxSilence}
		if !p.awaitRequest(lifetime, x, s.Local.Port(), o.MaxHold) {
			closeGently(client)
			o.OnEnd(ErrNoRequest)
			return
		}
		current, _ := p.holding.current(s.Local.Port())
		o.OnEnd(p.relayNextRequest(lifetime, x, current, slot))
	}()
	return nil
}

// relayNextRequest passes on the request that begins with x.unread. checkReach has tried the first receiver, so
// that gets the request if others can't be reached.
func (p *pod) relayNextRequest(ctx context.Context, x *exchange, receivers []netip.AddrPort, slot *slot) error {
	r, err := x.readFirstRequest(p.names, x.maxSilence)
	if err != nil || r.Kind != httpflow.ForService && r.Kind != httpflow.Upgrade || len(receivers) == 0 {
		return errUnfinished
	}
	if x.server, err = p.dialReceiver(receivers); err != nil {
		if x.server, err = p.dialReceiver(receivers[:1]); err != nil {
			return err
		}
	}
	slot.own(cookieOf(x.server))
	return x.pass(ctx, r)
}

// awaitRequest reads the first byte of the next request into x.unread. It gives up after maxHold, or when the
// connection should no longer be held.
func (p *pod) awaitRequest(ctx context.Context, x *exchange, port uint16, maxHold time.Duration) bool {
	x.unread = make([]byte, 1)
	for until := time.Now().Add(maxHold); ; {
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
