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

// datagramSession returns the session in a slot if it has this arrival number and its client may send
// datagrams, and otherwise nil. The caller holds sh.mu.
func (sh *tableShard[L]) datagramSession(p Slot, arrival uint64) *Session[L] {
	i := uint32(p) / numShards
	if i == 0 || i > uint32(len(sh.chunks)*chunkSize) {
		return nil
	}
	if s := sh.sessionAt(i); s.isLive && s.arrival == arrival && s.flags.Load()&flagDatagramsAllowed != 0 {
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
	// Attend reports that the caller must pass this heartbeat to the recorder, which needs proof that the
	// client is connected. See Table.Attend.
	Attend bool
	// Told is the number of the directive that moves the client to another server, or 0. See
	// Table.RequestMove.
	Told uint16
}

// Datagram handles a heartbeat by datagram, without allocating. counter is the datagram's number, from 1.
// provesPresence means that the datagram was sent recently enough to prove that the client is still there.
func (t *Table[L]) Datagram(p Slot, arrival uint64, counter uint32, now Tick, provesPresence bool) (DatagramHeartbeat, Outcome) {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.datagramSession(p, arrival)
	switch {
	case s == nil:
		return DatagramHeartbeat{}, Ended
	case counter <= s.lastCounter:
		return DatagramHeartbeat{}, Replayed
	}
	s.lastCounter = counter
	attend := s.Beat(now)
	if provesPresence {
		s.flags.Or(flagPresenceProven)
	}
	return DatagramHeartbeat{s.owner.class, s.client, time.Duration(s.intervalMillis) * time.Millisecond, attend, uint16(s.flags.Load() >> moveDirectiveShift)}, Accepted
}

// Expects reports whether a datagram with this counter would be accepted.
func (t *Table[L]) Expects(p Slot, arrival uint64, counter uint32) bool {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.datagramSession(p, arrival)
	return s != nil && counter > s.lastCounter
}

// ConsumeCounter marks a counter as used, for a datagram that is answered but doesn't count as a heartbeat.
func (t *Table[L]) ConsumeCounter(p Slot, arrival uint64, counter uint32) Outcome {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.datagramSession(p, arrival)
	switch {
	case s == nil:
		return Ended
	case counter <= s.lastCounter:
		return Replayed
	}
	s.lastCounter = counter
	return Accepted
}

// LeaveByDatagram ends a session because its client leaves on purpose.
func (t *Table[L]) LeaveByDatagram(p Slot, arrival uint64, counter uint32) (View[L], Outcome) {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.datagramSession(p, arrival)
	switch {
	case s == nil:
		return View[L]{}, Ended
	case counter <= s.lastCounter:
		return View[L]{}, Replayed
	}
	return t.endSession(sh, s), Accepted
}

// RenewAt is like Renew, but finds the session by its slot and arrival number. It returns false if there is
// no such session.
func (t *Table[L]) RenewAt(p Slot, arrival uint64, l Lease) bool {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.datagramSession(p, arrival)
	if s == nil {
		return false
	}
	sh.setLease(s, l)
	return true
}

// RequestMove makes the response to the client's next datagram ask the client to use another server.
// directive is the number of the directive; 0 withdraws the request. RequestMove returns false if there is no
// such session.
func (t *Table[L]) RequestMove(c *Class, client string, arrival uint64, directive uint16) bool {
	k := sessionKey{c.id, client}
	sh, hash := t.shardOfKey(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.find(k, hash)
	if s == nil || s.arrival != arrival || s.flags.Load()&flagDatagramsAllowed == 0 {
		return false
	}
	s.flags.And(^uint32(0xffff<<moveDirectiveShift | flagMoveRequestSent))
	s.flags.Or(uint32(directive) << moveDirectiveShift)
	return true
}

// MarkMoveRequestSent records that the client was sent its move request. It returns true only the first time.
func (t *Table[L]) MarkMoveRequestSent(p Slot, arrival uint64) bool {
	sh := t.shardOfSlot(p)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.datagramSession(p, arrival)
	return s != nil && s.flags.Or(flagMoveRequestSent)&flagMoveRequestSent == 0
}
