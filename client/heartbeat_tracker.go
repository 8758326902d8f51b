package client

import (
	"math/rand/v2"
	"time"
)

// heartbeatTracker decides when to send heartbeats on one connection, when an answer is late, and when to
// leave the server. The intervalPolicy decides how long the connection may be idle.
type heartbeatTracker struct {
	intervals *intervalPolicy
	rtt       rttEstimator
	idleStats *idleStats
	maxMisses int // how many late answers in a row make the client leave

	nextSendAt time.Time
	// isConfirmPending reports whether the next heartbeat is the early one from scheduleConfirmation.
	isConfirmPending bool
	// unanswered holds the oldest heartbeat first. The server answers them in order.
	unanswered []sentHeartbeat
	// answerDeadline is when the next answer is late. It is zero if no answer is pending.
	answerDeadline time.Time
	// consecutiveMisses counts late answers since the last answer in time.
	consecutiveMisses int
	// hasExcusedPause is set if a deadline passed while this process was suspended. The client excuses only
	// one such miss until the next timely answer. Otherwise a slow process would never leave a server.
	hasExcusedPause bool
	// lastSentAt is when the client last sent a packet. The server measures the client's silence from then
	// on.
	lastSentAt time.Time
	// lastTrafficAt is when a packet was last sent or received. NATs measure the idle time from then on.
	lastTrafficAt time.Time
}

// sentHeartbeat is an unanswered heartbeat.
type sentHeartbeat struct {
	sentAt time.Time
	// idleBefore is how long the connection was idle before this heartbeat.
	idleBefore time.Duration
	// isPing is true for a PINGREQ, and false for a message that counts as a heartbeat. The strategy
	// learns only from PINGREQs.
	isPing bool
}

// tcpAckState is whether the server's kernel has acknowledged the data that the client sent.
type tcpAckState int

const (
	// ackUnknown: the local kernel doesn't report acknowledgements.
	ackUnknown tcpAckState = iota
	// ackComplete: the server's kernel has acknowledged everything. If no answer comes, the server
	// process is at fault, and not the network.
	ackComplete
	// ackPending: the network or the server's machine may be at fault.
	ackPending
)

// heartbeatDecision is the result of heartbeatTracker.tick.
type heartbeatDecision int

const (
	decisionWait  heartbeatDecision = iota
	decisionPing                    // send a PINGREQ
	decisionLate                    // an answer is late: report it, and send a PINGREQ
	decisionLeave                   // too many answers are late: leave the server
)

// start records the first heartbeat, which the client sends at once. It proves that the client is
// alive, even if the server accepted the connection late.
func (t *heartbeatTracker) start(now time.Time, rnd *rand.Rand) {
	t.lastTrafficAt = now
	t.recordPing(now, rnd)
	t.nextSendAt = t.intervals.secondHeartbeatAt(now, rnd)
}

// confirmHeartbeatDelay is how soon a client that has changed servers sends its second heartbeat.
const confirmHeartbeatDelay = 2 * time.Second

// scheduleConfirmation brings the second heartbeat forward, for a client that was on another server before.
// The new server needs a packet that is newer than the other server's record of the client. The first packets
// may come before that record, and without a newer one the server disconnects the client after 5 s.
func (t *heartbeatTracker) scheduleConfirmation(now time.Time) {
	if at := now.Add(confirmHeartbeatDelay); !t.intervals.isAdaptive() && t.nextSendAt.After(at) {
		t.nextSendAt, t.isConfirmPending = at, true
	}
}

// recordPing records a PINGREQ that is sent now.
func (t *heartbeatTracker) recordPing(now time.Time, rnd *rand.Rand) { t.recordSend(now, rnd, true) }

// recordSend records a packet that is sent now, and that the server will answer.
func (t *heartbeatTracker) recordSend(now time.Time, rnd *rand.Rand, isPing bool) {
	t.unanswered = append(t.unanswered, sentHeartbeat{sentAt: now, idleBefore: now.Sub(t.lastTrafficAt), isPing: isPing})
	t.lastSentAt, t.lastTrafficAt = now, now
	if t.answerDeadline.IsZero() {
		t.answerDeadline = now.Add(t.rtt.timeout())
	}
	t.nextSendAt = t.intervals.nextHeartbeatAt(now, rnd)
}

// dropSentBefore removes the heartbeats that were sent before at, because they or their answers are lost. It
// reports whether a heartbeat sent exactly at that time is still unanswered.
func (t *heartbeatTracker) dropSentBefore(at time.Time) bool {
	for len(t.unanswered) > 0 && t.unanswered[0].sentAt.Before(at) {
		t.unanswered = t.unanswered[1:]
	}
	return len(t.unanswered) > 0 && t.unanswered[0].sentAt.Equal(at)
}

