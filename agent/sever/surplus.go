package sever

import (
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// chosenMost limits how many surplus connections of one server may be closed. It limits the memory.
const chosenMost = 50000

// surplus is what a job knows of a healthy server that has too many connections.
//
// The clients reconnect to any server, also to this one. So the job chooses once which connections it may
// close, before any severer closes the first one. It never closes a connection that came later: its
// client may have moved already.
type surplus struct {
	// chosen are the connections that may still be closed. If fixed is true, the job chooses no more.
	chosen []sockets.Socket
	fixed  bool
	// open is how many connections the server has.
	open     int
	listedAt time.Time
}

// trim closes connections while the server has more than it keeps, as many as the pace allows.
func (j *job) trim(ctx context.Context, fo *v1alpha1.Failover, order *v1alpha1.SeverOrder, now time.Time) error {
	s, keep := &j.surplus, int(*fo.Spec.Keep)
	if now.Sub(s.listedAt) >= listAnew {
		if err := j.recount(ctx, int(*fo.Spec.Count)); err != nil {
			return err
		}
		s.listedAt = now
	}
	due := min(j.pace.due(now, float64(order.ClientsPerSecond), 0), s.open-keep)
	ended, gone, err := j.destroy(ctx, &s.chosen, due, now)
	j.pace.take(ended)
	s.open -= ended + gone
	j.account(ended, s.open, now)
	switch {
	case ended > 0 || err != nil:
	case s.open <= keep:
		j.reporter.say(saying{metav1.ConditionFalse, v1alpha1.ReasonNoSurplus, fmt.Sprintf("The server has at most %d connections.", keep)})
	case len(s.chosen) == 0:
		j.reporter.say(saying{metav1.ConditionFalse, v1alpha1.ReasonNoSurplus, "The severer has closed all connections that it may close. The others may be from clients that have moved already."})
	case order.ClientsPerSecond == 0:
		j.reporter.say(saying{metav1.ConditionFalse, v1alpha1.ReasonWaiting, "The severer has chosen the connections to close, and waits for the controller."})
	}
	return err
}

// recount counts the connections. The first time, it also chooses which may be closed.
func (j *job) recount(ctx context.Context, most int) error {
	s := &j.surplus
	found := sample[sockets.Socket]{size: min(most, chosenMost)}
	if s.fixed {
		found.size = 0
	}
	err := j.ns.List(ctx, sockets.Query{LocalPort: j.target.port}, func(c sockets.Socket) error {
		if j.target.client(c) && !j.target.spared[c.Remote.Addr().WithZone("")] {
			found.show(c)
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.open = found.seen
	if !s.fixed {
		s.chosen, s.fixed = found.kept, true
	}
	return nil
}
