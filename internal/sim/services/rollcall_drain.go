package services

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/severer/handover"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

var errNotNow = errors.New("the connection can't be moved now")

func (n *nodeHandover) Protocol(_ types.UID, s sockets.Socket) handover.Protocol {
	switch c := n.sim.connOf(s); {
	case !c.isOpen, c.isProbe():
		return handover.Other
	case c.isChannel() && c.isDraining:
		return handover.DrainingHTTP2
	case c.isChannel():
		return handover.HTTP2
	case c.serving != nil && c.serving.kind == streamRequest && c.bytesSent > 0 && n.sim.now-c.lastReceiveAt >= minStreamTime:
		return handover.Streaming
	}
	return handover.HTTP1
}

// Drain sends a GOAWAY to each Channel that the server has accepted, and holds the other connections that are idle.
func (n *nodeHandover) Drain(_ context.Context, o handover.Order, conns []sockets.Socket) (drained []uint64, err error) {
	h := n.forPod(o.UID)
	h.holdsUntil = 0
	if receivers := o.Receivers[serverPort]; len(receivers) > 0 {
		h.holdReceivers, h.holdsUntil = receivers, n.sim.now+maxOrderAge
	}
	for _, s := range conns {
		if len(drained) >= o.Limit {
			break
		}
		if c := n.sim.connOf(s); n.Protocol(o.UID, s) == handover.HTTP2 && c.owner != nil {
			h.pausedAt = epoch.Add(n.sim.now)
			h.sendGoAway(c)
			drained = append(drained, s.Cookie)
		} else if holdErr := h.holdIdle(c, o); holdErr == nil {
			drained = append(drained, s.Cookie)
		} else if !errors.Is(holdErr, errNotNow) {
			err = holdErr
		}
	}
	return drained, err
}

// holdIdle takes a connection between two requests.
func (h *podHandover) holdIdle(c *conn, o handover.Order) error {
	receivers := o.Receivers[serverPort]
	if prospectOf(c) != handover.Idle || len(receivers) == 0 || h.held == maxHeld || h.relays == maxRelays {
		return errNotNow
	}
	if err := h.checkReachable(receivers[0]); err != nil {
		return err
	}
	h.sim.note("severer: holds an idle connection of %s", c.pod)
	h.held++
	o.OnTaken()
	h.take(c, o.MaxSilence, func(err error) {
		h.held--
		o.OnEnd(err)
	}).awaitRequest(h.sim.now + o.MaxHold)
	return nil
}

// checkReachable returns errNotNow for one round in each dialResultTTL, while the severer tests the receiver.
func (h *podHandover) checkReachable(to netip.AddrPort) error {
	if at, isChecked := h.checkedAt[to]; !isChecked || h.sim.now-at >= dialResultTTL {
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

// awaitRequest closes a held connection that has no request at the time until, or when the order has ended.
func (x *relay) awaitRequest(until time.Duration) {
	s := x.handover.sim
	s.after(holdCheckInterval, func() {
		switch {
		case x.hasEnded(), x.request != nil:
		case s.now < x.handover.holdsUntil && s.now <= until:
			x.awaitRequest(until)
		default:
			s.note("severer: closes a held connection of %s", x.client.pod)
			x.end(handover.ErrNoRequest)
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
	if !c.isOpen || c.hasFIN || !c.isChannel() || c.unread == nil || c.owner == nil || n.relays == maxRelays {
		return false, nil
	}
	// The severer recognises the client's library only after a call has ended.
	isHarmless := c.bytesSent > 0 && c.isDraining && now-h.goAwayAt[c] >= goAwayGrace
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
