package client

import (
	"math/rand/v2"
	"time"
)

// heartbeatTracker decides when to send heartbeats on one connection, when an answer is late, and when to
// leave the server. The intervalPolicy decides how long the connection may be idle.
type heartbeatTracker struct {
	intervalPolicy *intervalPolicy
	rtt            rttEstimator
	idleStats      *idlePeriodStats
	maxMisses      int // how many late answers in a row make the client leave
	// Until stayUntil, late answers make the client leave only if the server has sent nothing for
	// silenceLimit.
	stayUntil    time.Time
	silenceLimit time.Duration
	// suspendedInterval is nonzero only while the client searches for another server. It is the heartbeat interval that
	// the current, late server expects.
	suspendedInterval time.Duration

	nextSendAt time.Time
	// isEarlyHeartbeatScheduled reports whether scheduleEarlyHeartbeat has moved the next heartbeat to an
	// earlier time.
	isEarlyHeartbeatScheduled bool
	// unansweredHeartbeats is ordered from oldest to newest, which is the order in which the server answers.
	unansweredHeartbeats []sentHeartbeat
	// answerDeadline is the time after which the awaited answer counts as late. It is zero if no answer is
	// pending.
	answerDeadline time.Time
	// recheckAt replaces an answerDeadline that has passed, if the answer may have arrived but this process hasn't read
	// it yet. recheckCount counts these postponements since the last answer or missed deadline.
	recheckAt    time.Time
	recheckCount int
	// consecutiveMisses counts late answers since the last answer in time.
	consecutiveMisses int
	// ignoredMissAfterSuspend is true if a missed answer deadline was ignored because this process had been
	// suspended. Only one miss is ignored until an answer arrives in time again. Otherwise a slow process
	// would never leave a server.
	ignoredMissAfterSuspend bool
	// lastSentAt is when the client last sent a packet. The server measures the client's silence from then
	// on.
	lastSentAt time.Time
	// lastTrafficAt is when a packet was last sent or received. NATs measure the idle time from then on.
	lastTrafficAt time.Time
	// lastReceivedAt is when the server last sent a packet.
	lastReceivedAt time.Time
}

// sentHeartbeat is a heartbeat that was sent, and that the server hasn't answered yet.
type sentHeartbeat struct {
	sentAt time.Time
	// idleTimeBeforeSend is how long the connection was idle before this heartbeat.
	idleTimeBeforeSend time.Duration
	// isPing is true for a PINGREQ, and false for a published message that counts as a heartbeat. The
	// adaptive heartbeat strategy learns only from PINGREQs.
	isPing bool
}

// tcpAckState is whether the server's kernel has acknowledged the data that the client sent.
type tcpAckState int

const (
	// tcpAckUnknown: the local kernel doesn't report acknowledgements.
	tcpAckUnknown tcpAckState = iota
	// tcpAckComplete: the server's kernel has acknowledged everything. If no answer comes, the server
	// process is at fault, and not the network.
	tcpAckComplete
	// tcpAckPending means that the server's kernel hasn't acknowledged all sent data, so the network or the
	// server's machine may be at fault.
	tcpAckPending
)

// heartbeatDecision is the result of heartbeatTracker.tick.
type heartbeatDecision int

const (
	decisionWait heartbeatDecision = iota
	decisionSendPing
	decisionReportLateAnswer   // an answer is late: report it, and send a PINGREQ
	decisionTolerateLateAnswer // an answer is late: only report it
	decisionLeaveServer        // too many answers are late: leave the server
)

// start begins tracking a new connection, and records its first heartbeat. That heartbeat is sent
// immediately, to prove that the client is still alive even if the server was slow to accept the connection.
func (t *heartbeatTracker) start(now time.Time, rnd *rand.Rand) {
	t.lastTrafficAt = now
	t.recordPing(now, rnd)
	t.nextSendAt = t.intervalPolicy.secondHeartbeatAt(now, rnd)
}

