package sever

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// minUnreadInService is how long a request must be unread before it is handed over, if its pod stays in service.
	minUnreadInService = time.Second
	// initialBurstShare is the initial burst of handovers and drains, as a share of their rate per second.
	initialBurstShare = 0.5
	// maxResetDelay limits how long the severer postpones a reset so that it can hand the connection's request over. If
	// no handover begins for handoverState.minWait plus maxResetDelay, the severer resets the connection.
	maxResetDelay = time.Second
	// maxProblemLength is the limit of status.severed.handoverProblem.
	maxProblemLength = 256
)

// requestTaker has the methods of handover.Node that a job uses.
type requestTaker interface {
	Round(context.Context, handover.Order) (int, error)
	Prospect(types.UID, sockets.Socket) handover.Prospect
	OpenRequests(types.UID, sockets.Socket) handover.OpenRequests
	CallerOf(types.UID, sockets.Socket) handover.Caller
	Session(types.UID, sockets.Socket) session.Kind
	StopCounting(sockets.Socket)
	Problem(types.UID) error
	Protocol(types.UID, sockets.Socket) handover.Protocol
	Drain(context.Context, handover.Order, []sockets.Socket) ([]uint64, error)
	Refuse(ctx context.Context, o handover.Order, s sockets.Socket, mayFail bool) (bool, error)
	DequeuedAt(types.UID) time.Time
	SuspendedAt(types.UID) time.Time
}

// handoverState is the part of a job that passes unread requests to other pods.
type handoverState struct {
	limiter tokenBucket
	// minWait is how long a request had to be unread in the last round to be handed over.
	minWait time.Duration
	// restsUntil is when the next round may begin.
	restsUntil time.Time
	// works is true if the last round had no error, and hasBegun if it has begun a handover.
	works, hasBegun bool
	// firstKeptOpenAt is when the severer first kept a connection open only for its handover.
	firstKeptOpenAt time.Time
	// A request is overdue if it is due for a reset, but still waits for its handover. overdueSince is when such
	// requests began to wait, and restarts whenever a handover begins. lastOverdueAt is when the severer last saw an
	// overdue request.
	overdueSince, lastOverdueAt time.Time
}

// handOver runs one round of handovers, if the order asks for them. It reports whether the round has begun to hand over
// at least one request. A request must have been unread for minWait.
func (j *severJob) handOver(ctx context.Context, order *v1alpha1.SeverOrder, minWait time.Duration, now time.Time) bool {
	h, rate := &j.handover, float64(order.Handover.RequestsPerSecond)
	h.works, h.hasBegun, h.minWait = false, false, minWait
	// If the order names a new receiver, wait until the next check of the pod has found the receiver's endpoints.
	if rate == 0 || j.target.receivers.uid != order.Handover.ReceiverUID {
		return false
	}
	limits := limitsOf(order)
	o := j.orderWithReceiver(order)
	o.Limit, o.MinWait, o.MaxSilence = h.limiter.refill(now, rate, int(rate*initialBurstShare)), minWait, max(limits.Running, policy.DefaultRunningLimit)
	o.OnTaken, o.OnEnd = j.countHandover, j.endHandover
	begun, err := j.severer.taker.Round(ctx, o)
	h.limiter.consume(begun)
	if begun > 0 {
		j.drain.begunAt, h.overdueSince, h.hasBegun = now, now, true
	}
	h.works = err == nil
	if h.works && len(j.target.receivers.byPort) == 0 {
		err = errNoReceiver
	}
	if err != nil && ctx.Err() == nil {
		j.reportHandoverProblem(err)
	}
	return begun > 0
}

// orderWithReceiver returns the parts of a handover.Order that say which requests may go where. Its functions outlive
// this step of the job, so they have their own copy of the target.
func (j *severJob) orderWithReceiver(order *v1alpha1.SeverOrder) handover.Order {
	s, target, failover := j.severer, j.target, j.failoverName
	return handover.Order{
		UID: order.PodUID, Pod: target.Pod, PodEndsAt: target.endsAt, SparesWrites: !limitsOf(order).ResetsWrites,
		Receivers: target.receivers.byPort, IsReceiverLast: target.receivers.isLast && !j.stall.beganStopped,
		MayMove: func(ctx context.Context, callers []handover.Caller) []bool {
			mayMove := make([]bool, len(callers))
			for i, c := range s.traceRequests(ctx, callers) {
				mayMove[i] = target.wayOf(c).hasReceiver
			}
			return mayMove
		},
		Dial: func(ctx context.Context, client netip.Addr, port uint16) (*net.TCPConn, error) {
			hop := hopRequest{Failover: failover, Receiver: target.receivers.uid, Client: client, Port: port}
			return s.cfg.Channel.Connect(ctx, target.receivers.node, hopPath, hop)
		},
	}
}

