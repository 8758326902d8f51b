package session

import "time"

// A client that sends UDP heartbeats may have no connection. So each datagram identifies its session by the
// slot in the table and by the arrival number, which increases each time a client connects. The number keeps
// a datagram from being attributed to a later session in the same slot.

// Slot is a session's position in its table. It is never 0.
type Slot uint32

// slotOf returns the slot of a session, given the hash of its key.
func slotOf[L any](s *Session[L], hash uint64) Slot {
	return Slot(s.indexInShard*numShards + uint32(hash&(numShards-1)))
}

// findSessionForDatagram returns the session in a slot if it has this arrival number and its client may send
// datagrams, and otherwise nil. The caller holds sh.mu.
func (sh *tableShard[L]) findSessionForDatagram(p Slot, arrival uint64) *Session[L] {
	i := uint32(p) / numShards
	if i == 0 || i > uint32(len(sh.sessionChunks)*sessionsPerChunk) {
		return nil
	}
	if s := sh.sessionAt(i); s.isLive && s.connectSeq == arrival && s.flags.Load()&flagDatagramsAllowed != 0 {
		return s
	}
	return nil
}

func (t *Table[L]) shardOfSlot(p Slot) *tableShard[L] { return &t.shards[uint32(p)%numShards] }

// Outcome is the result of checking a datagram against its session.
type Outcome uint8

const (
	// Accepted means that the datagram is valid and took effect.
	Accepted Outcome = iota
	// Replayed means that the datagram's counter, or a higher one, was used before.
	Replayed
	// Ended means that the session has ended, or that its client has connected again.
	Ended
)

// DatagramHeartbeat describes a session after a heartbeat by datagram.
type DatagramHeartbeat struct {
	Class    *Class
	Client   string
	Interval time.Duration
	// Attend reports whether the caller must pass this heartbeat on to the session recorder, which is waiting
	// for proof that the client is connected. See Table.Attend.
	Attend bool
	// Told identifies the controller's directive that asks this client to move to another server. It is 0 if
	// the client may stay. See Table.RequestMove.
	Told uint16
}

// Datagram records a UDP heartbeat, without allocating. counter is the datagram's sequence number, which
// starts at 1. provesPresence is true if the datagram was sent recently enough to prove that the client is
// still alive.
func (t *Table[L]) Datagram(p Slot, arrival uint64, counter uint32, now Tick, provesPresence bool) (DatagramHeartbeat, Outcome) {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.findSessionForDatagram(p, arrival)
	switch {
	case s == nil:
		return DatagramHeartbeat{}, Ended
	case counter <= s.lastDatagramCounter:
		return DatagramHeartbeat{}, Replayed
	}
	s.lastDatagramCounter = counter
	attend := s.Beat(now)
	if provesPresence {
		s.flags.Or(flagAliveByDatagram)
	}
	return DatagramHeartbeat{s.owner.class, s.clientID, time.Duration(s.heartbeatIntervalMillis) * time.Millisecond, attend, uint16(s.flags.Load() >> moveDirectiveBitOffset)}, Accepted
}

// Expects reports whether a datagram with this counter would be accepted.
func (t *Table[L]) Expects(p Slot, arrival uint64, counter uint32) bool {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.findSessionForDatagram(p, arrival)
	return s != nil && counter > s.lastDatagramCounter
}

// ConsumeCounter marks a counter as used, for a datagram that is answered but doesn't count as a heartbeat.
func (t *Table[L]) ConsumeCounter(p Slot, arrival uint64, counter uint32) Outcome {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.findSessionForDatagram(p, arrival)
	switch {
	case s == nil:
		return Ended
	case counter <= s.lastDatagramCounter:
		return Replayed
	}
	s.lastDatagramCounter = counter
	return Accepted
}

// LeaveByDatagram ends a session because its client leaves on purpose.
func (t *Table[L]) LeaveByDatagram(p Slot, arrival uint64, counter uint32) (View[L], Outcome) {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.findSessionForDatagram(p, arrival)
	switch {
	case s == nil:
		return View[L]{}, Ended
	case counter <= s.lastDatagramCounter:
		return View[L]{}, Replayed
	}
	return t.endSession(sh, s), Accepted
}

// RenewAt sets the heartbeat interval and timeouts of the session in slot p, like Renew. It returns false if
// the slot holds no session with this arrival number.
func (t *Table[L]) RenewAt(p Slot, arrival uint64, l Lease) bool {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.findSessionForDatagram(p, arrival)
	if s == nil {
		return false
	}
	sh.setLease(s, l)
	return true
}

// RequestMove asks a UDP client to move to another server, in the response to the client's next datagram.
// directive identifies the controller's directive behind the move, and 0 withdraws the request. RequestMove
// returns false if there is no such session.
func (t *Table[L]) RequestMove(c *Class, client string, arrival uint64, directive uint16) bool {
	k := sessionKey{c.id, client}
	sh, hash := t.shardOfKey(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.find(k, hash)
	if s == nil || s.connectSeq != arrival || s.flags.Load()&flagDatagramsAllowed == 0 {
		return false
	}
	s.flags.And(^uint32(0xffff<<moveDirectiveBitOffset | flagMoveRequestSent))
	s.flags.Or(uint32(directive) << moveDirectiveBitOffset)
	return true
}

// MarkMoveRequestSent records that the client was sent its move request. It returns true only the first time.
func (t *Table[L]) MarkMoveRequestSent(p Slot, arrival uint64) bool {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.findSessionForDatagram(p, arrival)
	return s != nil && s.flags.Or(flagMoveRequestSent)&flagMoveRequestSent == 0
}
