package execute

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// maxStatusWrites is how many statuses of Presences are written at a time. When a zone fails, all Presences
// change at once. Without a limit, the API server would work on all of them in parallel, and each write would
// take seconds, including those that move clients.
const maxStatusWrites = 16

// statusRank returns the priority of a status in the writeQueue. A Presence that tracks nodes comes first, because
// failed nodes explain why many other Presences change. Among the others, Presences with more members come first.
func statusRank(s v1alpha1.PresenceStatus) int32 {
	if s.Subject == v1alpha1.SubjectNodes {
		return math.MaxInt32
	}
	return s.Counts.Members
}

// writeQueue admits maxStatusWrites writes at a time. The others wait, the highest rank first, and then in the
// order of their arrival. The zero value is ready for use.
type writeQueue struct {
	mu      sync.Mutex
	running int
	waiting []*waitingWrite // in the order of admission
}

type waitingWrite struct {
	rank     int32
	admitted chan struct{}
}

// enter waits until a write may begin. Unless it returns an error, the caller must call leave after the write.
func (q *writeQueue) enter(ctx context.Context, rank int32) error {
	w := &waitingWrite{rank: rank, admitted: make(chan struct{})}
	q.update(func() {
		i := len(q.waiting)
		for i > 0 && q.waiting[i-1].rank < rank {
			i--
		}
		q.waiting = slices.Insert(q.waiting, i, w)
	})
	select {
	case <-w.admitted:
		return nil
	case <-ctx.Done():
	}
	q.update(func() {
		if i := slices.Index(q.waiting, w); i >= 0 {
			q.waiting = slices.Delete(q.waiting, i, i+1)
		} else { // it was admitted meanwhile
			q.running--
		}
	})
	return ctx.Err()
}

func (q *writeQueue) leave() { q.update(func() { q.running-- }) }

// update makes a change, and then admits as many writes as it can.
func (q *writeQueue) update(change func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	change()
	for ; q.running < maxStatusWrites && len(q.waiting) > 0; q.running++ {
		close(q.waiting[0].admitted)
		q.waiting = q.waiting[1:]
	}
}
