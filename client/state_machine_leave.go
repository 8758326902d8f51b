package client

import (
	"errors"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file holds the stateMachine's decisions about leaving a server.

func (c *stateMachine) handleDisconnect(now time.Time, e disconnectEvent) []any {
	if e.refusal.Code == packets.DisconnectSessionTakenOver && now.Before(c.ownTakeoverUntil) {
		return c.reconnectToSameServer(now, wire.LeaveReasonBroken, e.refusal) // a late attempt of this client took over the session
	}
	c.servers.preferredAddresses = nil
	moveDelay := time.Duration(0)
	if e.refusal.isRedirect() {
		// In a redirect, retryAfter is when to move, not when to return.
		moveDelay, e.hints.retryAfter = min(e.hints.retryAfter, maxRetryAfter), 0
	}
	c.servers.applyHints(now, c.address, e.hints)
	switch {
	case e.refusal.isClientSpecific():
		return c.leaveServer(now, ReasonRefused, e.refusal)
	case !e.refusal.isRedirect():
		return c.leaveServer(now, wire.LeaveReasonBroken, e.refusal)
	}
	c.servers.stopAvoiding(e.hints.references)
	if moveDelay > 0 {
		c.recordServerLeft(now, wire.LeaveReasonDirected, e.refusal)
		c.phase, c.retryAt = phaseBackoff, now.Add(moveDelay)
		return []any{closeConnAction{}}
	}
	return c.leaveServer(now, wire.LeaveReasonDirected, e.refusal)
}

// takeoverBackoffRounds is how many failed rounds the client assumes after another client took over its
// session, so that it waits longer. The wait is then up to MinBackoff × 2^5 (1.6 s by default), and longer
// if it happens again soon.
const takeoverBackoffRounds = 5

func (c *stateMachine) leaveServer(now time.Time, reason string, err error) []any {
	c.recordServerLeft(now, reason, err)
	out := []any{closeConnAction{}}
	// Only a server that kept the client for some time resets the backoff.
	if now.Sub(c.connectedAt) >= c.cfg.MaxBackoff {
		c.failedRounds, c.timedOutRounds = 0, 0
	}
	// Another client has the same ID, or the credentials aren't valid any more. To return at once
	// would only continue the conflict.
	var refusal *Refusal
	if errors.As(err, &refusal) && (refusal.Code == packets.DisconnectSessionTakenOver || refusal.appliesToAllServers()) {
		c.failedRounds = max(c.failedRounds, takeoverBackoffRounds)
	}
	if c.failedRounds == 0 {
		c.failedRounds = 1
		return append(out, c.dialNextServer(now)...)
	}
	c.scheduleNextRound(now, jitteredBackoff(c.rnd, c.cfg.MinBackoff, c.cfg.MaxBackoff, c.failedRounds))
	return out
}

func (c *stateMachine) recordDisconnected(now time.Time, reason string, err error) {
	c.leaveReason, c.leaveCause, c.lastErr = reason, err, err
	c.reportOfflineAt = c.heartbeats.lastSentAt.Add(c.keepAlive + c.keepAlive/2)
	c.resetRound()
}

// recordServerLeft records the disconnect, and makes the client avoid the server.
func (c *stateMachine) recordServerLeft(now time.Time, reason string, err error) {
	c.recordDisconnected(now, reason, err)
	c.servers.markLeft(now, c.address, c.server)
}

// reconnectToSameServer connects again, and tries the current server first.
func (c *stateMachine) reconnectToSameServer(now time.Time, reason string, err error) []any {
	c.recordDisconnected(now, reason, err)
	c.servers.preferredAddresses = []string{c.address}
	return append([]any{closeConnAction{}}, c.dialNextServer(now)...)
}

// handleSessionLost handles a server that has no session of the client any more: it has expired, or another
// client has taken it over. The client returns at once if the session lasted for some time.
// Otherwise two clients may share an ID, so it waits.
func (c *stateMachine) handleSessionLost(now time.Time) []any {
	if now.Sub(c.connectedAt) >= c.cfg.MaxBackoff {
		return c.reconnectToSameServer(now, wire.LeaveReasonBroken, ErrForgotten)
	}
	c.failedRounds = max(c.failedRounds, takeoverBackoffRounds)
	return c.leaveServer(now, wire.LeaveReasonBroken, ErrForgotten)
}

// handleNetworkChange reconnects on a new network. The old connection is lost, and servers that failed may
// work now.
func (c *stateMachine) handleNetworkChange(now time.Time, network string) []any {
	c.intervals.onNetworkChanged(now, network)
	switch c.phase {
	case phaseOnline:
		return c.reconnectToSameServer(now, ReasonNetwork, ErrNetworkChanged)
	case phaseDialing, phaseBackoff:
		out := c.cancelAttempts()
		c.servers.clearFailures()
		c.resetRound()
		c.failedRounds, c.timedOutRounds = 0, 0
		return append(out, c.dialNextServer(now)...)
	}
	return nil
}

func (c *stateMachine) reportOffline(now time.Time) []any {
	c.reportOfflineAt = time.Time{}
	if c.hasReportedOffline {
		return nil
	}
	c.hasReportedOffline = true
	notify := c.newNotifyAction(now, Offline, c.leaveReason, c.lastErr)
	notify.event.Address, notify.event.Server, notify.event.Previous = "", "", c.serverNameOrAddress()
	return []any{notify}
}
