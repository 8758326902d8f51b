package client

import (
	"errors"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file holds the stateMachine's decisions about leaving a server.

func (m *stateMachine) handleDisconnect(now time.Time, e disconnectEvent) []any {
	if e.refusal.Code == packets.DisconnectSessionTakenOver && now.Before(m.ownTakeoverUntil) {
		return m.reconnectToSameServer(now, wire.LeaveReasonBroken, e.refusal) // a late attempt of this client took over the session
	}
	m.picker.preferredAddresses = nil
	moveDelay := time.Duration(0)
	if e.refusal.isRedirect() {
		// In a redirect, retryAfter is when to move, not when to return.
		moveDelay, e.hints.retryAfter = min(e.hints.retryAfter, maxRetryAfter), 0
	}
	m.picker.applyHints(now, m.address, e.hints)
	switch {
	case e.refusal.isClientSpecific():
		return m.leaveServer(now, ReasonRefused, e.refusal)
	case !e.refusal.isRedirect():
		return m.leaveServer(now, wire.LeaveReasonBroken, e.refusal)
	}
	m.picker.stopAvoiding(e.hints.references)
	if moveDelay > 0 {
		m.recordServerLeft(now, wire.LeaveReasonDirected, e.refusal)
		m.phase, m.retryAt = phaseBackoff, now.Add(moveDelay)
		return []any{closeConnAction{}}
	}
	return m.leaveServer(now, wire.LeaveReasonDirected, e.refusal)
}

// takeoverBackoffRounds is how many failed rounds the client assumes after another client took over its
// session, so that it waits longer. The wait is then up to MinBackoff × 2^5 (1.6 s by default), and longer
// if it happens again soon.
const takeoverBackoffRounds = 5

func (m *stateMachine) leaveServer(now time.Time, reason string, err error) []any {
	m.recordServerLeft(now, reason, err)
	out := []any{closeConnAction{}}
	// Reset the backoff only if the connection has lasted for some time.
	if now.Sub(m.connectedAt) >= m.cfg.MaxBackoff {
		m.failedRounds, m.timedOutRounds = 0, 0
	}
	// Another client has the same ID, or the credentials aren't valid any more. Reconnecting at once wouldn't
	// help, so back off.
	var refusal *Refusal
	if errors.As(err, &refusal) && (refusal.Code == packets.DisconnectSessionTakenOver || refusal.appliesToAllServers()) {
		m.failedRounds = max(m.failedRounds, takeoverBackoffRounds)
	}
	if m.failedRounds == 0 {
		m.failedRounds = 1
		return append(out, m.dialNextServer(now)...)
	}
	m.scheduleNextRound(now, jitteredBackoff(m.rnd, m.cfg.MinBackoff, m.cfg.MaxBackoff, m.failedRounds))
	return out
}

func (m *stateMachine) recordDisconnected(now time.Time, reason string, err error) {
	m.leaveReason, m.leaveCause, m.lastErr = reason, err, err
	m.reportOfflineAt = m.heartbeats.lastSentAt.Add(m.keepAlive + m.keepAlive/2)
	m.resetRound()
}

// recordServerLeft records the disconnect, and makes the client avoid the server.
func (m *stateMachine) recordServerLeft(now time.Time, reason string, err error) {
	m.recordDisconnected(now, reason, err)
	m.picker.markLeft(now, m.address, m.server)
}

// reconnectToSameServer connects again, and tries the current server first.
func (m *stateMachine) reconnectToSameServer(now time.Time, reason string, err error) []any {
	m.recordDisconnected(now, reason, err)
	m.picker.preferredAddresses = []string{m.address}
	return append([]any{closeConnAction{}}, m.dialNextServer(now)...)
}

// handleSessionLost handles a server that has no session of the client any more: it has expired, or another
// client has taken it over. The client returns at once if the session lasted for some time.
// Otherwise two clients may share an ID, so it waits.
func (m *stateMachine) handleSessionLost(now time.Time) []any {
	if now.Sub(m.connectedAt) >= m.cfg.MaxBackoff {
		return m.reconnectToSameServer(now, wire.LeaveReasonBroken, ErrForgotten)
	}
	m.failedRounds = max(m.failedRounds, takeoverBackoffRounds)
	return m.leaveServer(now, wire.LeaveReasonBroken, ErrForgotten)
}

// handleNetworkChange reconnects on a new network. The old connection is lost, and servers that failed may
// work now.
func (m *stateMachine) handleNetworkChange(now time.Time, network string) []any {
	m.intervals.onNetworkChanged(now, network)
	switch m.phase {
	case phaseOnline:
		return m.reconnectToSameServer(now, ReasonNetwork, ErrNetworkChanged)
	case phaseDialing, phaseBackoff:
		out := m.cancelAttempts()
		m.picker.clearFailures()
		m.resetRound()
		m.failedRounds, m.timedOutRounds = 0, 0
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
	notify := m.newNotifyAction(now, Offline, m.leaveReason, m.lastErr)
	notify.event.Address, notify.event.Server, notify.event.Previous = "", "", m.serverNameOrAddress()
	return []any{notify}
}