// recordReceive records a packet from the server. A PINGRESP answers the oldest PINGREQ. A late one doesn't
// reset consecutiveMisses, because the client must leave a server that is always late. Any other packet
// answers all heartbeats.
func (t *heartbeatTracker) recordReceive(now time.Time, isPingResp bool, rnd *rand.Rand) {
	timely, wasWaiting := true, len(t.unanswered) > 0
	var answered sentHeartbeat
	if wasWaiting {
		answered = t.unanswered[0]
	}
	if isPingResp && wasWaiting {
		took := now.Sub(answered.sentAt)
		timely = took <= t.rtt.timeout()
		t.rtt.observe(took)
		t.unanswered = t.unanswered[1:]
	} else {
		t.unanswered = nil
	}
	if timely {
		t.consecutiveMisses, t.hasExcusedPause = 0, false
	}
	t.answerDeadline = time.Time{}
	if len(t.unanswered) > 0 {
		t.answerDeadline = t.unanswered[0].sentAt.Add(t.rtt.timeout())
	}
	t.lastTrafficAt = now
	if wasWaiting && answered.isPing {
		t.idleStats.record(answered.idleBefore, true)
	}
	if wasWaiting && t.intervals.isAdaptive() {
		if answered.isPing {
			t.intervals.onAnswered(now, answered.idleBefore)
		}
		// Schedule the next heartbeat from the time of the answer. The answer's TCP ACK was the last packet
		// that a NAT saw, so the silence is then exactly as long as the strategy decided.
		t.nextSendAt = t.intervals.nextHeartbeatAt(now, rnd)
	}
}

// tick returns what to do now. If that includes a PINGREQ, tick records it as sent. ackState matters only if
// an answer is late.
func (t *heartbeatTracker) tick(now time.Time, rnd *rand.Rand, ackState tcpAckState) heartbeatDecision {
	if !t.answerDeadline.IsZero() && !now.Before(t.answerDeadline) {
		return t.handleOverdue(now, rnd, ackState)
	}
	if !now.Before(t.nextSendAt) {
		t.recordPing(now, rnd)
		if t.isConfirmPending {
			t.nextSendAt, t.isConfirmPending = t.intervals.secondHeartbeatAt(now, rnd), false
		}
		return decisionPing
	}
	return decisionWait
}

func (t *heartbeatTracker) handleOverdue(now time.Time, rnd *rand.Rand, ackState tcpAckState) heartbeatDecision {
	// If the timer fired much too late, this process was suspended, and the answers may be waiting
	// unread.
	if now.Sub(t.answerDeadline) > t.rtt.timeout()/2 && !t.hasExcusedPause {
		t.hasExcusedPause = true
		t.answerDeadline = time.Time{}
		t.recordPing(now, rnd)
		return decisionPing
	}
	t.answerDeadline = time.Time{}
	t.consecutiveMisses++
	shouldLeave := t.consecutiveMisses >= t.maxMisses
	if n := len(t.unanswered); t.intervals.isAdaptive() && ackState != ackComplete && n > 0 && t.unanswered[n-1].isPing {
		shouldLeave = t.intervals.onUnanswered(now, t.unanswered[n-1].idleBefore)
	} else if shouldLeave {
		t.intervals.onConnLost(now, 0) // the network isn't at fault, so the strategy learns nothing
	}
	if shouldLeave {
		if n := len(t.unanswered); n > 0 && t.unanswered[0].isPing && (ackState == ackPending || ackState == ackUnknown && t.intervals.isAdaptive()) {
			t.idleStats.record(t.unanswered[0].idleBefore, false)
		}
		return decisionLeave
	}
	t.recordPing(now, rnd)
	return decisionLate
}

// recordConnEnd records that the connection has ended. onPurpose is true if the server or the client closed
// it deliberately.
func (t *heartbeatTracker) recordConnEnd(now time.Time, onPurpose bool) {
	silence := time.Duration(0)
	if n := len(t.unanswered); !onPurpose && n > 0 && t.unanswered[n-1].isPing {
		silence = t.unanswered[n-1].idleBefore
		t.idleStats.record(t.unanswered[0].idleBefore, false)
	}
	t.intervals.onConnLost(now, silence)
}

// restartWithPing records an immediate PINGREQ, and restarts the answer deadline from now.
func (t *heartbeatTracker) restartWithPing(now time.Time, rnd *rand.Rand) {
	t.answerDeadline = time.Time{}
	t.recordPing(now, rnd)
}

// reschedule recomputes the time of the next heartbeat after the interval has changed.
func (t *heartbeatTracker) reschedule(rnd *rand.Rand) {
	t.nextSendAt = t.intervals.nextHeartbeatAt(t.lastSentAt, rnd)
}

// nextWakeup returns when to call tick next.
func (t *heartbeatTracker) nextWakeup() time.Time {
	if !t.answerDeadline.IsZero() && t.answerDeadline.Before(t.nextSendAt) {
		return t.answerDeadline
	}
	return t.nextSendAt
}