// earlyHeartbeatDelay is how soon a client that has changed servers sends its second heartbeat.
const earlyHeartbeatDelay = 2 * time.Second

// scheduleEarlyHeartbeat makes the client send its second heartbeat early after it has switched servers. The
// new server must receive a packet that is newer than the old server's record of the client, or it
// disconnects the client after 5 s. The first packets of the connection may be older than that record.
func (t *heartbeatTracker) scheduleEarlyHeartbeat(now time.Time) {
	if at := now.Add(earlyHeartbeatDelay); !t.intervalPolicy.isAdaptive() && t.nextSendAt.After(at) {
		t.nextSendAt, t.isEarlyHeartbeatScheduled = at, true
	}
}

func (t *heartbeatTracker) recordPing(now time.Time, rnd *rand.Rand) { t.recordSend(now, rnd, true) }

// recordSend records a packet that is sent now, and that the server will answer.
func (t *heartbeatTracker) recordSend(now time.Time, rnd *rand.Rand, isPing bool) {
	t.unansweredHeartbeats = append(t.unansweredHeartbeats, sentHeartbeat{sentAt: now, idleTimeBeforeSend: now.Sub(t.lastTrafficAt), isPing: isPing})
	t.lastSentAt, t.lastTrafficAt = now, now
	if t.answerDeadline.IsZero() {
		t.answerDeadline = now.Add(t.rtt.timeout())
	}
	t.nextSendAt = t.intervalPolicy.nextHeartbeatAt(now, rnd)
	if t.suspendedInterval > 0 { // The server doesn't learn of a longer interval during a search.
		t.nextSendAt = earlier(t.nextSendAt, now.Add(t.suspendedInterval))
	}
}

// recordDelayedSend records that this process has only now written the heartbeat that was due at dueAt. If no older
// heartbeat is unanswered, the answer timeout restarts now, because the delay isn't the server's fault.
func (t *heartbeatTracker) recordDelayedSend(now, dueAt time.Time) {
	if len(t.unansweredHeartbeats) > 0 && t.unansweredHeartbeats[0].sentAt.Equal(dueAt) {
		t.unansweredHeartbeats[0].sentAt, t.answerDeadline = now, now.Add(t.rtt.timeout())
	}
}

// suspend is called when the client begins to search for another server. Until resume, the tracker only
// keeps the heartbeats going, and the adaptive strategy learns nothing from them.
func (t *heartbeatTracker) suspend(serverInterval time.Duration) {
	t.suspendedInterval = serverInterval
}

// resume undoes suspend when the client stays on its server. It resets the count of late answers, and restarts the
// timeout for pending answers.
func (t *heartbeatTracker) resume(now time.Time) {
	t.suspendedInterval, t.consecutiveMisses, t.answerDeadline = 0, 0, time.Time{}
	if len(t.unansweredHeartbeats) > 0 {
		t.answerDeadline = now.Add(t.rtt.timeout())
	}
}

// silentSince returns when the server's silence began: when its last packet arrived, or when the oldest unanswered
// heartbeat was sent, whichever is later.
func (t *heartbeatTracker) silentSince() time.Time {
	if len(t.unansweredHeartbeats) > 0 && t.unansweredHeartbeats[0].sentAt.After(t.lastReceivedAt) {
		return t.unansweredHeartbeats[0].sentAt
	}
	return t.lastReceivedAt
}

// dropHeartbeatsSentBefore stops waiting for the answers to heartbeats that were sent before the given time,
// and treats them as lost. It reports whether a heartbeat that was sent exactly at that time is still
// unanswered.
func (t *heartbeatTracker) dropHeartbeatsSentBefore(at time.Time) bool {
	for len(t.unansweredHeartbeats) > 0 && t.unansweredHeartbeats[0].sentAt.Before(at) {
		t.unansweredHeartbeats = t.unansweredHeartbeats[1:]
	}
	return len(t.unansweredHeartbeats) > 0 && t.unansweredHeartbeats[0].sentAt.Equal(at)
}

