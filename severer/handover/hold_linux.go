package handover

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// MaxHeld limits the idle connections that the severer holds or splices. It leaves half of the node's slots to the
	// requests of hung pods.
	MaxHeld = MaxRelays / 2
	// An idle connection is held for up to MaxOrderAge after the last call of Drain that had receivers. The
	// connection's goroutine checks that limit every HoldCheckInterval.
	MaxOrderAge, HoldCheckInterval = 3 * time.Second, 500 * time.Millisecond
	// MinHold is how long a connection is held even if its application exits. An application that shuts down gracefully
	// exits as soon as the severer has taken its last connection, and that client's next request may be on its way.
	MinHold = 3 * time.Second
	// DialResultTTL is how long checkReachable reuses the result of an attempt to connect.
	DialResultTTL = 10 * time.Second
)

// errNotNow means that a connection isn't ready, or that the node is at a limit.
var errNotNow = errors.New("the connection can't be moved now")

// errAtLimit is an errNotNow that isn't about the connection.
var errAtLimit = fmt.Errorf("%w: the node is at a limit", errNotNow)

// holding has the order for the idle HTTP/1.x connections that the severer has taken from a pod.
//
// Only unread requests can be handed over, but an application in a deadlock may still read each request at once. The
// severer therefore takes the connection while it is idle, and hands its next request over.
type holding struct {
	mu sync.Mutex
	// order is that of the last Drain that had receivers.
	order Order
	// orderedAt is the time of the last Drain. renewedAt is the same if that had receivers, and otherwise zero.
	orderedAt, renewedAt time.Time
	dialResults          map[netip.AddrPort]dialResult
}

// dialResult is the result of an attempt to connect to a receiver. err is errNotNow while the attempt is under way.
type dialResult struct {
	err error
	at  time.Time
}

// renew lets the severer hold the idle connections until MaxOrderAge from now. Without receivers, it makes the severer
// close them instead.
func (h *holding) renew(o Order) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.orderedAt, h.renewedAt = time.Now(), time.Time{}
	if len(o.Receivers) > 0 {
		h.order, h.renewedAt = o, time.Now()
	}
}

// hasOrder reports whether the pod is still being drained.
func (h *holding) hasOrder() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.orderedAt) < MaxOrderAge
}

// current returns the last order with receivers, and whether connections should still be held.
func (h *holding) current() (_ Order, isWanted bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.order, time.Since(h.renewedAt) < MaxOrderAge
}

// checkReachable returns nil if the severer has connected to a caller's receiver within the last DialResultTTL. It
// never waits: without a recent result, it dials in the background and returns errNotNow. It closes the test connection
// at once, because a silent connection can block a worker of the receiver.
func (p *pod) checkReachable(o Order, c Caller) error {
	h, to := &p.holding, o.Receivers[c.Local.Port()]
	h.mu.Lock()
	defer h.mu.Unlock()
	if last := h.dialResults[to]; time.Since(last.at) < DialResultTTL {
		return last.err
	}
	maps.DeleteFunc(h.dialResults, func(_ netip.AddrPort, r dialResult) bool { return time.Since(r.at) >= DialResultTTL })
	h.dialResults[to] = dialResult{errNotNow, time.Now()}
	go func() {
		conn, err := p.dialReceiver(o, c, dialTimeout)
		if err == nil {
			_, _ = conn.SetLinger(-1), conn.Close() // nothing was written
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		h.dialResults[to] = dialResult{err, time.Now()}
	}()
	return errNotNow
}

// holdIdle takes an HTTP/1.x connection from the application if it is between two requests. The caller holds roundMu.
func (p *pod) holdIdle(o Order, s sockets.Socket) error {
	var r request
	var prospect Prospect
	p.withFlows(func(flows *httpflow.Table) { r, prospect = assessHandover(flows, s) })
	receiver := o.Receivers[s.Local.Port()]
	if prospect != Idle || r.Last != httpflow.ForService || r.ReadQueue > 0 || r.WriteQueue > 0 || !receiver.IsValid() {
		return errNotNow
	}
	if err := p.lingering.checkOutlastsPod(); err != nil {
		return err
	}
	if err := p.router.Prepare(s.Local.Addr()); err != nil {
		return err
	}
	if err := p.checkReachable(o, callerAt(s)); err != nil {
		return err
	}
	return p.hold(o, r)
}

// hold takes a connection from the application. It starts a goroutine that waits for the next request, and hands it over.
// The caller holds roundMu.
func (p *pod) hold(o Order, r request) error {
	s, at := r.Socket, r.point(0)
	slot := p.reserve(&slot{pod: p, cookie: s.Cookie, keepsNetwork: true, isIdle: true})
	if slot == nil {
		return errNotNow
	}
	client, lifetime, err := p.takeFromHolder(s, at, slot)
	if err != nil {
		slot.release()
		return err
	}
	p.node.counter.Ignore(s.Local, s.Remote)
	o.OnTaken()
	go func() {
		defer slot.release()
		t := &taken{exchange: p.newExchange(o, client), pod: p, slot: slot, lifetimes: lifetime, caller: callerAt(s)}
		defer func() { _ = t.client.Close() }() // a relay has closed it already
		if !p.awaitRequest(lifetime, t.exchange, o.MaxHold) {
			closeGently(client)
			o.OnEnd(ErrNoHandover)
			return
		}
		t.routeHeld(o)
	}()
	return nil
}

// routeHeld finds a pod for the request that has begun on a held connection. held is the order under which the severer
// took the connection.
func (t *taken) routeHeld(held Order) {
	if !t.readRequest(t.maxSilence) {
		held.OnEnd(errUnfinished)
		return
	}
	// An application that has exited takes nothing back, so the receiver is worth a try even without an order.
	o, isWanted := t.pod.holding.current()
	if (isWanted || t.container.Err() != nil) && t.mayMove(o) && t.dialReceiver(o) {
		t.relay(t.lifetimes, t.request)
		return
	}
	held.OnEnd(ErrNoHandover)
	t.returnToPod(held)
}

// awaitRequest reads the first byte of the next request into x.unread, and reports whether it has got one. It gives up
// after maxHold, or when the connection should no longer be held.
func (p *pod) awaitRequest(lifetime lifetimes, x *exchange, maxHold time.Duration) bool {
	x.unread = make([]byte, 1)
	for heldAt := time.Now(); ; {
		n, err := readWithin(x.client, x.unread, HoldCheckInterval)
		hasAppEnded := lifetime.relays.Err() != nil || lifetime.container.Err() != nil && time.Since(heldAt) > MinHold
		if _, isWanted := p.holding.current(); !errors.Is(err, os.ErrDeadlineExceeded) || !isWanted || hasAppEnded || time.Since(heldAt) > maxHold {
			return n > 0
		}
	}
}

func readWithin(c net.Conn, b []byte, d time.Duration) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(d)); err != nil {
		return 0, err
	}
	return c.Read(b)
}
