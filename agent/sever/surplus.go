package sever

import (
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// maxSurplusConns limits how many surplus connections of one server may be closed, to bound memory use.
const maxSurplusConns = 50000

// surplusState tracks the connections of a healthy server that has too many.
//
// The clients reconnect to any server, also to this one. So the job chooses once which connections it may
// close, before any severer closes the first one. It never closes a connection that came later, because its
// client may have moved already.
type surplusState struct {
	// closable are the connections that may still be closed. Once isSelectionFinal is true, no connections
	// are added.
	closable         []sockets.Socket
	isSelectionFinal bool
	openConns        int
	listedAt         time.Time
}

// closeSurplus closes connections while the server has more than spec.keep, as fast as the rate limit allows.
func (j *severJob) closeSurplus(ctx context.Context, fo *v1alpha1.Failover, order *v1alpha1.SeverOrder, now time.Time) error {
	s, keep := &j.surplus, int(*fo.Spec.Keep)
	if now.Sub(s.listedAt) >= maxListAge {
		if err := j.recountSurplus(ctx, int(*fo.Spec.Count)); err != nil {
			return err
		}
		s.listedAt = now
	}
	allowed := min(j.limiter.refill(now, float64(order.ClientsPerSecond), 0), s.openConns-keep)
	closed, gone, err := j.closeConnections(ctx, &s.closable, allowed, now)
	j.limiter.consume(closed)
	s.openConns -= closed + gone
	j.recordWave(closed, s.openConns, now)
	switch {
	case closed > 0 || err != nil:
	case s.openConns <= keep:
		j.reporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonNoSurplus, fmt.Sprintf("The server has at most %d connections.", keep)})
	case len(s.closable) == 0:
		j.reporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonNoSurplus, "The severer has closed all connections that it may close. The others may be from clients that have moved already."})
	case order.ClientsPerSecond == 0:
		j.reporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonWaiting, "The severer has chosen the connections to close, and waits for the controller."})
	}
	return err
}

// recountSurplus counts the connections. The first time, it also chooses which may be closed.
func (j *severJob) recountSurplus(ctx context.Context, limit int) error {
	s := &j.surplus
	found := reservoirSample[sockets.Socket]{capacity: min(limit, maxSurplusConns)}
	if s.isSelectionFinal {
		found.capacity = 0
	}
	err := j.ns.List(ctx, sockets.Query{LocalPort: j.target.port}, func(c sockets.Socket) error {
		if j.target.isExternalClient(c) && !j.target.observerAddresses[c.Remote.Addr().WithZone("")] {
			found.offer(c)
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.openConns = found.offered
	if !s.isSelectionFinal {
		s.closable, s.isSelectionFinal = found.items, true
	}
	return nil
}
