// Package events holds the future events of a simulation, in the order of their simulated time.
package events

import "time"

// Queue is a heap in which each element has four children. That is faster than a binary heap, because most of the
// time goes into reading memory. The zero value is an empty queue.
type Queue[E any] struct {
	heap   []entry[E]
	pushed uint64
}

type entry[E any] struct {
	at time.Duration
	// number counts the entries, so that events of the same time keep the order in which they were pushed.
	number uint64
	event  E
}

func (e *entry[E]) isBefore(other *entry[E]) bool {
	return e.at < other.at || e.at == other.at && e.number < other.number
}

// Push adds an event.
func (q *Queue[E]) Push(at time.Duration, event E) {
	e := entry[E]{at: at, number: q.pushed, event: event}
	q.pushed++
	q.heap = append(q.heap, e)
	i := len(q.heap) - 1
	for i > 0 {
		parent := (i - 1) / 4
		if !e.isBefore(&q.heap[parent]) {
			break
		}
		q.heap[i] = q.heap[parent]
		i = parent
	}
	q.heap[i] = e
}

// HasEventUntil reports whether an event happens at or before a time.
func (q *Queue[E]) HasEventUntil(end time.Duration) bool {
	return len(q.heap) > 0 && q.heap[0].at <= end
}

// Pop removes the first event, and returns it with its time. The queue must not be empty.
func (q *Queue[E]) Pop() (time.Duration, E) {
	first, n := q.heap[0], len(q.heap)-1
	last := q.heap[n]
	q.heap[n] = entry[E]{}
	q.heap = q.heap[:n]
	if n > 0 {
		q.sinkFromRoot(last)
	}
	return first.at, first.event
}

// sinkFromRoot replaces the root by e, and moves e down to its place.
func (q *Queue[E]) sinkFromRoot(e entry[E]) {
	i, n := 0, len(q.heap)
	for firstChild := 1; firstChild < n; firstChild = 4*i + 1 {
		earliest := firstChild
		for child := firstChild + 1; child < min(firstChild+4, n); child++ {
			if q.heap[child].isBefore(&q.heap[earliest]) {
				earliest = child
			}
		}
		if !q.heap[earliest].isBefore(&e) {
			break
		}
		q.heap[i] = q.heap[earliest]
		i = earliest
	}
	q.heap[i] = e
}
