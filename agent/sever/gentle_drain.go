package sever

import (
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

const (
	// minNoProgressTime is how long the server must at least have made no progress before the severer closes
	// active connections. It is a lower bound for order.After.
	minNoProgressTime = time.Second
	// The severer gets its order after the server has stopped, so it can't watch the server for all of
	// order.After. It must have watched for at least order.After / minWatchDivisor.
	minWatchDivisor = 3
	// idleOnlyPeriod is how long a gentle drain closes only idle connections. Some connections never look
	// idle, such as those of gRPC. After this time, the drain also closes connections that carry one request
	// after the other, right after a response. A connection with a long-running request stays open.
	idleOnlyPeriod = 20 * time.Second
)

// gentleDrain moves the long-lived connections off a server that is slow but makes progress.
type gentleDrain struct {
	startedAt time.Time // when an order first requested the drain; zero if none has
	limiter   tokenBucket
	// closable samples the connections from the last scan that may be closed.
	closable reservoirSample[sockets.Socket]
}

// beginScan discards the connections of the previous scan. It also records when the drain was first
// requested.
func (g *gentleDrain) beginScan(order *v1alpha1.SeverOrder, now time.Time) {
	if order.GentlePerSecond > 0 && g.startedAt.IsZero() {
		g.startedAt = now
	}
	g.closable = reservoirSample[sockets.Socket]{capacity: min(int(order.GentlePerSecond), maxSampledConns)}
}

// addCandidate adds a client's connection to closable if it may be closed. reused is true if the connection
// carries one request after the other, and the server has just answered on it.
func (g *gentleDrain) addCandidate(s sockets.Socket, reused bool, now time.Time) {
	if g.closable.capacity > 0 && (isIdle(s) || reused && now.Sub(g.startedAt) >= idleOnlyPeriod) {
		g.closable.offer(s)
	}
}

// canCloseActiveConns reports whether the next batch may close connections with requests in progress.
func (j *severJob) canCloseActiveConns(order *v1alpha1.SeverOrder, now time.Time) bool {
	watched := order.After == nil || now.Sub(j.progress.firstScanAt) >= order.After.Duration/minWatchDivisor
	return order.ClientsPerSecond > 0 && watched && !j.isServerProgressing(order, now)
}

// isServerProgressing reports whether the server has made progress within order.After.
func (j *severJob) isServerProgressing(order *v1alpha1.SeverOrder, now time.Time) bool {
	return order.After != nil && j.progress.hasProgressWithin(max(order.After.Duration, minNoProgressTime), now)
}

// closeGently closes long-lived connections between requests, if the order asks for a gentle drain. It leaves
// requests in progress open, and explains why in the condition Severing.
func (j *severJob) closeGently(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) error {
	allowed := j.gentleDrain.limiter.refill(now, float64(order.GentlePerSecond), 0)
	closed, gone, err := j.closeConnections(ctx, &j.gentleDrain.closable.items, allowed, now)
	j.gentleDrain.limiter.consume(closed)
	remaining := j.clientSample.offered + len(j.reconnectedConns) - closed - gone
	j.recordCounts(closed, remaining, now)
	switch {
	case j.clientSample.offered == 0: // listClients has set the condition
	case j.isServerProgressing(order, now):
		message := "The server makes progress, so requests in progress stay open."
		if order.GentlePerSecond > 0 {
			message = fmt.Sprintf("The server is slow but makes progress. Closing %d long-lived connections per second, idle ones first.", order.GentlePerSecond)
		}
		j.reporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonServerProgresses, message})
	default:
		j.reporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonWaiting, "The severer watches whether the server makes progress, and leaves requests in progress open."})
	}
	return err
}
