package sim

import "time"

const (
	// costPing and costConnect are the CPU time that a server needs for a PINGREQ and for a CONNECT with
	// its credentials and session. `make bench-server` has measured them.
	costPing    = 15 * time.Microsecond
	costConnect = 76 * time.Microsecond
	// costClosed is the CPU time for a packet of a connection that was closed in the meantime.
	costClosed = 5 * time.Microsecond
)

// queuedPacket is a packet that waits for the event loop.
type queuedPacket struct {
	cost       time.Duration
	arrivedAt  time.Duration
	isConnOpen func() bool
	respond    func() // sends the answer
}

// isResponsive reports whether the event loop runs.
func (s *simServer) isResponsive() bool { return s.isRunning() && !s.hung }

// deferUntilResponsive calls f when the event loop runs again.
func (s *simServer) deferUntilResponsive(f func()) {
	if s.isRunning() {
		s.blockedCalls = append(s.blockedCalls, f)
		return
	}
	s.deferredEvents = append(s.deferredEvents, queuedEvent{handler: funcHandler(f)})
}

// endHang lets the event loop run again.
func (s *simServer) endHang() {
	s.hung = false
	held := s.blockedCalls
	s.blockedCalls = nil
	for _, f := range held {
		s.cluster.scheduleAt(s.cluster.now, funcHandler(f), 0, 0)
	}
}

// tryFastPath accounts for a packet and returns true if it can be answered at once, without further events.
// It returns false if the server is busy or slow.
func (s *simServer) tryFastPath(cost time.Duration) bool {
	if s.costFactor != 1 || s.answerDelay > 0 || len(s.packetQueue) > 0 || s.processingQueued || s.busyUntil > s.cluster.now+time.Millisecond {
		return false
	}
	s.busyUntil = max(s.busyUntil, s.cluster.now) + cost
	return true
}

// processPacket calls f when the event loop has handled a packet. If wanted returns false by then, f is never
// called.
func (s *simServer) processPacket(cost time.Duration, wanted func() bool, f func()) {
	if s.tryFastPath(cost) {
		f()
		return
	}
	s.packetQueue = append(s.packetQueue, queuedPacket{cost, s.cluster.now, wanted, f})
	if !s.processingQueued {
		s.processingQueued = true
		s.cluster.scheduleAt(max(s.busyUntil, s.cluster.now), s, eventServerProcessPacket, int64(s.instance))
	}
}

// processNextPacket handles the next packet.
func (s *simServer) processNextPacket() {
	if s.hung {
		s.blockedCalls = append(s.blockedCalls, s.processNextPacket)
		return
	}
	if len(s.packetQueue) == 0 {
		s.processingQueued = false
		return
	}
	j := s.packetQueue[0]
	s.packetQueue = s.packetQueue[1:]
	wanted, took := j.isConnOpen(), costClosed
	if wanted {
		took = time.Duration(float64(j.cost) * s.costFactor)
	}
	s.busyUntil = s.cluster.now + took
	s.cluster.scheduleAt(s.busyUntil, s, eventServerProcessPacket, int64(s.instance))
	if !wanted {
		return
	}
	late := s.busyUntil - j.arrivedAt + s.answerDelay
	s.sendAfter(took+s.answerDelay, func() {
		if late >= time.Millisecond {
			s.observeAnswerTime(late)
		}
		j.respond()
	})
}

// sendAfter calls f after a delay, or later if the event loop isn't running then. If the server ends before
// that, f is never called.
func (s *simServer) sendAfter(after time.Duration, f func()) {
	if after == 0 {
		f()
		return
	}
	instance := s.instance
	var trySend func()
	trySend = func() {
		switch {
		case s.instance != instance:
		case s.isResponsive():
			f()
		default:
			s.deferUntilResponsive(trySend)
		}
	}
	s.cluster.scheduleAfter(after, trySend)
}
