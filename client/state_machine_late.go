package client

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file holds the stateMachine's decisions about a server that answers late.
//
// Heartbeats to a late server still renew the lease. So the client keeps the connection while it searches
// for another server, and closes it only when one has accepted the client.

const (
	// maxQuickSearches is how often the client searches for another server without a healthy period in
	// between. After that all servers are probably late, and more handshakes would only make them later.
	maxQuickSearches = 2
	// minSearchBackoff is the shortest wait before each further search. The longest is twice as long.
	minSearchBackoff = 2 * time.Minute
	// A server that sends no answer for maxSilence counts as hung, and no longer as late. silenceLimit scales this time
	// down if Config.AckTimeout is below one second.
	maxSilence = 12 * time.Second
	// maxUnansweredHeartbeats limits the memory that the connection to a hung server can take.
	maxUnansweredHeartbeats = 1000
)

// lateConn is the connection that the client keeps while it searches for another server.
type lateConn struct {
	// Before headStartEnd, only a timely answer from the current server ends the search. Afterwards, a late answer ends
	// it too. This gives a healthy server time to accept the client, so that the client can leave a single server that
	// is always late.
	headStartEnd time.Time
	// stayAt is when the client gives up the search and stays on the late server. It is zero until that server answers.
	stayAt time.Time
	// isStaying is true if the search has ended, and the client only waits for the answers to its CONNECTs.
	isStaying bool
}

func (m *stateMachine) silenceLimit() time.Duration {
	return time.Duration(maxSilence.Seconds()) * min(m.cfg.AckTimeout, time.Second)
}

// startSearch begins to look for another server, after too many late answers.
func (m *stateMachine) startSearch(now time.Time, ackState tcpAckState) []any {
	if now.Sub(m.connectedAt) < m.cfg.AvoidFor {
		m.consecutiveSlowServers = min(m.consecutiveSlowServers+1, maxTimeoutDoublings)
	}
	m.searchCount++
	if m.searchCount >= maxQuickSearches {
		m.nextSearchAt = now.Add(minSearchBackoff + jitteredBackoff(m.rnd, minSearchBackoff, minSearchBackoff, 0))
	}
	reason, err := wire.LeaveReasonTimedOut, ErrLate
	if ackState == tcpAckPending {
		// Give "broken" as the reason for leaving, because the network or the client may be at fault.
		// The reason "late" would make the next server report the old server as unhealthy.
		reason, err = wire.LeaveReasonConnectionLost, fmt.Errorf("%w, and its kernel hasn't acknowledged the heartbeats", ErrLate)
	}
	m.lateConn = &lateConn{headStartEnd: now.Add(min(m.cfg.AckTimeout, parallelDialDelay))}
	m.heartbeats.suspend(m.keepAliveInterval)
	m.recordServerLeft(now, reason, err)
	if ackState == tcpAckComplete {
		m.postponeOfflineReport(m.heartbeats.silentSince())
	}
	return append([]any{keepLateConnAction{}}, m.dialOrBackOff(now, err)...)
}

// postponeOfflineReport delays the Offline event until the late server would count as hung. Call it when heartbeats are
// known to reach that server, because they keep the client online unless the server is hung.
func (m *stateMachine) postponeOfflineReport(silentSince time.Time) {
	if at := silentSince.Add(m.silenceLimit()); !m.reportOfflineAt.IsZero() && at.After(m.reportOfflineAt) {
		m.reportOfflineAt = at
	}
}

// handleLateConnEvent handles the events of the connection to the late server. If that connection ends, the search
// continues. The client still tells the next server why it began the search, and not why the connection ended.
func (m *stateMachine) handleLateConnEvent(now time.Time, event any) []any {
	switch e := event.(type) {
	case packetReceivedEvent:
		return m.handleAnswerOnLateConn(now, e)
	case heartbeatPublishedEvent:
		m.heartbeats.recordSend(now, m.rnd, false)
	case intervalRefusedEvent:
		m.intervalPolicy.onIntervalRefused(now, e.serverIntervalSeconds)
	case disconnectEvent:
		// A takeover needs no backoff here, because the client's own attempts cause it.
		if e.refusal.isRedirect() {
			e.hints.retryAfter = 0
			m.picker.stopAvoiding(e.hints.redirectAddresses)
		}
		m.picker.applyHints(now, m.address, e.hints)
		return m.closeLateConn()
	case connFailedEvent, sessionLostEvent, serverSwitchRequestedEvent, tcpNeededEvent:
		return m.closeLateConn()
	}
	return nil
}

