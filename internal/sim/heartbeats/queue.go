package heartbeats

import "time"

// eventHandler handles simulation events. kind and arg describe the event. These two integers are enough for
// most events, which avoids allocating a closure for each.
type eventHandler interface{ handle(kind int, arg int64) }

// funcHandler is a handler that calls a function.
type funcHandler func()

func (c funcHandler) handle(int, int64) { c() }

type queuedEvent struct {
	at      time.Duration
	seq     uint64 // events of the same time happen in the order in which they were added
	kind    int
	arg     int64
	handler eventHandler
}

func (e *queuedEvent) before(o *queuedEvent) bool {
	return e.at < o.at || e.at == o.at && e.seq < o.seq
}

// eventQueue holds future events in a heap in which each element has four children. That is faster than
// a binary heap, because most of the time goes into reading memory.
type eventQueue struct {
	now           time.Duration // simulated time since the start
	nextSeq       uint64
	heap          []queuedEvent
	handledEvents uint64
}

// scheduleAt schedules an event for the simulated time at, or for the current time if at is in the past.
func (q *eventQueue) scheduleAt(at time.Duration, h eventHandler, kind int, arg int64) {
	e := queuedEvent{at: max(at, q.now), seq: q.nextSeq, kind: kind, arg: arg, handler: h}
	q.nextSeq++
	q.heap = append(q.heap, e)
	i := len(q.heap) - 1
	for i > 0 {
		parent := (i - 1) / 4
		if !e.before(&q.heap[parent]) {
			break
		}
		q.heap[i] = q.heap[parent]
		i = parent
	}
	q.heap[i] = e
}

// scheduleAfter calls f after the time d.
func (q *eventQueue) scheduleAfter(d time.Duration, f func()) {
	q.scheduleAt(q.now+d, funcHandler(f), 0, 0)
}

// runUntil handles all events until a time, and sets the clock to that time.
func (q *eventQueue) runUntil(until time.Duration) {
	for len(q.heap) > 0 && q.heap[0].at <= until {
		e := q.pop()
		q.now = e.at
		q.handledEvents++
		e.handler.handle(e.kind, e.arg)
	}
	q.now = until
}

func (q *eventQueue) pop() queuedEvent {
	top := q.heap[0]
	n := len(q.heap) - 1
	e := q.heap[n]
	q.heap[n] = queuedEvent{}
	q.heap = q.heap[:n]
	if n == 0 {
		return top
	}
	i := 0
	for {
		first := 4*i + 1
		if first >= n {
			break
		}
		least := first
		for c := first + 1; c < min(first+4, n); c++ {
			if q.heap[c].before(&q.heap[least]) {
				least = c
			}
		}
		if !q.heap[least].before(&e) {
			break
		}
		q.heap[i] = q.heap[least]
		i = least
	}
	q.heap[i] = e
	return top
}