// recordReceive records a packet from the server. A PINGRESP counts as the answer to the oldest PINGREQ, and
// any other packet as the answer to all pending heartbeats. A late PINGRESP doesn't reset consecutiveMisses,
// because the client must leave a server that always answers late. It reports whether the answer came
// in time.
func (t *heartbeatTracker) recordReceive(now time.Time, isPingResp bool, rnd *rand.Rand) bool {
	timely, wasWaiting := true, len(t.unansweredHeartbeats) > 0
	var answered sentHeartbeat
	if wasWaiting {
		answered = t.unansweredHeartbeats[0]
	}
	if isPingResp && wasWaiting {
		took := now.Sub(answered.sentAt)
		timely = took <= t.rtt.timeout()
		t.rtt.observe(took)
		t.unansweredHeartbeats = t.unansweredHeartbeats[1:]
	} else {
		t.unansweredHeartbeats = nil
	}
	if timely {
		t.consecutiveMisses, t.ignoredMissAfterSuspend = 0, false
	}
	t.answerDeadline = time.Time{}
	if len(t.unansweredHeartbeats) > 0 {
		t.answerDeadline = t.unansweredHeartbeats[0].sentAt.Add(t.rtt.timeout())
	}
	t.lastTrafficAt, t.lastReceivedAt = now, now
	t.recheckAt, t.recheckCount = time.Time{}, 0
	if t.suspendedInterval > 0 {
		return timely
	}
	if wasWaiting && answered.isPing {
		t.idleStats.recordIdlePeriod(answered.idleTimeBeforeSend, true)
	}
	if wasWaiting && t.intervalPolicy.isAdaptive() {
		if answered.isPing {
			t.intervalPolicy.onHeartbeatAnswered(now, answered.idleTimeBeforeSend)
		}
		// Measure the next interval from the time of the answer. The TCP ACK for the answer was the last
		// packet that a NAT saw, so the connection is then idle for exactly as long as the adaptive strategy
		// chose.
		t.nextSendAt = t.intervalPolicy.nextHeartbeatAt(now, rnd)
	}
	return timely
}

const (
	// schedulingSlack is how long a goroutine may have to wait to be scheduled, in a process that has enough CPU.
	schedulingSlack = 10 * time.Millisecond
	// maxRechecks limits how often unread data postpones one answer deadline, because the data may never become a
	// complete packet.
	maxRechecks = 100
)

// effectiveAnswerDeadline returns answerDeadline, or recheckAt if the deadline was postponed. It returns the zero time
// if no answer is pending.
func (t *heartbeatTracker) effectiveAnswerDeadline() time.Time {
	if !t.answerDeadline.IsZero() && t.recheckAt.After(t.answerDeadline) {
		return t.recheckAt
	}
	return t.answerDeadline
}

func (t *heartbeatTracker) isAnswerOverdue(now time.Time) bool {
	return !t.answerDeadline.IsZero() && !now.Before(t.effectiveAnswerDeadline())
}

// postponeDeadlineIfUnread briefly postpones an expired answer deadline if the answer may have arrived, but this
// process hasn't read it yet. Not every kind of connection can report unread data, so a timer that fired late also
// postpones the deadline, once.
func (t *heartbeatTracker) postponeDeadlineIfUnread(now time.Time, hasUnreadData bool) {
	if !t.isAnswerOverdue(now) {
		return
	}
	if hasUnreadData && t.recheckCount < maxRechecks || t.recheckCount == 0 && now.Sub(t.answerDeadline) > schedulingSlack {
		t.recheckAt = now.Add(schedulingSlack)
		t.recheckCount++
	}
}

