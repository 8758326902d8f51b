package client

import (
	"errors"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file holds the stateMachine's decisions about leaving a server.

func (m *stateMachine) handleDisconnect(now time.Time, e disconnectEvent) []any {
	if e.refusal.Code == packets.DisconnectSessionTakenOver && now.Before(m.duplicateConnectWindowEnd) {
		return m.reconnectToSameServer(now, wire.LeaveReasonConnectionLost, e.refusal) // One of this client's own parallel attempts probably took over the session.
	}
	m.picker.preferredAddresses = nil
	moveDelay := time.Duration(0)
	if e.refusal.isRedirect() {
		// In a redirect, retryAfter is the delay before the client connects to the new server. It doesn't
		// limit when the client may return to the old one.
		moveDelay, e.hints.retryAfter = min(e.hints.retryAfter, maxRetryAfter), 0
	}
	m.picker.applyHints(now, m.address, e.hints)
	switch {
	case e.refusal.isClientSpecific():
		return m.leaveServer(now, ReasonRefused, e.refusal)
	case !e.refusal.isRedirect():
		return m.leaveServer(now, wire.LeaveReasonConnectionLost, e.refusal)
	}
	m.picker.stopAvoiding(e.hints.redirectAddresses)
	if moveDelay > 0 {
		m.recordServerLeft(now, wire.LeaveReasonRedirected, e.refusal)
		m.phase, m.nextDialRoundAt = phaseBackoff, now.Add(moveDelay)
		return []any{closeConnAction{}}
	}
	return m.leaveServer(now, wire.LeaveReasonRedirected, e.refusal)
}

// duplicateIDBackoffExponent is the minimum exponent of the reconnect backoff after another client with the
// same ID took over the session. The client then waits up to MinBackoff × 2^5 (1.6 s by default), and longer
// if that happens again soon.
const duplicateIDBackoffExponent = 5

func (m *stateMachine) leaveServer(now time.Time, reason string, err error) []any {
	m.recordServerLeft(now, reason, err)
	return append([]any{closeConnAction{}}, m.dialOrBackOff(now, err)...)
}

// dialOrBackOff starts the first round of dials after the client has left a server because of err.
func (m *stateMachine) dialOrBackOff(now time.Time, err error) []any {
	// Reset the backoff only if the connection has lasted for some time.
	if now.Sub(m.connectedAt) >= m.cfg.MaxBackoff {
		m.failedDialRounds, m.timedOutDialRounds = 0, 0
	}
	// Another client has the same ID, or the credentials aren't valid any more. Reconnecting at once wouldn't
	// help, so back off.
	var refusal *Refusal
	if errors.As(err, &refusal) && (refusal.Code == packets.DisconnectSessionTakenOver || refusal.appliesToAllServers()) {
		m.failedDialRounds = max(m.failedDialRounds, duplicateIDBackoffExponent)
	}
	if m.failedDialRounds == 0 {
		m.failedDialRounds = 1
		return m.dialNextServer(now)
	}
	m.scheduleNextDialRound(now, jitteredBackoff(m.rnd, m.cfg.MinBackoff, m.cfg.MaxBackoff, m.failedDialRounds))
	return nil
}

func (m *stateMachine) recordDisconnected(now time.Time, reason string, err error) {
	m.disconnectReason, m.disconnectErr, m.lastErr = reason, err, err
	m.reportOfflineAt = m.leaseAtRiskAt()
	m.resetDialRound()
}

// leaseAtRiskAt returns the earliest time at which watchers may see the client as offline, if the client sends no more
// heartbeats.
func (m *stateMachine) leaseAtRiskAt() time.Time {
	return m.heartbeats.lastSentAt.Add(m.keepAliveInterval + m.keepAliveInterval/2)
}

// recordServerLeft records the disconnect, and makes the client avoid the server.
func (m *stateMachine) recordServerLeft(now time.Time, reason string, err error) {
	m.recordDisconnected(now, reason, err)
	m.picker.markServerLeft(now, m.address, m.serverName)
}

// reconnectToSameServer connects again, and tries the current server first.
func (m *stateMachine) reconnectToSameServer(now time.Time, reason string, err error) []any {
	m.recordDisconnected(now, reason, err)
	m.picker.preferredAddresses = []string{m.address}
	return append([]any{closeConnAction{}}, m.dialNextServer(now)...)
}

// handleSessionLost reconnects after the server has reported that it no longer has the client's session,
// because the session expired or another client took it over. If the session had lasted for some time, the
// client reconnects immediately. Otherwise two clients may share an ID, so it backs off first.
func (m *stateMachine) handleSessionLost(now time.Time) []any {
	if now.Sub(m.connectedAt) >= m.cfg.MaxBackoff {
		return m.reconnectToSameServer(now, wire.LeaveReasonConnectionLost, ErrForgotten)
	}
	m.failedDialRounds = max(m.failedDialRounds, duplicateIDBackoffExponent)
	return m.leaveServer(now, wire.LeaveReasonConnectionLost, ErrForgotten)
}

// handleNetworkChange reconnects on a new network. The old connection is lost, and servers that failed may
// work now.
func (m *stateMachine) handleNetworkChange(now time.Time, network string) []any {
	m.intervalPolicy.onNetworkChanged(now, network)
	m.searchCount, m.nextSearchAt, m.moves.lastSlowAnswerAt = 0, time.Time{}, time.Time{}
	switch m.phase {
	case phaseOnline:
		return m.reconnectToSameServer(now, ReasonNetwork, ErrNetworkChanged)
	case phaseDialing, phaseBackoff:
		out := append(m.closeLateConn(), m.cancelConnectAttempts()...)
		m.picker.clearFailures()
		m.resetDialRound()
		m.failedDialRounds, m.timedOutDialRounds = 0, 0
		return append(out, m.dialNextServer(now)...)
	}
	return nil
}

func (m *stateMachine) reportOffline(now time.Time) []any {
	m.reportOfflineAt = time.Time{}
	if m.hasReportedOffline {
		return nil
	}
	m.hasReportedOffline = true
	notify := m.newEmitEventAction(now, Offline, m.disconnectReason, m.lastErr)
	notify.event.Address, notify.event.Server, notify.event.Previous = "", "", m.serverNameOrAddress()
	return []any{notify}
}
