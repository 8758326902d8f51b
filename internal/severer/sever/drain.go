package sever

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/severer/handover"
	"github.com/rollcall-dev/rollcall/internal/severer/meter"
	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

const (
	// routingDelay is how long the severer waits after the pod has left the EndpointSlices, before it tells a client to
	// reconnect. kube-proxy waits up to that long between two updates (minSyncPeriod). A client that reconnects earlier
	// could reach the hung pod again, and would wait in its accept queue.
	routingDelay = time.Second
	// maxIdleTime is how recently an HTTP/1.x client must have used its connection for the severer to drain it. The
	// severer has to hold a drained connection until the client's next request, and can hold only a limited number.
	maxIdleTime = 10 * time.Second
)

// drainState is the part of a job that moves clients without failing a request.
type drainState struct {
	limiter tokenBucket
	// unroutedSince is when the severer first saw that no Service routes to the pod.
	unroutedSince time.Time
	// undrainable has the protocol of each open connection that can never be drained, by socket cookie. The severer
	// doesn't ask for the protocol of these connections again.
	undrainable map[uint64]handover.Protocol
	// leaving has the cookies of the connections that were drained, and may still finish their calls.
	leaving map[uint64]bool
	// hasWork is true while connections still wait to be drained, or unread HTTP/2 calls wait to be refused.
	hasWork bool
}

// canDrain reports whether the order asks for drains, and the severer can do that.
func (j *severJob) canDrain(order *v1alpha1.SeverOrder) bool {
	return order.Drain.ConnectionsPerSecond > 0 && j.severer.taker.Problem(order.PodUID) == nil
}

// drainClients moves the clients of a pod that is out of service, without failing their requests. An HTTP/2 connection
// needs two rounds. The first sends a GOAWAY that refuses no call, and only tells the client to reconnect. A later
// round refuses the calls that the server hasn't read, so that the client repeats them elsewhere.
func (j *severJob) drainClients(ctx context.Context, order *v1alpha1.SeverOrder, clients []podconns.Conn, now time.Time) {
	d, rate := &j.drain, float64(order.Drain.ConnectionsPerSecond)
	j.countDeparted(clients, now)
	d.hasWork = j.canDrain(order)
	if !d.hasWork || now.Sub(d.unroutedSince) < routingDelay {
		return
	}
	limit, undrainable := d.limiter.refill(now, rate, int(rate*initialBurstShare)), map[uint64]handover.Protocol{}
	// The client repeats a refused call on another pod, and that call may be what has blocked this pod. So before the
	// deadline, calls are refused only if a handover is possible too, which needs a receiver and one more ready pod.
	mayRefuse := func(port uint16) bool { return j.handover.works && len(j.target.receivers[port]) > 0 }
	var ready []sockets.Socket
	hasUnreadCalls := false
	for _, c := range clients {
		if j.target.servicesByRoutedPort[c.Port] != "" {
			continue
		}
		protocol, isKnown := d.undrainable[c.Cookie]
		if !isKnown {
			protocol = j.severer.taker.Protocol(order.PodUID, c.Socket)
		}
		hasUnreadCalls = hasUnreadCalls || protocol.IsHTTP2() && c.ReadQueue > 0 && mayRefuse(c.Port)
		switch {
		case protocol == handover.Other, protocol == handover.UnprovenHTTP2:
			undrainable[c.Cookie] = protocol
		case protocol.IsHTTP2() && limit > 0 && mayRefuse(c.Port) && j.refuseUnreadCalls(ctx, order, c.Socket, false):
			limit--
			d.limiter.consume(1)
			d.leaving[c.Cookie] = true
		case protocol == handover.HTTP2, protocol == handover.HTTP1 && j.shouldHold(c, order):
			ready = append(ready, c.Socket)
		}
	}
	d.undrainable = undrainable
	drained := j.drainSome(ctx, order, ready, limit, now)
	d.limiter.consume(len(drained))
	d.hasWork = len(drained) < len(ready) || hasUnreadCalls
}

// shouldHold reports whether the severer should take an idle HTTP/1.x connection from the server, and hold it until the
// next request. That is needed only while the server still reads. If the server has stopped reading, the next request
// stays unread, so the severer can still hand it over then. The stall may also end before that request arrives.
func (j *severJob) shouldHold(c podconns.Conn, order *v1alpha1.SeverOrder) bool {
	return isInUse(c) && len(j.receiversOfDrain(order)[c.Port]) > 0 && j.stall.metersByPort[c.Port].IsActive(maxIdleTime)
}

