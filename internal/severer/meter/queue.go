package meter

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// queue is the state of the accept queue.
type queue struct {
	// oldestAt dates its oldest connection. It is zero while the queue is empty.
	oldestAt time.Time
	// movedAt is when the server last accepted a connection, or read a request that had waited.
	movedAt time.Time
}

// followQueue notes whether the server has accepted a connection that the last scan saw in the queue.
func (m *Meter) followQueue(port Port) {
	joined, left, oldest := 0, 0, m.now
	for id, c := range m.conns {
		if c.IsQueued {
			oldest = timing.Earliest(oldest, c.since)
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
		m.queue.oldestAt = oldest
	case port.QueueLength < before, left > 0 && port.QueueLength < before+joined:
		m.noteTaken(m.queue.oldestAt)
		m.queue = queue{oldestAt: oldest, movedAt: m.now}
	}
	if port.QueueLength == 0 {
		m.queue.oldestAt = time.Time{}
	}
}

// queuedFor returns how long the oldest connection in the accept queue has waited.
func (m *Meter) queuedFor() time.Duration { return m.now.Sub(timing.Earliest(m.queue.oldestAt, m.now)) }

// queueStuckFor returns how long scans have shown that the server accepts nothing.
func (m *Meter) queueStuckFor() time.Duration {
	if m.mayBeStarting() {
		return 0
	}
	return min(m.queuedFor(), m.now.Sub(timing.Latest(m.queue.movedAt, m.startedAt)))
}
