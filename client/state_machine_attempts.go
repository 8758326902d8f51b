package client

import (
	"maps"
	"slices"
	"time"
)

// This file holds the stateMachine's decisions about attempts to connect that run at the same time.

// dialStagger returns how long an attempt runs before the client starts another one.
func (m *stateMachine) dialStagger() time.Duration {
	// If servers accept connections but don't answer in time, or recent servers were late, all of them are
	// probably busy. More parallel attempts would keep them busy, so wait longer between attempts.
	doublings := min(max(m.timedOutDialRounds, m.consecutiveSlowServers), maxTimeoutDoublings)
	return min(parallelDialDelay, max(2*m.cfg.AckTimeout, time.Second)) << doublings
}

// handleConnectSending records that an attempt sends its CONNECT. If the attempt has finished a TLS handshake, its
// server is running, so the client cancels the attempts that haven't sent a CONNECT yet. Each further CONNECT could
// take the session away from the server that the client ends up on.
func (m *stateMachine) handleConnectSending(now time.Time, e connectSendingEvent) []any {
	if _, ok := m.addressByAttemptID[e.attemptID]; !ok {
		return nil
	}
	m.hasSentConnect[e.attemptID] = true
	if !e.isAfterHandshake {
		return nil
	}
	m.nextAttemptAt = now.Add(m.dialStagger())
	if m.canWaitLongForConnack(m.addressByAttemptID[e.attemptID]) {
		m.nextAttemptAt = time.Time{}
	}
	return m.cancelAttemptsBeforeConnect(now)
}

// canWaitLongForConnack reports whether the client can wait for silenceLimit for a CONNACK from address, after the TLS
// handshake. It can while it is still connected to a late server, because that connection renews the lease. The late
// server's own address is excluded, because it may belong to a proxy that finishes handshakes for a hung server.
func (m *stateMachine) canWaitLongForConnack(address string) bool {
	return m.lateConn != nil && address != m.address
}

// cancelAttemptsBeforeConnect cancels the attempts that haven't sent a CONNECT.
func (m *stateMachine) cancelAttemptsBeforeConnect(now time.Time) []any {
	var out []any
	for _, id := range slices.Sorted(maps.Keys(m.addressByAttemptID)) {
		if !m.hasSentConnect[id] {
			m.picker.markFailed(now, m.addressByAttemptID[id])
			m.forgetAttempt(id)
			out = append(out, cancelDialAction{id})
		}
	}
	return out
}

func (m *stateMachine) cancelConnectAttempts() []any {
	if len(m.addressByAttemptID) == 0 {
		return nil
	}
	clear(m.addressByAttemptID)
	clear(m.hasSentConnect)
	return []any{cancelDialsAction{}}
}

func (m *stateMachine) forgetAttempt(id int) {
	delete(m.addressByAttemptID, id)
	delete(m.hasSentConnect, id)
}

// expectOwnTakeover records that a server may still read old packets of this client, and take the session over. Until
// the given time, the client reconnects at once after a takeover, and doesn't assume a duplicate client ID.
func (m *stateMachine) expectOwnTakeover(until time.Time) {
	m.duplicateConnectWindowEnd = later(m.duplicateConnectWindowEnd, until)
}
