package session

import "time"

// Place is the former name of Slot.
//
// Deprecated: use Slot.
type Place = Slot

// Heard is the former name of DatagramHeartbeat.
//
// Deprecated: use DatagramHeartbeat.
type Heard = DatagramHeartbeat

// Tolerate is the former name of SetGapThreshold.
//
// Deprecated: use SetGapThreshold.
func (c *Clock) Tolerate(gap time.Duration) { c.SetGapThreshold(gap) }

// Distrust is the former name of ForceGap.
//
// Deprecated: use ForceGap.
func (c *Clock) Distrust() { c.ForceGap() }

// Woke is the former name of LastGapEnd.
//
// Deprecated: use LastGapEnd.
func (c *Clock) Woke() Tick { return c.LastGapEnd() }

// Spend is the former name of ConsumeCounter.
//
// Deprecated: use ConsumeCounter.
func (t *Table[L]) Spend(p Slot, arrival uint64, counter uint32) Outcome {
	return t.ConsumeCounter(p, arrival, counter)
}

// Depart is the former name of LeaveByDatagram.
//
// Deprecated: use LeaveByDatagram.
func (t *Table[L]) Depart(p Slot, arrival uint64, counter uint32) (View[L], Outcome) {
	return t.LeaveByDatagram(p, arrival, counter)
}

// Tell is the former name of RequestMove.
//
// Deprecated: use RequestMove.
func (t *Table[L]) Tell(c *Class, client string, arrival uint64, directive uint16) bool {
	return t.RequestMove(c, client, arrival, directive)
}

// HasHeard is the former name of MarkMoveRequestSent.
//
// Deprecated: use MarkMoveRequestSent.
func (t *Table[L]) HasHeard(p Slot, arrival uint64) bool { return t.MarkMoveRequestSent(p, arrival) }

// Patrol is the former name of ExpireSilent.
//
// Deprecated: use ExpireSilent.
func (t *Table[L]) Patrol(now, notBefore Tick, into []View[L]) []View[L] {
	return t.ExpireSilent(now, notBefore, into)
}

// BeatAlone is the former name of BeatWithoutConn.
//
// Deprecated: use BeatWithoutConn.
func (t *Table[L]) BeatAlone(c *Class, client, principal string, interval time.Duration, now Tick) (attend, ok bool) {
	return t.BeatWithoutConn(c, client, principal, interval, now)
}
