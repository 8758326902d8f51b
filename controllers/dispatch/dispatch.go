// Package dispatch decides when the effects of a decision begin. The loss of a zone causes thousands of writes, and the
// API server is in trouble too. So only a few run at a time, and those that free clients never wait for the others.
//
// The package neither chooses effects nor carries them out: packages core and execute do that. It keeps nothing that a
// new leader needs, because the core requests each effect until it sees the result.
package dispatch

import (
	"container/heap"
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/controllers/lead"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// maxRoutingWrites, maxMoveWrites and maxCheckpointWrites are the limits of their lanes.
	maxRoutingWrites, maxMoveWrites, maxCheckpointWrites = 32, 32, 8
	// maxBulkWritesBesideRouting is the limit of bulkLane while routingLane is full. It isn't 0, so that a status can
	// still report that the writes there fail.
	maxBulkWritesBesideRouting = 1
	// recheckInterval is how often the Queue looks at what waits, if no effect ends meanwhile.
	recheckInterval = 250 * time.Millisecond
	// notBegun is the error of an effect that has left the queue without running.
	notBegun = "it was still waiting for its turn"
)

// Executor begins and cancels effects without blocking. It must pass the result of each to Queue.Enqueue, except for
// Events and log lines.
type Executor interface {
	Dispatch(ctx context.Context, t *lead.Term, start []effect.Effect, stop []string)
}

// Queue stands between the core and an Executor. A waiting effect needs no goroutine, and its time limit doesn't run yet.
type Queue struct {
	throttle *Throttle
	results  func(core.Input)
	wake     chan struct{}

	mu       sync.Mutex
	jobs     map[string]*job // by key
	lanes    [laneCount]lane
	arrivals uint64
	// The Events about states have a queue of their own, so that one decision's thousands don't delay all others.
	stateEvents, otherEvents eventQueue
	// stops are the keys of running effects that the Executor has yet to cancel, and logLines what it has yet to log.
	stops           []string
	logLines        []effect.Effect
	nextExpiryCheck time.Time
}

// New returns an empty Queue. It calls results, which must not block, once for each effect that has a result.
func New(throttle *Throttle, results func(core.Input)) *Queue {
	q := &Queue{
		throttle: throttle, results: results, wake: make(chan struct{}, 1), jobs: map[string]*job{},
		stateEvents: newEventQueue(), otherEvents: newEventQueue(),
	}
	for i := range q.lanes {
		q.lanes[i].placeEnds = map[*job]time.Time{}
	}
	return q
}

// Run passes effects to x when their turn comes, until ctx ends.
func (q *Queue) Run(ctx context.Context, x Executor) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-q.wake:
		case <-timer.C:
		}
		ready := q.takeReady(time.Now())
		x.Dispatch(ctx, nil, nil, ready.stops)
		for _, j := range ready.jobs {
			x.Dispatch(j.ctx, j.term, []effect.Effect{j.effect}, nil)
		}
		x.Dispatch(ctx, nil, ready.notifications, nil)
		if ready.isMoreWaiting {
			timer.Reset(recheckInterval)
		}
	}
}

// Submit queues the effects of a decision, and stops those that it no longer wants. It doesn't block. t is nil while
// this controller isn't the leader.
func (q *Queue) Submit(ctx context.Context, t *lead.Term, d core.Decision) {
	if len(d.EffectsToStart)+len(d.EffectKeysToStop) == 0 {
		return
	}
	defer timing.Wake(q.wake)
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, key := range d.EffectKeysToStop {
		q.stop(key)
	}
	now := time.Now()
	for _, e := range d.EffectsToStart {
		switch e := e.(type) {
		case effect.StateChanged:
			if e.Event != nil {
				q.stateEvents.add(*e.Event)
			}
			e.Event = nil
			q.logLines = append(q.logLines, e)
		case effect.Event:
			q.otherEvents.add(e)
		default:
			q.arrivals++
			j := &job{priority: priorityOf(d, e), effect: e, key: e.Key(), ctx: ctx, term: t, queuedAt: now, arrival: q.arrivals}
			q.jobs[j.key] = j
			heap.Push(&q.lanes[j.lane].waiting, j)
		}
	}
}

