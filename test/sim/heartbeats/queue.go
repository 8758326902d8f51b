package heartbeats

import (
	"time"

	"github.com/rollcall-dev/rollcall/test/sim/events"
)

// eventHandler handles simulation events. kind and arg describe the event. These two integers are enough for
// most events, which avoids allocating a closure for each.
type eventHandler interface{ handle(kind int, arg int64) }

// funcHandler is a handler that calls a function.
type funcHandler func()

func (c funcHandler) handle(int, int64) { c() }

type queuedEvent struct {
	kind    int
	arg     int64
	handler eventHandler
}

// eventQueue is the simulated time, with the events that are still to come.
type eventQueue struct {
	now           time.Duration // simulated time since the start
	future        events.Queue[queuedEvent]
	handledEvents uint64
}

// scheduleAt schedules an event for the simulated time at, or for the current time if at is in the past.
func (q *eventQueue) scheduleAt(at time.Duration, h eventHandler, kind int, arg int64) {
	q.future.Push(max(at, q.now), queuedEvent{kind: kind, arg: arg, handler: h})
}

// scheduleAfter calls f after the time d.
func (q *eventQueue) scheduleAfter(d time.Duration, f func()) {
	q.scheduleAt(q.now+d, funcHandler(f), 0, 0)
}

// runUntil handles all events until a time, and sets the clock to that time.
func (q *eventQueue) runUntil(until time.Duration) {
	for q.future.HasEventUntil(until) {
		var e queuedEvent
		q.now, e = q.future.Pop()
		q.handledEvents++
		e.handler.handle(e.kind, e.arg)
	}
	q.now = until
}
