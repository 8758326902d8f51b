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
	// leastStall is the shortest time without progress before a wave, whatever the order says.
	leastStall = time.Second
	// The severer gets its order after the stall has begun, so it can't watch all of order.After. It must
	// have watched one part in watchShare.
	watchShare = 3
	// idleFirst is how long a gentle move closes only idle connections. Some connections never look
	// idle, such as those of gRPC. After this time, it also closes those that carry one request after
	// the other, right after an answer. A connection on which a long request waits stays.
	idleFirst = 20 * time.Second
)

// gentleMove moves the long-lived connections off a server that is slow but makes progress.
type gentleMove struct {
	began time.Time // when an order first asked for it; zero if none has
	pace  pace
	// closable are connections of the last list that may be closed.
	closable sample[sockets.Socket]
}

// beginScan forgets the connections of the last list.
func (g *gentleMove) beginScan(order *v1alpha1.SeverOrder, now time.Time) {
	if order.GentlePerSecond > 0 && g.began.IsZero() {
		g.began = now
	}
	g.closable = sample[sockets.Socket]{size: min(int(order.GentlePerSecond), sampleMost)}
}

// consider takes a client's connection. reused is the result of progressTracker.observe.
func (g *gentleMove) consider(s sockets.Socket, reused bool, now time.Time) {
	if g.closable.size > 0 && (idle(s) || reused && now.Sub(g.began) >= idleFirst) {
		g.closable.show(s)
	}
}

// mayCloseAll tells whether the next wave may close connections with requests in progress.
func (j *job) mayCloseAll(order *v1alpha1.SeverOrder, now time.Time) bool {
	watched := order.After == nil || now.Sub(j.progress.began) >= order.After.Duration/watchShare
	return order.ClientsPerSecond > 0 && watched && !j.progresses(order, now)
}

// progresses tells whether the server has made progress within the time that the order names.
func (j *job) progresses(order *v1alpha1.SeverOrder, now time.Time) bool {
	return order.After != nil && j.progress.within(max(order.After.Duration, leastStall), now)
}

// spare leaves requests in progress alone, and says why. It closes long-lived connections if the order
// asks for a gentle move.
func (j *job) spare(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) error {
	due := j.gentle.pace.due(now, float64(order.GentlePerSecond), 0)
	ended, gone, err := j.destroy(ctx, &j.gentle.closable.kept, due, now)
	j.gentle.pace.take(ended)
	left := j.found.seen + len(j.strayed) - ended - gone
	j.count(ended, left, now)
	switch {
	case j.found.seen == 0: // list has said so
	case j.progresses(order, now):
		message := "The server makes progress, so requests in progress stay open."
		if order.GentlePerSecond > 0 {
			message = fmt.Sprintf("The server is slow but makes progress. Closing %d long-lived connections per second, idle ones first.", order.GentlePerSecond)
		}
		j.reporter.say(saying{metav1.ConditionFalse, v1alpha1.ReasonServerProgresses, message})
	default:
		j.reporter.say(saying{metav1.ConditionFalse, v1alpha1.ReasonWaiting, "The severer watches whether the server makes progress, and leaves requests in progress open."})
	}
	return err
}
