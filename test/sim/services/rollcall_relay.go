package services

import (
	"context"
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/severer/handover"
)

// relay is the severer's end of a connection that it has taken from an application. It passes one request on, and
// returns the answer with "Connection: close".
type relay struct {
	handover *podHandover
	// application and request are nil while the relay holds an idle connection.
	client, upstream *conn
	request          *request
	// Both connections get a reset if no data has passed for maxSilence after lastDataAt.
	maxSilence, lastDataAt time.Duration
	onEnd                  func(error)
}

func (h *podHandover) take(c *conn, maxSilence time.Duration, onEnd func(error)) *relay {
	h.relays++
	c.relay = &relay{handover: h, client: c, request: c.unread, maxSilence: maxSilence, onEnd: onEnd}
	c.detach()
	return c.relay
}

// detach takes a connection from its application, with its unread request. The sampler and the tap no longer see it.
func (c *conn) detach() {
	c.pod.tap.ignore(c.remote)
	c.unread = nil
	c.close()
}

// ignore stops counting a connection.
func (t *tap) ignore(client netip.AddrPort) {
	if t != nil {
		t.conns[client] = &tappedConn{isClosedByApplication: true}
	}
}

func (x *relay) hasEnded() bool { return x.client.relay == nil }

// dial connects from the client's address.
func (x *relay) dial(to *pod) {
	x.upstream = to.sim.dial(x.client.remote.Addr(), to, x)
	x.upstream.route = x.client.route
	x.restartSilence()
}

func (x *relay) restartSilence() {
	s := x.handover.sim
	x.lastDataAt = s.now
	s.after(x.maxSilence, func() {
		if c := x.client; !x.hasEnded() && s.now-x.lastDataAt >= x.maxSilence {
			c.isClosedByRollcall, c.wasStalled, c.stallAtReset = true, x.upstream.pod.isStalledFor(x.upstream), x.maxSilence
			x.end(errUnfinished)
		}
	})
}

// onRequest receives the next request of a held connection. It returns to its own pod if it can't go to the receiver.
func (x *relay) onRequest(r *request) {
	h, o := x.handover, x.handover.holdOrder
	x.request = r
	isWanted := h.sim.now < h.holdsUntil || x.client.owner.hasExited
	if to := h.dialReceiver(o.Receivers[appPort]); to != nil && isWanted && mayMove(context.Background(), x.client, r, o) {
		x.dial(to)
		return
	}
	h.sim.note("severer: returns a request to %s", x.client.pod)
	x.onEnd(handover.ErrNoHandover)
	x.onEnd, x.maxSilence = func(error) {}, time.Hour
	x.dial(x.client.pod)
}

// onClientEnd passes the client's FIN on.
func (x *relay) onClientEnd() {
	if x.upstream == nil {
		x.end(handover.ErrNoHandover)
		return
	}
	x.upstream.closeWrite()
	x.restartSilence()
}

func (x *relay) onConnected(upstream *conn) {
	upstream.pod.tap.ignore(upstream.remote) // its packets don't pass the pod's interface
	upstream.send(x.request)
	if x.client.hasFIN {
		x.onClientEnd()
	}
}

func (x *relay) onAnswer(_ *conn, r *request) {
	x.client.isDraining = true
	x.client.deliverAnswer(r)
	if r.kind == streamRequest {
		x.restartSilence()
		return
	}
	x.end(nil)
}

func (x *relay) onLost(upstream *conn) {
	c := x.client
	c.isClosedByRollcall, c.wasStalled, c.stallAtReset = upstream.isClosedByRollcall, upstream.wasStalled, upstream.stallAtReset
	x.end(errUnfinished)
}

// end closes both connections. err is nil if the client has its answer.
func (x *relay) end(err error) {
	x.client.relay = nil
	x.handover.relays--
	if x.upstream != nil {
		x.upstream.leave()
	}
	if err != nil {
		x.client.deliverLoss()
	}
	x.onEnd(err)
}
