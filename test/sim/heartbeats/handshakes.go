package heartbeats

import "time"

const (
	// handshakeCPUTime is the CPU time that a server needs for a full TLS handshake: the difference between
	// a connect with and without TLS in `make measure NAME=server`.
	handshakeCPUTime = 650 * time.Microsecond
	// handshakeSlotTimeout is how long a connection waits for its handshake, as in package transport.
	handshakeSlotTimeout = 15 * time.Second
)

// pendingHandshake is a new connection that waits for the server's only handshake slot.
type pendingHandshake struct {
	onDone, onDropped func()
	arrivedAt         time.Duration
	hasEnded          bool // the handshake has begun, or the server has closed the connection
}

// handshakeQueue models the TLS handshakes of a server with one processor. One handshake runs at a time, and
// shares the processor evenly with the event loop.
type handshakeQueue struct {
	waiting   []*pendingHandshake // oldest first
	isRunning bool
}

// longestWait returns how long the oldest connection has been waiting, or 0 if none waits.
func (q *handshakeQueue) longestWait(now time.Duration) time.Duration {
	for len(q.waiting) > 0 && q.waiting[0].hasEnded {
		q.waiting = q.waiting[1:]
	}
	if len(q.waiting) == 0 {
		return 0
	}
	return now - q.waiting[0].arrivedAt
}

// handshake calls onDone when a new connection can carry a CONNECT, which is at once without TLS. It calls
// onDropped instead if the server closes the connection because it has waited too long.
func (s *simServer) handshake(onDone, onDropped func()) {
	if !s.cluster.cfg.TLS {
		onDone()
		return
	}
	h, instance := &pendingHandshake{onDone: onDone, onDropped: onDropped, arrivedAt: s.cluster.now}, s.instanceID
	s.handshakes.waiting = append(s.handshakes.waiting, h)
	s.cluster.scheduleAfter(handshakeSlotTimeout, func() {
		if !h.hasEnded && s.instanceID == instance {
			h.hasEnded = true
			h.onDropped()
		}
	})
	if !s.handshakes.isRunning {
		s.runNextHandshake()
	}
}

// runNextHandshake gives the slot to the newest connection. The server computes the keys even if the client
// has given up.
func (s *simServer) runNextHandshake() {
	q := &s.handshakes
	for q.isRunning = false; !q.isRunning && len(q.waiting) > 0; {
		h := q.waiting[len(q.waiting)-1]
		q.waiting = q.waiting[:len(q.waiting)-1]
		if h.hasEnded {
			continue
		}
		h.hasEnded, q.isRunning = true, true
		s.noteWait(s.cluster.now - h.arrivedAt)
		took := time.Duration(float64(handshakeCPUTime) * s.cpuTimeMultiplier)
		if s.isPacketProcessingScheduled {
			took *= 2
		}
		s.sendAfter(max(took, 1), func() {
			s.sendAfter(s.answerDelay, h.onDone)
			s.runNextHandshake()
		})
	}
}
