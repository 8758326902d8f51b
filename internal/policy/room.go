package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// MinBacklogWait is how long a probe or a new connection must wait for its turn, for a server to have a backlog.
const MinBacklogWait = 400 * time.Millisecond

// Room estimates from their requests whether some pods could serve more clients. Many pods have no CPU limit that would
// show that.
type Room struct {
	pods, withQueue int
	waited          time.Duration
}

// Add adds a pod. It has a queue if it has a backlog, or IsFull.
func (r *Room) Add(clients Experience, hasQueue bool) {
	r.pods, r.waited = r.pods+1, r.waited+clients.waited()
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
