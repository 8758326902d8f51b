package backend

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

const (
	// minWait is how long a request must have waited to count. It is a limit of the buckets of outcomes.Counts.
	minWait = 512 * time.Millisecond
	// A proxy passes a request on within forwardingTime. The two ages come from different readings, and can be off by
	// clockSkew.
	forwardingTime, clockSkew = 200 * time.Millisecond, 100 * time.Millisecond
	// maxProbes is how many probes of the agents and the kubelet can wait for a backend, if the proxy passes them on.
	maxProbes = 6
)

// hasOtherCallers reports whether more callers wait for a backend than the pod's clients explain. A proxy hangs up once
// it has answered, so these callers are no proxy. They may send logs or metrics about requests that have long ended.
func (b Backend) hasOtherCallers(w outcomes.Waits) bool {
	callers := 0
	for _, c := range b.Conns {
		if c.IsFromProxy && c.HasInput() && !c.HasCallerLeft {
			callers++
		}
	}
	return callers > 2*(len(w.Open)+w.Unfinished)+maxProbes
}

// waitingAges returns the ages of the requests that have waited for minWait, the youngest first.
func waitingAges(w outcomes.Waits) []time.Duration {
	count, _ := w.AtLeast(minWait)
	ages := slices.Clone(w.Open[len(w.Open)-count:])
	for i := range ages {
		ages[i] += w.Age
	}
	return ages
}

// queueDates has the estimated arrival of each connection in the queue of a Unix socket. It is nil before the first look.
type queueDates map[uint64]time.Time

// apply returns the queue with its times. A connection has arrived at the look that first shows it. Those of the first
// look are assumed to belong to the youngest requests. Both estimates err on the short side.
func (d *queueDates) apply(now time.Time, queue []meter.Conn, w outcomes.Waits) []meter.Conn {
	queue, dates := slices.Clone(queue), queueDates{}
	for i := range queue {
		c := &queue[len(queue)-1-i]
		if at, isKnown := (*d)[c.ID]; isKnown {
			c.SinceReceive = now.Sub(at)
		} else if *d == nil && i < len(w.Open) {
			c.SinceReceive = w.Open[i] + w.Age
		}
		dates[c.ID] = now.Add(-c.SinceReceive)
	}
	*d = dates
	return queue
}

// pair returns the connections that wait for a backend since just after a request that waits too. Each request pairs
// with one connection at most. ages is the result of waitingAges.
func (b Backend) pair(ages []time.Duration) (paired []meter.Conn) {
	conns := slices.DeleteFunc(slices.Clone(b.Conns), func(c meter.Conn) bool {
		return !c.IsFromProxy || c.HasCallerLeft || !c.State().Waits() && (c.State() != meter.Unclear || !c.HasBegunRequest())
	})
	slices.SortFunc(conns, func(a, b meter.Conn) int { return cmp.Compare(a.SinceReceive, b.SinceReceive) })
	maxDelay := forwardingTime + clockSkew
	if b.IsUnix {
		maxDelay += LookInterval
	}
	// The kernel doesn't show whether an accepted Unix connection carries a request. So only their number counts.
	if accepted := len(b.Accepted); min(accepted, len(ages)) >= policy.MinUnreadRequests && 2*accepted >= len(ages) {
		paired = slices.Clone(b.Accepted)
	}
	for len(conns) > 0 && len(ages) > 0 {
		switch delay := ages[0] - conns[0].SinceReceive; {
		case delay < -clockSkew:
			ages = ages[1:]
		case delay > maxDelay:
			conns = conns[1:]
		default:
			paired, conns, ages = append(paired, conns[0]), conns[1:], ages[1:]
		}
	}
	return paired
}
