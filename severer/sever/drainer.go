package sever

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// maxIdleTime is how recently an HTTP/1.x client must have used its connection for the severer to drain it. A
// drain ends only with the client's next request, and may close the connection if none comes.
const maxIdleTime = 10 * time.Second

// drainer moves the clients of one pod without failing a request. It works the same whether Rollcall or Kubernetes has
// taken the pod out of its Services: only the drainTerms differ.
type drainer struct {
	severer *Severer
	limiter tokenBucket
	// undrainable has the protocol of each open connection that can never be drained, by socket cookie. The severer
	// doesn't ask for the protocol of these connections again.
	undrainable map[uint64]handover.Protocol
	// leaving has the cookies of the connections that were drained, and may still finish their calls.
	leaving map[uint64]bool
	// hasWork is true while connections still wait to be drained, or unread HTTP/2 calls wait to be refused.
	hasWork bool
	// relays counts the connections that the severer has spliced or taken, and still has. begunAt is when the last
	// handover or drain began.
	relays  atomic.Int32
	begunAt time.Time
}

// drainTerms say where the clients of a pod may go, and how fast.
type drainTerms struct {
	// order needs UID, Pod and PodEndsAt. Only a pod that may hang has Receivers, SilentPorts and ProxiedPorts.
	order     handover.Order
	perSecond int32
	// hasPeer reports whether the clients of a port would reach another pod. If it is nil, they would.
	hasPeer func(port uint16) bool
	// hang is nil if the pod answers, even with errors.
	hang *hangTerms
}

// hangTerms apply to a failed pod that may hang.
type hangTerms struct {
	maxSilence time.Duration
	// stillReads reports whether the application reads requests on a port. If it doesn't, the severer drains no HTTP/1.x:
	// the next request stays unread and can be handed over then, unless the stall has ended.
	stillReads func(port uint16) bool
	// refuse ends an HTTP/2 connection with a GOAWAY for its unread calls, if that fails none. It is nil if the calls
	// must wait for the deadline.
	refuse func(sockets.Socket) bool
}

// drainsHTTP1 demands a receiver for a pod that may hang. Without one, too few pods work, and more clients could
// overload them. The exception is a pod whose proxy answers with errors: its clients would never give up their connections.
func (t drainTerms) drainsHTTP1(port uint16) bool {
	if t.hang != nil {
		return t.hang.stillReads(port) && (t.order.Receivers[port].IsValid() || t.order.ProxiedPorts[port])
	}
	return t.hasPeer == nil || t.hasPeer(port)
}

func newDrainer(s *Severer) *drainer { return &drainer{severer: s, leaving: map[uint64]bool{}} }

// moveClients runs one round for clients that no Service routes to the pod any more. On a hung pod, an HTTP/2
// connection needs two rounds. The first sends a GOAWAY that only tells the client to reconnect. A later round refuses
// the calls that the application hasn't read, so that the client repeats them elsewhere.
func (d *drainer) moveClients(ctx context.Context, t drainTerms, clients []podconns.Conn, now time.Time) error {
	rate := float64(t.perSecond)
	limit, undrainable := d.limiter.refill(now, rate, int(rate*initialBurstShare)), map[uint64]handover.Protocol{}
	var ready, unused []sockets.Socket
	hasUnreadCalls := false
	for _, c := range clients {
		protocol, isKnown := d.undrainable[c.Cookie]
		if !isKnown {
			protocol = d.severer.taker.Protocol(t.order.UID, c.Socket)
		}
		hasReceiver := t.order.Receivers[c.Port].IsValid()
		mayRefuse := protocol.IsHTTP2() && c.ReadQueue > 0 && hasReceiver && t.hang != nil && t.hang.refuse != nil
		hasUnreadCalls = hasUnreadCalls || mayRefuse
		switch {
		case protocol == handover.Other, protocol == handover.UnprovenHTTP2:
			undrainable[c.Cookie] = protocol
		case mayRefuse && limit > 0 && t.hang.refuse(c.Socket):
			limit--
			d.limiter.consume(1)
			d.leaving[c.Cookie] = true
		case protocol == handover.HTTP2, protocol == handover.HTTP1 && isInUse(c) && t.drainsHTTP1(c.Port):
			ready = append(ready, c.Socket)
		case protocol == handover.HTTP1 && hasReceiver && t.order.ProxiedPorts[c.Port]:
			unused = append(unused, c.Socket) // the proxy would read its next request, which is then lost
		}
	}
	ready = append(ready, unused...)
	d.undrainable = undrainable
	drained, err := d.drainSome(ctx, t, ready, limit, now)
	d.limiter.consume(drained)
	d.hasWork = drained < len(ready) || hasUnreadCalls
	return err
}

// isInUse reports whether the client has recently sent a request or got an answer, or waits for one.
func isInUse(c podconns.Conn) bool {
	info := c.TCPInfo
	return info != nil && (min(info.TimeSinceLastReceive, info.TimeSinceLastSend) < maxIdleTime || info.TimeSinceLastReceive+meter.PromptTime < info.TimeSinceLastSend)
}

// drainSome drains up to limit of the connections, in the given order, and returns their number.
func (d *drainer) drainSome(ctx context.Context, t drainTerms, conns []sockets.Socket, limit int, now time.Time) (int, error) {
	o := t.order
	o.Limit, o.MaxHold = limit, policy.DefaultRunningLimit
	o.OnTaken, o.OnEnd = func() { d.relays.Add(1) }, d.endRelay
	if t.hang != nil {
		o.MaxSilence = t.hang.maxSilence
	}
	drained, err := d.severer.taker.Drain(ctx, o, conns)
	for _, cookie := range drained {
		d.leaving[cookie], d.begunAt = true, now
	}
	return len(drained), err
}

// endRelay records the end of a relay. Any goroutine may call it.
func (d *drainer) endRelay(err error) {
	d.relays.Add(-1)
	if s := d.severer; time.Since(s.cfg.Handover.LimitedAt()) < s.limitWarnings.Interval {
		s.limitWarnings.Do(func() {
			s.cfg.Logger.Warn("The severer is at a limit of its connections or its memory, so clients move more slowly")
		})
	}
	if !errors.Is(err, handover.ErrNoHandover) {
		d.severer.metrics.countHandover(err)
	}
}

// forgetDeparted returns how many drained connections have left the application since its last call. A drained
// connection that is still among clients doesn't count yet, because it may still get a reset.
func (d *drainer) forgetDeparted(clients []podconns.Conn) int {
	before := d.leaving
	d.leaving = map[uint64]bool{}
	for _, c := range clients {
		if before[c.Cookie] {
			d.leaving[c.Cookie] = true
		}
	}
	return len(before) - len(d.leaving)
}
