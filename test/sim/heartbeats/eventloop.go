package heartbeats

import "time"

const (
	// pingCPUTime and connectCPUTime are the CPU time that a server needs for a PINGREQ, and for a CONNECT
	// including authentication and session setup. Both were measured with `make measure NAME=server`.
	pingCPUTime    = 15 * time.Microsecond
	connectCPUTime = 76 * time.Microsecond
	// closedConnPacketCPUTime is the CPU time that a server needs for a queued packet whose connection has
	// been closed in the meantime.
	closedConnPacketCPUTime = 5 * time.Microsecond
)

// queuedPacket is a packet that waits for the event loop.
type queuedPacket struct {
	cpuTime    time.Duration
	arrivedAt  time.Duration
	isConnOpen func() bool
	respond    func() // sends the answer
}

// isResponsive reports whether the event loop runs.
func (s *simServer) isResponsive() bool { return s.isRunning() && !s.hung }

// deferUntilResponsive calls f when the event loop runs again.
func (s *simServer) deferUntilResponsive(f func()) {
	if s.isRunning() {
		s.callsBlockedByHang = append(s.callsBlockedByHang, f)
		return
	}
	s.deferredEvents = append(s.deferredEvents, queuedEvent{handler: funcHandler(f)})
}

// endHang lets the event loop run again.
func (s *simServer) endHang() {
	s.hung = false
	held := s.callsBlockedByHang
	s.callsBlockedByHang = nil
	for _, f := range held {
		s.cluster.scheduleAt(s.cluster.now, funcHandler(f), 0, 0)
	}
}

// tryProcessImmediately charges the CPU time for a packet and returns true if the server can answer the
// packet at once, without scheduling an event. It returns false if the server is busy or slow.
func (s *simServer) tryProcessImmediately(cost time.Duration) bool {
	if s.cpuTimeMultiplier != 1 || s.answerDelay > 0 || len(s.packetQueue) > 0 ||
		s.isPacketProcessingScheduled || s.handshakes.isRunning || s.busyUntil > s.cluster.now+time.Millisecond {
		return false
	}
	s.busyUntil = max(s.busyUntil, s.cluster.now) + cost
	return true
}

// processPacket queues a packet for the server's event loop, and calls f once the loop has handled it. The
// packet is dropped if wanted returns false when its turn comes.
func (s *simServer) processPacket(cost time.Duration, wanted func() bool, f func()) {
	if s.tryProcessImmediately(cost) {
		f()
		return
	}
	s.packetQueue = append(s.packetQueue, queuedPacket{cost, s.cluster.now, wanted, f})
	if !s.isPacketProcessingScheduled {
		s.isPacketProcessingScheduled = true
		s.cluster.scheduleAt(max(s.busyUntil, s.cluster.now), s, eventServerProcessPacket, int64(s.instanceID))
	}
}

// processNextPacket handles the next packet.
func (s *simServer) processNextPacket() {
	if s.hung {
		s.callsBlockedByHang = append(s.callsBlockedByHang, s.processNextPacket)
		return
	}
	if len(s.packetQueue) == 0 {
		s.isPacketProcessingScheduled = false
		return
	}
	j := s.packetQueue[0]
	s.packetQueue = s.packetQueue[1:]
	wanted, took := j.isConnOpen(), closedConnPacketCPUTime
	if wanted {
		took = time.Duration(float64(j.cpuTime) * s.cpuTimeMultiplier)
	}
	if s.handshakes.isRunning { // the handshake takes half of the processor
		took *= 2
	}
	s.busyUntil = s.cluster.now + took
	s.cluster.scheduleAt(s.busyUntil, s, eventServerProcessPacket, int64(s.instanceID))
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
	instance := s.instanceID
	var trySend func()
	trySend = func() {
		switch {
		case s.instanceID != instance:
		case s.isResponsive():
			f()
		default:
			s.deferUntilResponsive(trySend)
		}
	}
	s.cluster.scheduleAfter(after, trySend)
}