// stop lets a running CreateFailover finish. The API server may create the object anyway, and the core would then create
// a second one. A running status of a node finishes too, unless it has an order: the core only wants it to begin sooner.
func (q *Queue) stop(key string) {
	j := q.jobs[key]
	if j == nil {
		return
	}
	if j.index >= 0 {
		q.giveBack(j)
	} else if !mustFinish(j.effect) {
		q.stops = append(q.stops, key)
	}
}

func mustFinish(e effect.Effect) bool {
	switch e := e.(type) {
	case effect.CreateFailover:
		return true
	case effect.WriteFailoverStatus:
		return e.Failover.OfNode() && sweepRound(e.Failover) == 0
	}
	return false
}

// giveBack removes a waiting job, and tells the core that it has failed.
func (q *Queue) giveBack(j *job) {
	heap.Remove(&q.lanes[j.lane].waiting, j.index)
	delete(q.jobs, j.key)
	q.results(core.EffectDone{Request: effect.Envelope{Effect: j.effect}, Error: notBegun, NeverBegan: true})
}

// Enqueue takes the result of an effect from the Executor, and passes it on. It doesn't block.
func (q *Queue) Enqueue(in core.Input) {
	if done, ok := in.(core.EffectDone); ok {
		q.release(done.Request.Key())
	}
	q.results(in)
}

func (q *Queue) release(key string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if j := q.jobs[key]; j != nil {
		delete(q.lanes[j.lane].placeEnds, j)
		delete(q.jobs, key)
	}
	timing.Wake(q.wake)
}

// readyWork is what the Executor must do now. It must cancel stops before it begins jobs, which may have the same keys.
type readyWork struct {
	stops         []string
	jobs          []*job
	notifications []effect.Effect
	isMoreWaiting bool
}

func (q *Queue) takeReady(now time.Time) readyWork {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.giveBackOutdated(now)
	ready := readyWork{stops: q.stops, notifications: q.logLines}
	q.stops, q.logLines = nil, nil
	take := func(id laneID, limit int) { ready.jobs = append(ready.jobs, q.lanes[id].take(now, limit)...) }
	take(routingLane, maxRoutingWrites)
	take(directLane, math.MaxInt)
	take(movesLane, maxMoveWrites)
	take(checkpointLane, maxCheckpointWrites)
	bulkLimit := q.throttle.limit(now)
	if len(q.lanes[routingLane].waiting) > 0 {
		bulkLimit = min(bulkLimit, maxBulkWritesBesideRouting)
	}
	take(bulkLane, bulkLimit)
	if bulkLimit > 0 && len(q.lanes[bulkLane].waiting) == 0 {
		cost := maxBulkWrites / bulkLimit
		ready.notifications = slices.Concat(ready.notifications, q.otherEvents.take(now, cost), q.stateEvents.take(now, cost))
	}
	ready.isMoreWaiting = q.hasWaiting()
	return ready
}

func (q *Queue) hasWaiting() bool {
	return len(q.stateEvents.waiting)+len(q.otherEvents.waiting) > 0 || slices.ContainsFunc(q.lanes[:], func(l lane) bool { return len(l.waiting) > 0 })
}

// giveBackOutdated gives back the jobs that have waited for longer than their maxWait.
func (q *Queue) giveBackOutdated(now time.Time) {
	if now.Before(q.nextExpiryCheck) {
		return
	}
	q.nextExpiryCheck = now.Add(recheckInterval)
	for _, j := range q.jobs {
		if j.index >= 0 && j.maxWait > 0 && now.Sub(j.queuedAt) >= j.maxWait {
			q.giveBack(j)
		}
	}
}