// tick decides whether the client should now wait, send a PINGREQ or leave the server. If the decision
// includes a PINGREQ, tick records it as sent. ackState is only used if an answer is overdue.
func (t *heartbeatTracker) tick(now time.Time, rnd *rand.Rand, ackState tcpAckState) heartbeatDecision {
	if t.isAnswerOverdue(now) {
		t.recheckCount = 0
		return t.handleOverdueAnswer(now, rnd, ackState)
	}
	if !now.Before(t.nextSendAt) {
		t.recordPing(now, rnd)
		if t.isEarlyHeartbeatScheduled {
			t.nextSendAt, t.isEarlyHeartbeatScheduled = t.intervalPolicy.secondHeartbeatAt(now, rnd), false
		}
		return decisionSendPing
	}
	return decisionWait
}

func (t *heartbeatTracker) handleOverdueAnswer(now time.Time, rnd *rand.Rand, ackState tcpAckState) heartbeatDecision {
	// If the timer fired much too late, this process was suspended, and the answers may be waiting
	// unread.
	if now.Sub(t.answerDeadline) > t.rtt.timeout()/2 && !t.ignoredMissAfterSuspend {
		t.ignoredMissAfterSuspend = true
		t.answerDeadline = time.Time{}
		t.recordPing(now, rnd)
		return decisionSendPing
	}
	t.answerDeadline = time.Time{}
	t.consecutiveMisses++
	shouldLeave := t.consecutiveMisses >= t.maxMisses
	if n := len(t.unansweredHeartbeats); t.intervalPolicy.isAdaptive() && ackState != tcpAckComplete && n > 0 && t.unansweredHeartbeats[n-1].isPing {
		shouldLeave = t.intervalPolicy.onHeartbeatUnanswered(now, t.unansweredHeartbeats[n-1].idleTimeBeforeSend)
	} else if shouldLeave && now.Before(t.stayUntil) && now.Sub(t.silentSince()) < t.silenceLimit {
		shouldLeave = false
		if ackState == tcpAckComplete || now.Sub(t.lastSentAt) < t.rtt.timeout() { // Another heartbeat would only add load.
			t.answerDeadline = now.Add(t.rtt.timeout())
			return decisionTolerateLateAnswer
		}
	} else if shouldLeave {
		t.intervalPolicy.onConnLost(now, 0) // Pass no idle time, because the server is at fault and the interval must not change.
	}
	if shouldLeave {
		if n := len(t.unansweredHeartbeats); n > 0 && t.unansweredHeartbeats[0].isPing && (ackState == tcpAckPending || ackState == tcpAckUnknown && t.intervalPolicy.isAdaptive()) {
			t.idleStats.recordIdlePeriod(t.unansweredHeartbeats[0].idleTimeBeforeSend, false)
		}
		return decisionLeaveServer
	}
	t.recordPing(now, rnd)
	return decisionReportLateAnswer
}

// recordConnEnd records that the connection has ended. onPurpose is true if the server or the client closed
// it deliberately.
func (t *heartbeatTracker) recordConnEnd(now time.Time, onPurpose bool) {
	silence := time.Duration(0)
	if n := len(t.unansweredHeartbeats); !onPurpose && n > 0 && t.unansweredHeartbeats[n-1].isPing {
		silence = t.unansweredHeartbeats[n-1].idleTimeBeforeSend
		t.idleStats.recordIdlePeriod(t.unansweredHeartbeats[0].idleTimeBeforeSend, false)
	}
	t.intervalPolicy.onConnLost(now, silence)
}

// resetDeadlineAndRecordPing records that a PINGREQ is sent now, and restarts the timeout for all pending
// answers.
func (t *heartbeatTracker) resetDeadlineAndRecordPing(now time.Time, rnd *rand.Rand) {
	t.answerDeadline = time.Time{}
	t.recordPing(now, rnd)
}

// rescheduleNextHeartbeat recomputes the time of the next heartbeat after the interval has changed.
func (t *heartbeatTracker) rescheduleNextHeartbeat(rnd *rand.Rand) {
	t.nextSendAt = t.intervalPolicy.nextHeartbeatAt(t.lastSentAt, rnd)
}

// nextWakeup returns when to call tick next.
func (t *heartbeatTracker) nextWakeup() time.Time {
	return earlier(t.effectiveAnswerDeadline(), t.nextSendAt)
}
