package policy

import (
	"math"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// MinBacklogWait is how long a probe or a new connection must wait for its turn, for a pod to have a backlog.
const MinBacklogWait = 400 * time.Millisecond

// fullLoad is what Room.WouldOverflow estimates for a pod that is just full, if its requests are equally long.
const fullLoad = 0.85

// Room estimates from their requests whether some pods could serve more clients. Many pods have no CPU limit that would
// show that.
type Room struct {
	pods, withQueue, queuePercent int
	waited                        time.Duration
}

// Add adds a pod. It has a queue if it has a backlog, or IsFull. queuePercent is that of wire.ClientWaits.
func (r *Room) Add(clients Experience, hasQueue bool, queuePercent int) {
	r.pods, r.waited, r.queuePercent = r.pods+1, r.waited+clients.waited(), r.queuePercent+queuePercent
	if hasQueue {
		r.withQueue++
	}
}

// IsEmpty reports whether there is no pod.
func (r Room) IsEmpty() bool { return r.pods == 0 }

// IsUsedUp reports whether there is no pod, or most can't keep up with the clients that they have.
func (r Room) IsUsedUp() bool { return r.IsEmpty() || 2*r.withQueue > r.pods }

// HasQueue reports whether a pod can't keep up with the clients that it has.
func (r Room) HasQueue() bool { return r.withQueue > 0 }

// IsDoubtful reports whether the clients of one more pod might be too many. The counts don't show how many requests a
// pod can work on at once. So room is only certain while pods with a single worker each would be idle half of the time.
func (r Room) IsDoubtful() bool {
	return r.HasQueue() || 2*r.waited >= time.Duration(r.pods)*wire.RequestWindow
}

// WouldOverflow reports whether the clients of one more pod would be too many. A single worker with the load L has a
// queue for L² of the time, if its requests vary much in length. Equal requests and more workers cause fewer queues, so
// the true load is usually higher than this estimate.
func (r Room) WouldOverflow() bool {
	load := math.Sqrt(float64(r.queuePercent) / 100 / float64(max(1, r.pods)))
	return !r.IsEmpty() && load*float64(r.pods+1) >= fullLoad*float64(r.pods)
}
