package dispatch

import (
	"cmp"
	"container/heap"
	"context"
	"maps"
	"time"

	"github.com/rollcall-dev/rollcall/controllers/lead"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

// maxPlaceTime is how long a running effect counts toward the limit of its lane. The executor repeats a refused write
// for effect.ExecutionTimeout, and a few such writes must not block all others. So if the API server doesn't answer at
// all, five times the limit can be in progress.
const maxPlaceTime = effect.ExecutionTimeout / 5

// job is an effect that waits or runs.
type job struct {
	priority
	effect effect.Effect
	key    string
	// ctx and term are those of the decision. An effect must not run in a later term.
	ctx      context.Context
	term     *lead.Term
	queuedAt time.Time
	arrival  uint64
	// index is the position in lane.waiting, or -1 once the job has left it.
	index int
}

// lane holds the jobs that share a limit.
type lane struct {
	waiting jobHeap
	// placeEnds says until when each running job counts toward the limit.
	placeEnds map[*job]time.Time
}

// take removes the first waiting jobs, until limit jobs hold a place.
func (l *lane) take(now time.Time, limit int) (taken []*job) {
	if len(l.waiting) > 0 && len(l.placeEnds) >= limit {
		maps.DeleteFunc(l.placeEnds, func(_ *job, end time.Time) bool { return !now.Before(end) })
	}
	for len(l.waiting) > 0 && len(l.placeEnds) < limit {
		j := heap.Pop(&l.waiting).(*job)
		l.placeEnds[j] = now.Add(maxPlaceTime)
		taken = append(taken, j)
	}
	return taken
}

// jobHeap implements heap.Interface.
type jobHeap []*job

func (h jobHeap) Len() int { return len(h) }

func (h jobHeap) Less(i, k int) bool {
	a, b := h[i], h[k]
	return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(b.size, a.size), cmp.Compare(a.arrival, b.arrival)) < 0
}

func (h jobHeap) Swap(i, k int) {
	h[i], h[k] = h[k], h[i]
	h[i].index, h[k].index = i, k
}

func (h *jobHeap) Push(x any) {
	j := x.(*job)
	j.index, *h = len(*h), append(*h, j)
}

func (h *jobHeap) Pop() any {
	last := len(*h) - 1
	j := (*h)[last]
	(*h)[last], j.index = nil, -1
	*h = (*h)[:last]
	return j
}
