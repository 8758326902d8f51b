package services

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// ackDelay is how long a client's kernel waits before it acknowledges an answer. Until then, the connection is busy.
const ackDelay = 40 * time.Millisecond

var errNotNow = errors.New("the connection can't be moved now")

func (*nodeHandover) CallerOf(_ types.UID, s sockets.Socket) handover.Caller {
	return handover.Caller{Local: s.Local, Remote: s.Remote, Cookie: s.Cookie}
}

func (n *nodeHandover) Protocol(_ types.UID, s sockets.Socket) handover.Protocol {
	switch c := n.sim.connOf(s); {
	case !c.isOpen, c.isProbe(), c.isUpgraded():
		return handover.Other
	case c.isChannel() && c.isDraining:
		return handover.DrainingHTTP2
	case c.isChannel():
		return handover.HTTP2
	case c.serving != nil && c.serving.kind == streamRequest && c.bytesSent > 0 && n.sim.now-c.lastReceiveAt >= handover.MinStreamTime:
		return handover.Streaming
	}
	return handover.HTTP1
}

// Drain sends a GOAWAY to each Channel that the application has accepted, and splices the other connections. If the
// application is silent, it holds the idle ones instead.
func (n *nodeHandover) Drain(_ context.Context, o handover.Order, conns []sockets.Socket) (drained []uint64, err error) {
	h := n.forPod(o.UID)
	h.holdsUntil, h.splicesUntil = 0, n.sim.now+handover.MaxOrderAge
	if o.Receivers[appPort].IsValid() {
		h.holdOrder, h.holdsUntil = o, n.sim.now+handover.MaxOrderAge
	}
	isSilent := o.SilentPorts[appPort]
	for _, s := range conns {
		switch c := n.sim.connOf(s); {
		case c.splice != nil && isSilent:
			c.splice.end()
		case len(drained) >= o.Limit, !c.isOpen, c.hasFIN, c.owner == nil, c.isProbe(), c.isUpgraded(), c.isDraining, c.splice != nil:
		case c.isChannel():
			h.suspendedAt = epoch.Add(n.sim.now)
			h.sendGoAway(c)
			drained = append(drained, s.Cookie)
		case !isSilent:
			h.beginSplice(c, o)
			drained = append(drained, s.Cookie)
		case isSilent && h.canHold(c) && n.sim.now-c.lastSendAt >= ackDelay:
			if slotErr := h.takeHeldSlot(o); slotErr == nil {
				h.hold(c, o)
				drained = append(drained, s.Cookie)
			} else if !errors.Is(slotErr, errNotNow) {
				err = slotErr
			}
		}
	}
	return drained, err
}

func (h *podHandover) canHold(c *conn) bool {
	return prospectOf(c) == handover.Idle && h.relays < handover.MaxRelays
}

func (h *podHandover) takeHeldSlot(o handover.Order) error {
	receiver := o.Receivers[appPort]
	if !receiver.IsValid() || h.held == handover.MaxHeld {
		return errNotNow
	}
	if err := h.checkReachable(receiver); err != nil {
		return err
	}
	h.held++
	return nil
}

// hold takes a connection between two requests. It releases the slot of takeHeldSlot at the end.
func (h *podHandover) hold(c *conn, o handover.Order) {
	h.sim.note("severer: holds a connection of %s", c.pod)
	o.OnTaken()
	h.take(c, o.MaxSilence, func(err error) {
		h.held--
		o.OnEnd(err)
	}).awaitRequest(h.sim.now, o.MaxHold)
}

// splice ends a connection with the next answer of its own application. The model needs no socket filter, because its
// splices meet no race. The methods onAnswer and end accept nil.
type splice struct {
	handover *podHandover
	conn     *conn
	order    handover.Order
	giveUpAt time.Duration
}

