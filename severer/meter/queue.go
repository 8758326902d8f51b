package meter

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// queue is the state of the accept queue.
type queue struct {
	// oldestAt is when the oldest connection in the queue arrived. It is zero if and only if the last scan found the
	// queue empty. Once set, it changes only when the application or the severer takes a connection from the queue.
	oldestAt time.Time
	// movedAt is when the application last accepted a connection from the queue, or read a request that had waited for
	// policy.MinWait. It doesn't change when the severer takes a connection from the queue for a handover.
	movedAt time.Time
}

// followQueue notes whether the application has accepted a connection that the previous scan saw in the queue. It must
// run before End stores port, because it compares port with m.port.
func (m *Meter) followQueue(port Port) {
	joined, left, oldest := 0, 0, m.now
	for id, c := range m.conns {
		if c.IsQueued {
			oldest = timing.Earliest(oldest, c.arrivedAt)
			if !m.previous[id].IsQueued {
				joined++
			}
		}
	}
	for id, c := range m.previous {
		if c.IsQueued && !m.conns[id].IsQueued {
			left++
		}
	}
	switch before := m.port.QueueLength; {
	case m.queue.oldestAt.IsZero(), port.DequeuedAt.After(m.lastScanAt):
		// The queue was empty, or the severer has taken connections from it. Neither case shows work of the application.
		m.queue.oldestAt = oldest
	case port.QueueLength < before, left > 0 && port.QueueLength < before+joined:
		// The application has accepted a connection: the queue is shorter, or has grown by less than the new connections. A
		// queued connection that is missing from this scan proves nothing alone. If its caller has reset it, the kernel
		// no longer lists it, but still keeps it in the queue.
		m.noteTaken(m.queue.oldestAt)
		m.queue = queue{oldestAt: oldest, movedAt: m.now}
	}
	if port.QueueLength == 0 {
		m.queue.oldestAt = time.Time{}
	}
}

// queuedFor returns how long the oldest connection in the accept queue has waited.
func (m *Meter) queuedFor() time.Duration { return m.now.Sub(timing.Earliest(m.queue.oldestAt, m.now)) }

// queueStuckFor returns how long connections have waited in the accept queue while the queue didn't move. Only the time
// since startedAt counts. It returns 0 while the application may be starting.
func (m *Meter) queueStuckFor() time.Duration {
	if m.mayBeStarting() {
		return 0
	}
	return min(m.queuedFor(), m.now.Sub(timing.Latest(m.queue.movedAt, m.startedAt)))
}