// handOverInService runs a round for a failed pod that still gets new connections.
func (j *severJob) handOverInService(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) {
	j.handOver(ctx, order, meter.PromptTime, now)
	j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonWaiting, "The pod is still in service, so the severer only hands requests over."})
}

func (j *severJob) reportHandoverProblem(err error) {
	j.statusReporter.updateCounts(func(d *v1alpha1.Severed) { d.HandoverProblem = fmt.Sprintf("%.*s", maxProblemLength, err) })
}

// countHandover counts a request that the severer has taken from the application. Any goroutine may call it.
func (j *severJob) countHandover() {
	j.drain.relays.Add(1)
	j.statusReporter.updateCounts(func(d *v1alpha1.Severed) {
		d.HandedOver++
		addClosed(d, 1, j.severer.source.Now())
	})
}

// endHandover follows each countHandover. Any goroutine may call it.
func (j *severJob) endHandover(err error) {
	if err != nil {
		j.statusReporter.updateCounts(func(d *v1alpha1.Severed) { d.Unanswered++ })
	}
	j.drain.endRelay(err)
}

// awaitsAnswers reports whether requests that were handed over still wait for their answers, and have time left. They
// keep the Failover going, because the answers pass through the pod's network, and an eviction would cut them off.
func (j *severJob) awaitsAnswers(order *v1alpha1.SeverOrder, now time.Time) bool {
	return j.drain.relays.Load() > 0 && now.Sub(j.drain.begunAt) < limitsOf(order).Running
}

// keepsOpenForHandover reports whether a connection that is due for a reset stays open, so that its request can be
// handed over. Connections stay open for at most as long as a request that the application has begun
// (policy.Limits.Running). If appStillReads, an idle connection doesn't stay open: the application would read its next
// request, and only unread requests can be handed over.
func (j *severJob) keepsOpenForHandover(s sockets.Socket, w way, order *v1alpha1.SeverOrder, appStillReads bool) bool {
	h, now := &j.handover, j.severer.source.Now()
	if !h.works || !w.hasReceiver {
		return false
	}
	switch prospect := j.severer.taker.Prospect(order.PodUID, s); {
	case h.hasBegun && s.ReadQueue > 0:
		// A step for a crowd can take seconds, and Prospect then judges an outdated socket. So only a step that begins
		// no handover may reset an unread request.
		h.overdueSince = now
	case prospect == handover.None, prospect == handover.Idle && appStillReads:
		return false
	case prospect == handover.Waiting:
		if now.Sub(h.lastOverdueAt) > maxResetDelay {
			h.overdueSince = now
		}
		h.lastOverdueAt = now
		if now.Sub(h.overdueSince) > h.minWait+maxResetDelay {
			return false
		}
	}
	h.firstKeptOpenAt = timing.Earliest(h.firstKeptOpenAt, now)
	return now.Sub(h.firstKeptOpenAt) < limitsOf(order).Running
}

// countMissedHandover counts a connection that was reset with an unread request, although handovers work.
func (j *severJob) countMissedHandover(s sockets.Socket) {
	if j.handover.works && s.ReadQueue > 0 {
		j.statusReporter.updateCounts(func(d *v1alpha1.Severed) { d.NotHandedOver++ })
		j.severer.metrics.handoversTotal.WithLabelValues(resultUnproven).Inc()
	}
}

func awaitingHandoverCondition(order *v1alpha1.SeverOrder) severCondition {
	return severCondition{metav1.ConditionFalse, v1alpha1.ReasonRequestsRunning,
		fmt.Sprintf("The severer hands the next request of each idle connection over. It waits for up to %v.", limitsOf(order).Running)}
}