func (h *podHandover) beginSplice(c *conn, o handover.Order) {
	h.sim.note("severer: splices a connection of %s", c.pod)
	o.OnTaken()
	c.splice = &splice{handover: h, conn: c, order: o, giveUpAt: h.sim.now + o.MaxHold}
	h.sim.after(handover.IdleCheckInterval, c.splice.supervise)
}

func (x *splice) onAnswer(r *request) {
	if x != nil && (r.kind != streamRequest || x.conn.isSession()) {
		x.conn.isDraining = true
		x.end()
	}
}

// supervise leaves the connection to its application when the order ends, or closes it if it has stayed idle.
func (x *splice) supervise() {
	s, c := x.handover.sim, x.conn
	switch isOverdue := s.now > x.giveUpAt; {
	case c.splice != x:
	case c.isOpen && !isOverdue && s.now < x.handover.splicesUntil:
		s.after(handover.IdleCheckInterval, x.supervise)
	case prospectOf(c) == handover.Idle && (isOverdue || x.order.ClosesIdle):
		s.note("severer: closes a spliced connection of %s", c.pod)
		c.detach()
		c.deliverLoss()
		x.end()
	default:
		x.end()
	}
}

func (x *splice) end() {
	if x == nil {
		return
	}
	x.conn.splice = nil
	x.order.OnEnd(handover.ErrNoHandover)
}

// checkReachable returns errNotNow for one round in each handover.DialResultTTL, while the severer tests the receiver.
func (h *podHandover) checkReachable(to netip.AddrPort) error {
	if at, isChecked := h.checkedAt[to]; !isChecked || h.sim.now-at >= handover.DialResultTTL {
		h.checkedAt[to] = h.sim.now
	}
	switch {
	case h.checkedAt[to] == h.sim.now:
		return errNotNow
	case !h.sim.podAt(to.Addr()).isReachable():
		return errUnreachable
	}
	return nil
}

// awaitRequest closes a held connection that has no request after maxHold, or when the order or the application has ended.
func (x *relay) awaitRequest(heldAt, maxHold time.Duration) {
	s := x.handover.sim
	s.after(handover.HoldCheckInterval, func() {
		switch hasApplicationEnded := x.client.owner.hasExited && s.now-heldAt > handover.MinHold; {
		case x.hasEnded(), x.request != nil:
		case s.now < x.handover.holdsUntil && s.now-heldAt <= maxHold && !hasApplicationEnded:
			x.awaitRequest(heldAt, maxHold)
		default:
			s.note("severer: closes a held connection of %s", x.client.pod)
			x.end(handover.ErrNoHandover)
		}
	})
}

func (h *podHandover) sendGoAway(c *conn) {
	h.sim.note("severer: sends a GOAWAY for %s", c.pod)
	c.isDraining, h.goAwayAt[c] = true, h.sim.now
	h.sim.after(roundTrip, func() { c.caller.(*client).onGoAway(c) })
}

// Refuse ends a Channel's connection that has an unread call. The client repeats the call.
func (n *nodeHandover) Refuse(_ context.Context, o handover.Order, s sockets.Socket, mayFail bool) (bool, error) {
	h, c, now := n.forPod(o.UID), n.sim.connOf(s), n.sim.now
	if !c.isOpen || c.hasFIN || !c.isChannel() || c.unread == nil || c.owner == nil || n.relays == handover.MaxRelays {
		return false, nil
	}
	// The severer recognises the client's library only after a call has ended.
	isHarmless := c.bytesSent > 0 && c.isDraining && now-h.goAwayAt[c] >= handover.GoAwayGrace
	if !mayFail && (!isHarmless || now-c.lastReceiveAt < o.MinWait) {
		return false, nil
	}
	if c.pod.isStalledFor(c) {
		c.unread.rescuedAt = now
	}
	c.detach()
	h.sendGoAway(c)
	n.sim.after(roundTrip, func() { c.caller.(*client).onRefused(c) })
	return true, nil
}