func (m *stateMachine) handleAnswerOnLateConn(now time.Time, e packetReceivedEvent) []any {
	if e.isDisconnect || !e.heartbeatSentAt.IsZero() && !m.heartbeats.dropHeartbeatsSentBefore(e.heartbeatSentAt) {
		return nil
	}
	m.postponeOfflineReport(now)
	if isTimely := m.recordAnswer(now, e); isTimely || !now.Before(m.lateConn.headStartEnd) {
		return m.stayOnLateServer(now)
	}
	m.lateConn.stayAt = m.lateConn.headStartEnd
	return nil
}

// tickLateConn sends the heartbeats of the late connection, and ends the search when it is time.
func (m *stateMachine) tickLateConn(now time.Time) []any {
	if len(m.heartbeats.unansweredHeartbeats) >= maxUnansweredHeartbeats {
		return m.closeLateConn()
	}
	var out []any
	if !now.Before(m.heartbeats.nextSendAt) {
		m.heartbeats.recordPing(now, m.rnd)
		out = append(out, pingAction{})
	}
	if at := m.lateConn.stayAt; !at.IsZero() && !now.Before(at) {
		out = append(out, m.stayOnLateServer(now)...)
	}
	return out
}

// stayOnLateServer ends the search, because the late server has answered. It doesn't cancel attempts that have already
// sent their CONNECT, and the client waits for their results first. The server of such an attempt may take the session
// over at any moment. If the client had hung up, that server would report it as offline.
func (m *stateMachine) stayOnLateServer(now time.Time) []any {
	out := m.cancelAttemptsBeforeConnect(now)
	if len(m.addressByAttemptID) > 0 {
		m.lateConn.stayAt, m.lateConn.isStaying, m.nextAttemptAt = time.Time{}, true, time.Time{}
		return out
	}
	notify := m.newEmitEventAction(now, Connected, m.disconnectReason, m.disconnectErr)
	notify.event.Previous = m.serverNameOrAddress()
	m.lateConn = nil
	m.recordOnline(now)
	m.intervalPolicy.onConnResumed(now)
	m.heartbeats.resume(now)
	return append(append(out, resumeLateConnAction{}, notify), m.sendIntervalIfChanged(now)...)
}

// closeLateConn closes the late connection, if there is one.
func (m *stateMachine) closeLateConn() []any {
	if m.lateConn == nil {
		return nil
	}
	m.lateConn = nil
	if at := m.leaseAtRiskAt(); at.Before(m.reportOfflineAt) {
		m.reportOfflineAt = at
	}
	return []any{closeConnAction{}}
}

// recordAnswer records a packet from the server, and reports whether it came in time.
func (m *stateMachine) recordAnswer(now time.Time, e packetReceivedEvent) (isTimely bool) {
	isTimely = m.heartbeats.recordReceive(now, e.isPingResp, m.rnd)
	if !isTimely || e.isPingResp && m.heartbeats.rtt.wasLastAnswerSlow() {
		m.moves.lastSlowAnswerAt = now
	}
	switch {
	case !isTimely:
		// A missing answer may come from one hung server. A late one shows overload, which comes and goes, so
		// the client remembers it for longer.
		m.extendLatePeriod(now.Add(minSearchBackoff))
	case !now.Before(m.latePeriodEnd):
		m.searchCount, m.nextSearchAt = 0, time.Time{}
	}
	return isTimely
}

func (m *stateMachine) extendLatePeriod(until time.Time) {
	m.latePeriodEnd = later(m.latePeriodEnd, until)
}
