package sever

import (
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/severer/handover"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

const (
	// minUnreadInService is how long a request must be unread in a pod that stays in service.
	minUnreadInService = time.Second
	// firstHandoverWave is the share of a second's handovers that may begin at once.
	firstHandoverWave = 0.5
	// maxProblemLength is the limit of status.severed.handoverProblem.
	maxProblemLength = 256
)

// requestTaker is a handover.Node.
type requestTaker interface {
	Round(context.Context, handover.Order) (int, error)
	Prospect(types.UID, sockets.Socket) handover.Prospect
}

// handoverState is the part of a job that passes unread requests to other pods.
type handoverState struct {
	limiter tokenBucket
	// works is true if the last round had no error.
	works bool
	// sparingSince is when a connection first stayed open only for its handover.
	sparingSince time.Time
}

// handOver runs one round, if the order asks for it. It reports whether that has begun to hand a request over.
func (j *severJob) handOver(ctx context.Context, order *v1alpha1.SeverOrder, minWait time.Duration, now time.Time) bool {
	h, rate := &j.handover, float64(order.HandoversPerSecond)
	if h.works = false; rate == 0 {
		return false
	}
	begun, err := j.severer.taker.Round(ctx, handover.Order{
		UID: order.PodUID, Pod: j.target.Pod, Receivers: j.target.receivers, Limit: h.limiter.refill(now, rate, int(rate*firstHandoverWave)),
		MinWait: minWait, MaxSilence: max(limitsOf(order).Running, policy.DefaultRunningLimit), OnTaken: j.countHandover, OnEnd: j.severer.metrics.countHandover,
	})
	h.limiter.consume(begun)
	if h.works = err == nil; h.works && len(j.target.receivers) == 0 {
		err = errNoReceiver
	}
	if err != nil && ctx.Err() == nil {
		j.statusReporter.updateCounts(func(d *v1alpha1.Severed) { d.HandoverProblem = fmt.Sprintf("%.*s", maxProblemLength, err) })
	}
	return begun > 0
}

// countHandover may be called by any goroutine.
func (j *severJob) countHandover() {
	j.statusReporter.updateCounts(func(d *v1alpha1.Severed) {
		d.HandedOver++
		addClosed(d, 1, j.severer.source.Now())
	})
}

// canHandOver reports whether a round can save the present or the next request of a connection.
func (j *severJob) canHandOver(s sockets.Socket, order *v1alpha1.SeverOrder) bool {
	return j.handover.works && len(j.target.receivers[s.Local.Port()]) > 0 && j.severer.taker.Prospect(order.PodUID, s) != handover.None
}

// spares reports whether a connection that is due for a reset stays open for its handover. It gets as long as a
// request that the server has begun.
func (j *severJob) spares(s sockets.Socket, order *v1alpha1.SeverOrder) bool {
	if !j.canHandOver(s, order) {
		return false
	}
	if j.handover.sparingSince.IsZero() {
		j.handover.sparingSince = j.severer.source.Now()
	}
	return j.severer.source.Since(j.handover.sparingSince) < limitsOf(order).Running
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