// isInUse reports whether the client has recently sent a request or got an answer, or waits for one.
func isInUse(c podconns.Conn) bool {
	info := c.TCPInfo
	return info != nil && (min(info.TimeSinceLastReceive, info.TimeSinceLastSend) < maxIdleTime || info.TimeSinceLastReceive+meter.PromptTime < info.TimeSinceLastSend)
}

// receiversOfDrain returns the pods that may get the next request of a drained HTTP/1.x connection.
func (j *severJob) receiversOfDrain(order *v1alpha1.SeverOrder) map[uint16][]netip.AddrPort {
	hasReceiver := order.Handover.RequestsPerSecond > 0 && j.target.receiverUID == order.Handover.ReceiverUID
	if hasReceiver || order.Drain.ToAnyPod {
		return j.target.receivers
	}
	return nil
}

// drainSome drains up to limit of the connections, in the given order. It returns the cookies of the drained ones.
func (j *severJob) drainSome(ctx context.Context, order *v1alpha1.SeverOrder, conns []sockets.Socket, limit int, now time.Time) []uint64 {
	maxSilence := max(limitsOf(order).Running, policy.DefaultRunningLimit)
	if order.Drain.ToAnyPod {
		maxSilence = time.Hour // no pod has failed, so a silent request is only slow
	}
	drained, err := j.severer.taker.Drain(ctx, handover.Order{
		UID: order.PodUID, Pod: j.target.Pod, Receivers: j.receiversOfDrain(order), Limit: limit, MaxSilence: maxSilence, MaxHold: policy.DefaultRunningLimit,
		IncludesBusy: order.Drain.ToAnyPod, OnTaken: func() { j.handover.running.Add(1) }, OnEnd: j.endHandover,
	}, conns)
	if err != nil && ctx.Err() == nil {
		j.reportHandoverProblem(err)
	}
	if len(drained) > 0 {
		j.handover.begunAt = now
	}
	for _, cookie := range drained {
		j.drain.leaving[cookie] = true
	}
	return drained
}

// refuseUnreadCalls ends an HTTP/2 connection with a GOAWAY for its unread calls, and reports whether it has done so.
func (j *severJob) refuseUnreadCalls(ctx context.Context, order *v1alpha1.SeverOrder, s sockets.Socket, mayFail bool) bool {
	if s.ReadQueue == 0 {
		return false
	}
	isRefused, err := j.severer.taker.Refuse(ctx, handover.Order{UID: order.PodUID, MinWait: meter.PromptTime}, s, mayFail)
	if err != nil && !errors.Is(err, context.Canceled) {
		j.reportHandoverProblem(err)
	}
	if isRefused {
		j.severer.metrics.refusedConnsTotal.Inc()
	}
	return isRefused
}

// countDeparted adds the drained connections that have left the server to the status. A drained connection that is
// still among clients doesn't count yet, because it may still get a reset.
func (j *severJob) countDeparted(clients []podconns.Conn, now time.Time) {
	before := j.drain.leaving
	j.drain.leaving = map[uint64]bool{}
	for _, c := range clients {
		if before[c.Cookie] {
			j.drain.leaving[c.Cookie] = true
		}
	}
	j.countDrained(len(before)-len(j.drain.leaving), now)
}

func (j *severJob) countDrained(conns int, now time.Time) {
	if conns == 0 {
		return
	}
	j.severer.metrics.drainedConnsTotal.Add(float64(conns))
	j.statusReporter.updateCounts(func(d *v1alpha1.Severed) {
		d.Drained += int32(conns)
		addClosed(d, conns, now)
	})
}

// reset ends a connection, normally with a TCP reset. If the order asks for drains and the connection has unread HTTP/2
// calls, reset first tries a GOAWAY that refuses them, so that the client may repeat them.
func (j *severJob) reset(ctx context.Context, order *v1alpha1.SeverOrder, s sockets.Socket) error {
	if !j.canDrain(order) || !j.refuseUnreadCalls(ctx, order, s, true) {
		if err := j.podSockets.Destroy(ctx, s); err != nil {
			return err
		}
		j.countMissedHandover(s)
	}
	delete(j.drain.leaving, s.Cookie)
	return nil
}
