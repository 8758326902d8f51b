package meter

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
)

// A server has a backlog for backlogMemory after something has waited for minBacklogWait while it worked.
const minBacklogWait, backlogMemory = 400 * time.Millisecond, 10 * time.Second

// Waits says what waits for a server to take it.
type Waits struct {
	// Unread is the number of clients whose request has been unread for policy.MinWait. Longest is their longest wait.
	Unread  int
	Longest time.Duration
	// IsNotReading is true if the server has ignored its clients' requests for Reading.Timeout.
	IsNotReading bool
	// IsRemembered is true if the connections that showed that have gone.
	IsRemembered bool
	// IsBacklogged is true if the server answers clients, while probes or new connections wait for their turn.
	IsBacklogged bool
	// HasFreedWorker is true if the server has taken input that had to wait, since the scan before.
	HasFreedWorker bool
	// QueueStuckFor is how long the server has left its accept queue alone.
	QueueStuckFor time.Duration
	// IsUrgent is true if input waits, so that the next scan may change a decision.
	IsUrgent bool
}

// Waits sums the last scan up.
func (m *Meter) Waits(r Reading) Waits {
	if m.reader.state == blocked && m.provesNotReading(r) {
		m.reader.state = provenNotReading
	}
	w := Waits{IsNotReading: m.reader.state == provenNotReading, HasFreedWorker: m.hasFreedWorker, QueueStuckFor: m.queueStuckFor()}
	w.IsRemembered = w.IsNotReading && m.reader.evidenceAt.Before(m.now)
	hasClients, hasNewInput := false, false
	for _, c := range m.conns {
		hasClients = hasClients || c.isClient()
		hasNewInput = hasNewInput || c.HasInput() && c.since.After(m.reader.activeAt)
		if wait := m.now.Sub(c.since); c.isClient() && c.state == Unread && !c.HasCallerLeft && wait >= policy.MinWait {
			w.Unread, w.Longest = w.Unread+1, max(w.Longest, wait)
		}
	}
	w.IsBacklogged = hasClients && m.now.Sub(m.backloggedAt) < backlogMemory && m.now.Sub(m.servedAt) < r.Timeout
	w.IsUrgent = w.IsBacklogged || w.IsNotReading || hasNewInput || m.port.QueueLength > 0
	return w
}

func (m *Meter) followBacklog() {
	for _, c := range m.conns {
		waitsForTurn := (c.IsProbe || c.IsQueued) && c.state.Waits() && !c.HasCallerLeft && m.now.Sub(c.since) <= policy.MaxWait
		if waitsForTurn && m.servedAt.Sub(c.since) >= minBacklogWait {
			m.backloggedAt = m.servedAt
			return
		}
	}
}
