package sever

import (
	"context"
	"errors"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// minSilence is how long a failed pod must have answered no client, before a drain sends requests to the receiver.
const minSilence = 2 * time.Second

// canDrain reports whether the order asks for drains, and the severer can do that.
func (j *severJob) canDrain(order *v1alpha1.SeverOrder) bool {
	return order.Drain.ConnectionsPerSecond > 0 && j.severer.taker.Problem(order.PodUID) == nil
}

// drainClients moves the clients of a pod that Rollcall has taken out of service. ways has one for each client.
func (j *severJob) drainClients(ctx context.Context, order *v1alpha1.SeverOrder, clients []podconns.Conn, ways []way, now time.Time) {
	j.countDrained(j.drain.forgetDeparted(clients), now)
	j.drain.hasWork = j.canDrain(order)
	if !j.drain.hasWork || now.Sub(j.unroutedSince) < j.severer.cfg.ProxyDelay {
		return
	}
	var movable []podconns.Conn
	for i, w := range ways {
		if !w.isPinned && w.obstacle == "" {
			movable = append(movable, clients[i])
		}
	}
	if err := j.drain.moveClients(ctx, j.drainTerms(ctx, order, movable), movable, now); err != nil && ctx.Err() == nil {
		j.reportHandoverProblem(err)
	}
}

// drainTerms returns the terms of the controller's order.
func (j *severJob) drainTerms(ctx context.Context, order *v1alpha1.SeverOrder, clients []podconns.Conn) drainTerms {
	t := drainTerms{
		order:     handover.Order{UID: order.PodUID, Pod: j.target.Pod, PodEndsAt: j.target.endsAt},
		hasPeer:   func(port uint16) bool { return j.target.receivers.byPort[port].IsValid() },
		perSecond: order.Drain.ConnectionsPerSecond,
	}
	if order.Drain.ToAnyPod {
		return t
	}
	t.order = j.orderWithReceiver(order)
	if order.Handover.RequestsPerSecond == 0 || j.target.receivers.uid != order.Handover.ReceiverUID {
		t.order.Receivers = nil
	}
	t.order.SilentPorts, t.order.ProxiedPorts = j.findSilentPorts(clients), j.stall.proxiedPorts
	t.hang = &hangTerms{
		maxSilence: max(limitsOf(order).Running, policy.DefaultRunningLimit),
		stillReads: func(port uint16) bool { return j.stall.stillReads(port, maxIdleTime) },
	}
	// The client repeats a refused call on another pod, and that call may be what has blocked this pod. So before the
	// deadline, calls are refused only if a handover is possible too.
	if j.handover.works {
		t.hang.refuse = func(s sockets.Socket) bool { return j.refuseUnreadCalls(ctx, order, s, false) }
	}
	return t
}

// findSilentPorts returns the ports on which clients have waited while the pod has answered none. On its other ports,
// even a failed pod gets the last request of each connection. That request may fail, as it would without Rollcall.
func (j *severJob) findSilentPorts(clients []podconns.Conn) map[uint16]bool {
	silent := map[uint16]bool{}
	for _, c := range clients {
		stall := j.stall.byPort[c.Port]
		if stall.Silence >= minSilence || stall.SinceWork >= minSilence && j.stall.metersByPort[c.Port].Describe(j.target.Measure(c)).Wait >= policy.MinWait {
			silent[c.Port] = true
		}
	}
	return silent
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
		if err := j.resetter.reset(ctx, s); err != nil {
			return err
		}
		j.countMissedHandover(s)
	}
	delete(j.drain.leaving, s.Cookie)
	return nil
}
