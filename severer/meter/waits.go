package meter

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// An application has a backlog if it still works policy.MinBacklogWait after a waiting probe or a queued connection has
// arrived. The Meter remembers the backlog for backlogMemory.
const backlogMemory = 10 * time.Second

// minQueuedTime is more than an idle application needs to wake up, and than a tick of the kernel's clock.
const minQueuedTime = 10 * time.Millisecond

// IsQueuedInput reports whether a request waits for its turn. Older input, and an upload, may be unread on purpose.
func (c Conn) IsQueuedInput() bool {
	return c.Unread > 0 && c.Unread < minUploadSize && c.SinceReceive >= minQueuedTime && c.SinceReceive < deliberateUnreadTime
}

// Waits describes the input that waits for an application to accept or read it.
type Waits struct {
	// Unread is the number of clients whose request has been unread for policy.MinWait. Longest is their longest wait.
	Unread  int
	Longest time.Duration
	// IsBlocked is true if the application runs, but has done nothing since it left input unread.
	IsBlocked bool
	// IsNotReading is true if the application has ignored its clients' requests for Reading.Timeout.
	IsNotReading bool
	// IgnoresMany is true if IsNotReading began with many requests, after Reading.TimeoutForMany.
	IgnoresMany bool
	// IsRemembered is true if IsNotReading comes from earlier scans only, because nothing waits any more.
	IsRemembered bool
	// IsBacklogged is true if the application answers clients, while probes or new connections wait for their turn.
	IsBacklogged bool
	// HasQueue is true if a client waits in the accept queue, or its connection IsQueuedInput.
	HasQueue bool
	// HasFreedWorker is true if the application has taken input that had to wait, since the scan before.
	HasFreedWorker bool
	// QueueStuckFor is how long the application has left its accept queue alone.
	QueueStuckFor time.Duration
	// IsUrgent is true if the next scan may change a decision: input waits, the application is stopped and has clients, or
	// IsBacklogged or IsNotReading is true.
	IsUrgent bool
}

// Waits sums the last scan up. Call it after each End: only Waits knows the Reading, so only it can change the reader's
// state to provenNotReading.
func (m *Meter) Waits(r Reading) Waits {
	if m.reader.state == blocked {
		if m.reader.ignoresMany = m.ignoresMany(r); m.reader.ignoresMany || m.provesNotReading(r) {
			m.reader.state = provenNotReading
		}
	}
	w := Waits{IsNotReading: m.reader.state == provenNotReading, HasFreedWorker: m.hasFreedWorker, QueueStuckFor: m.queueStuckFor()}
	w.IgnoresMany = w.IsNotReading && m.reader.ignoresMany
	w.IsBlocked = m.reader.isBlocked() && !m.port.IsStopped
	w.IsRemembered = w.IsNotReading && m.reader.waitSeenAt.Before(m.now)
	hasClients, hasNewInput := false, false
	for _, c := range m.conns {
		hasClients = hasClients || c.IsClient()
		w.HasQueue = w.HasQueue || c.IsClient() && (c.IsQueued || c.IsQueuedInput())
		hasNewInput = hasNewInput || c.HasInput() && c.arrivedAt.After(m.reader.lastIOAt)
		if wait := m.now.Sub(c.arrivedAt); c.IsClient() && c.state == Unread && !c.HasCallerLeft && wait >= policy.MinWait {
			w.Unread, w.Longest = w.Unread+1, max(w.Longest, wait)
		}
	}
	w.IsBacklogged = hasClients && m.now.Sub(m.backloggedAt) < backlogMemory && m.now.Sub(m.servedAt) < r.Timeout
	w.IsUrgent = w.IsBacklogged || w.IsNotReading || hasNewInput || m.port.QueueLength > 0 || m.port.IsStopped && m.hasClients()
	return w
}

// followBacklog advances backloggedAt if the application has worked for others while a probe or a queued connection
// waited.
func (m *Meter) followBacklog() {
	for _, c := range m.conns {
		waitsForTurn := (c.IsProbe || c.IsQueued) && c.state.Waits() && !c.HasCallerLeft && m.now.Sub(c.arrivedAt) <= policy.MaxWait
		if waitsForTurn && m.servedAt.Sub(c.arrivedAt) >= policy.MinBacklogWait {
			m.backloggedAt = m.servedAt
			return
		}
	}
}
