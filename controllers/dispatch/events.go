package dispatch

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/rollcall-dev/rollcall/decision/effect"
)

const (
	// The recorder sends all Events that it gets in parallel, and doesn't say when it is done. So Events have a rate in
	// place of a limit.
	eventBurst, eventsPerSecond = 50, 50
	// maxWaitingEvents limits memory. The log has the changes of further Events.
	maxWaitingEvents = 10_000
)

// eventQueue holds Events in the order of their arrival.
type eventQueue struct {
	limiter *rate.Limiter
	waiting []effect.Effect
}

func newEventQueue() eventQueue {
	return eventQueue{limiter: rate.NewLimiter(eventsPerSecond, eventBurst)}
}

func (q *eventQueue) add(e effect.Event) {
	if len(q.waiting) < maxWaitingEvents {
		q.waiting = append(q.waiting, e)
	}
}

// take removes the Events that the rate allows. Each uses up the allowance of cost Events.
func (q *eventQueue) take(now time.Time, cost int) (taken []effect.Effect) {
	n := 0
	for n < len(q.waiting) && q.limiter.AllowN(now, cost) {
		n++
	}
	taken, q.waiting = q.waiting[:n], q.waiting[n:]
	if len(q.waiting) == 0 {
		q.waiting = nil
	}
	return taken
}
