package sever

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/severer/handover"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// minUnreadInService is how long a request must be unread in a pod that stays in service.
	minUnreadInService = time.Second
	// firstHandoverWave is the share of a second's handovers that may begin at once.
	firstHandoverWave = 0.5
	// maxOverdue is how much later than usual a request gets its reset, if the handovers stand still.
	maxOverdue = time.Second
	// maxProblemLength is the limit of status.severed.handoverProblem.
	maxProblemLength = 256
)

// requestTaker is a handover.Node.
type requestTaker interface {
	Round(context.Context, handover.Order) (int, error)
	Prospect(types.UID, sockets.Socket) handover.Prospect
	Problem(types.UID) error
	Protocol(types.UID, sockets.Socket) handover.Protocol
	Drain(context.Context, handover.Order, []sockets.Socket) ([]uint64, error)
	Refuse(ctx context.Context, o handover.Order, s sockets.Socket, mayFail bool) (bool, error)
}

// handoverState is the part of a job that passes unread requests to other pods.
type handoverState struct {
	limiter tokenBucket
	minWait time.Duration
	// works is true if the last round had no error.
	works bool
	// sparingSince is when a connection first stayed open only for its handover.
	sparingSince time.Time
	// Since overdueSince, requests that are due for a reset have waited without any handover, most recently at overdueAt.
	overdueSince, overdueAt time.Time
	// running counts the requests that wait for their receivers. The last began at begunAt.
	running atomic.Int32
	begunAt time.Time
}

// handOver runs one round, if the order asks for it. It reports whether that has begun to hand a request over.
func (j *severJob) handOver(ctx context.Context, order *v1alpha1.SeverOrder, minWait time.Duration, now time.Time) bool {
	h, rate := &j.handover, float64(order.Handover.RequestsPerSecond)
	h.works, h.minWait = false, minWait
	if rate == 0 && order.HandoversPerSecond > 0 {
		j.reportHandoverProblem(errOldController)
	}
	if rate == 0 || j.target.receiverUID != order.Handover.ReceiverUID { // the next check of the pod finds a new receiver
		return false
	}
	begun, err := j.severer.taker.Round(ctx, handover.Order{
		UID: order.PodUID, Pod: j.target.Pod, Receivers: j.target.receivers, Limit: h.limiter.refill(now, rate, int(rate*firstHandoverWave)),
		MinWait: minWait, MaxSilence: max(limitsOf(order).Running, policy.DefaultRunningLimit), OnTaken: j.countHandover, OnEnd: j.endHandover,
		TrustedObservers: j.target.trustedObservers,
	})
	h.limiter.consume(begun)
	if begun > 0 {
		h.begunAt, h.overdueSince = now, now
	}
	h.works = err == nil
	if h.works && len(j.target.receivers) == 0 {
		err = errNoReceiver
	}
	if err != nil && ctx.Err() == nil {
		j.reportHandoverProblem(err)
	}
	return begun > 0
}

func (j *severJob) reportHandoverProblem(err error) {
	j.statusReporter.updateCounts(func(d *v1alpha1.Severed) { d.HandoverProblem = fmt.Sprintf("%.*s", maxProblemLength, err) })
}

// countHandover and endHandover may be called by any goroutine.
func (j *severJob) countHandover() {
	j.handover.running.Add(1)
	j.statusReporter.updateCounts(func(d *v1alpha1.Severed) {
		d.HandedOver++
		addClosed(d, 1, j.severer.source.Now())
	})
}

func (j *severJob) endHandover(err error) {
	j.handover.running.Add(-1)
	if !errors.Is(err, handover.ErrNoRequest) {
		j.severer.metrics.countHandover(err)
	}
}

// awaitsAnswers reports whether handovers keep the Failover going. An eviction of the pod would cut them off.
func (j *severJob) awaitsAnswers(order *v1alpha1.SeverOrder, now time.Time) bool {
	return j.handover.running.Load() > 0 && now.Sub(j.handover.begunAt) < limitsOf(order).Running
}

// spares reports whether a connection that is due for a reset stays open for its handover. It gets as long as a
// request that the server has begun. If the server reads on, no request would stay unread.
func (j *severJob) spares(s sockets.Socket, order *v1alpha1.SeverOrder, readsOn bool) bool {
	h, now := &j.handover, j.severer.source.Now()
	if !h.works || len(j.target.receivers[s.Local.Port()]) == 0 {
		return false
	}
	switch prospect := j.severer.taker.Prospect(order.PodUID, s); {
	case prospect == handover.None, prospect == handover.Idle && readsOn:
		return false
	case prospect == handover.Waiting:
		if now.Sub(h.overdueAt) > maxOverdue {
			h.overdueSince = now
		}
		h.overdueAt = now
		if now.Sub(h.overdueSince) > h.minWait+maxOverdue {
			return false
		}
	}
	h.sparingSince = timing.Earliest(h.sparingSince, now)
	return now.Sub(h.sparingSince) < limitsOf(order).Running
}

// noteReset counts a connection that was reset with an unread request, although handovers work.
func (j *severJob) noteReset(s sockets.Socket) {
	if j.handover.works && s.ReadQueue > 0 {
		j.statusReporter.updateCounts(func(d *v1alpha1.Severed) { d.NotHandedOver++ })
		j.severer.metrics.handoversTotal.WithLabelValues(resultUnproven).Inc()
	}
}

func awaitsRequests(order *v1alpha1.SeverOrder) severCondition {
	return severCondition{metav1.ConditionFalse, v1alpha1.ReasonRequestsRunning,
		fmt.Sprintf("The severer hands the next request of each idle connection over. It waits for up to %v (failover.sever.runningRequestsAfter).", limitsOf(order).Running)}
}
