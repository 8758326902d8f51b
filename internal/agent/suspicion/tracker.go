// Package suspicion decides from pings and TCP dials whether a node is alive. It distinguishes a dead node
// from a dead agent: a live node still answers TCP on a port that was open before. The package does no I/O.
// In the agent, package agent/peers supplies the results.
package suspicion

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// PingInterval applies while an agent answers, and FastPingInterval after an unanswered ping. With these
	// values, a silent node counts as dead after 1.6 to 2.3 s. An idle agent uses most of its CPU time for
	// pings, so a shorter interval costs noticeably more.
	PingInterval     = 800 * time.Millisecond
	FastPingInterval = 80 * time.Millisecond
	// PingsUntilSuspect is how many pings in a row must stay unanswered before the node is suspect. If 30 %
	// of packets are lost, half of the pings fail, and 8 in a row fail by chance once in 250 times.
	PingsUntilSuspect = 8
	// PingsUntilDecided is how many pings in a row must stay unanswered before the node can be called
	// dead, or its agent down.
	PingsUntilDecided = 15
	// After PingsUntilDial unanswered pings, the agent also dials the node over TCP. It dials each port once
	// per DialInterval.
	PingsUntilDial = 4
	DialInterval   = 250 * time.Millisecond
	// DialTimeout limits one TCP dial to a node.
	DialTimeout = 500 * time.Millisecond
	// DialsUntilDead is how many dials in a row must fail before the node counts as dead. The limit applies
	// to each port that was open before.
	DialsUntilDead = 3
	// decidedInterval is the time between pings, and between dials, once the kind of failure is known, such
	// as a dead node or a stopped agent.
	decidedInterval = time.Second
	// During the first recoveryWindow of a failure, a node is pinged every recoveryPingInterval, even if the
	// kind of failure is already known. If the node returns in this time, the connections to its pods must
	// not be closed.
	recoveryPingInterval, recoveryWindow = 200 * time.Millisecond, 10 * time.Second
	// gossipFailureTimeout is the longest time until memberlist declares an agent dead that answers neither
	// UDP nor TCP. If memberlist still counts a silent agent as alive after that, only UDP is blocked.
	gossipFailureTimeout = 10 * time.Second
)

// NodeTracker tracks the liveness of one node as one agent sees it. The Record methods take events. Suspicion
// returns the resulting state, and NextPingAndDial the next actions.
type NodeTracker struct {
	state      wire.NodeState
	stateSince time.Time
	detail     string

	// unansweredPings counts the unanswered pings in a row. The first of them was sent at unansweredSince.
	unansweredPings int
	unansweredSince time.Time
	ports           [NumPorts]portState
	// portCheckJitter is added to PortCheckInterval.
	portCheckJitter time.Duration

	nextPingAt, nextDialAt time.Time
	// lastPingAt is when the last ping, or the last answered memberlist probe, was sent.
	lastPingAt      time.Time
	hasLeftGossip   bool // the agent left the gossip cluster gracefully
	isAliveInGossip bool
	// pauseEndedAt is the end of the last pause of this process. Earlier pings may be unanswered only because
	// of the pause.
	pauseEndedAt time.Time
}

// NewNodeTracker returns a NodeTracker that has no state for the node yet. Give each tracker a different
// jitter, so that they don't all check ports at the same moment.
func NewNodeTracker(now time.Time, jitter time.Duration) *NodeTracker {
	s := &NodeTracker{nextPingAt: now, portCheckJitter: jitter}
	for port := range s.ports {
		s.ports[port].baseline = DialUnknown
	}
	return s
}

// Suspicion returns the state of the node. ok is false while the state is unknown.
func (s *NodeTracker) Suspicion() (suspicion wire.Suspicion, ok bool) {
	return wire.Suspicion{State: s.state, Since: s.stateSince, Detail: s.detail}, s.state != ""
}

// NextPingAndDial returns when to ping the node, and when to dial it. A zero dial time means that no dial is
// scheduled.
func (s *NodeTracker) NextPingAndDial() (ping, dial time.Time) { return s.nextPingAt, s.nextDialAt }

// RecordPingSent records that a ping is sent now.
func (s *NodeTracker) RecordPingSent(now time.Time) {
	s.lastPingAt = now
	s.nextPingAt = now.Add(PingInterval)
	switch {
	case s.isDecided() && s.unansweredPings > 0 && now.Sub(s.unansweredSince) < recoveryWindow:
		s.nextPingAt = now.Add(recoveryPingInterval)
	case s.isDecided():
		s.nextPingAt = now.Add(decidedInterval)
	case s.unansweredPings > 0:
		s.nextPingAt = now.Add(FastPingInterval)
	}
}

// RecordDialStarted records that one dial to each port starts now.
func (s *NodeTracker) RecordDialStarted(now time.Time) {
	switch {
	case s.unansweredPings < PingsUntilDial:
		s.nextDialAt = now.Add(PortCheckInterval + s.portCheckJitter)
	case s.isDecided() && !s.hasFailingPort():
		s.nextDialAt = now.Add(decidedInterval)
	default:
		s.nextDialAt = now.Add(DialInterval)
	}
}

// hasFailingPort reports whether a port that was open has stopped answering, but not yet for DialsUntilDead
// dials.
func (s *NodeTracker) hasFailingPort() bool {
	for port := range s.ports {
		if state := &s.ports[port]; state.isSilenceMeaningful() && state.failedDials > 0 && !state.isDead() {
			return true
		}
	}
	return false
}

// ResetPort drops the history of a port. Call it when the port's address has changed.
func (s *NodeTracker) ResetPort(port DialPort) {
	s.ports[port] = portState{baseline: DialUnknown}
	if s.unansweredPings == 0 && s.state == wire.NodeAlive {
		s.nextDialAt = s.nextPingAt
	}
}

// RecordPingResult records the outcome of a ping that was sent at sent. An answer proves that the node is
// alive.
func (s *NodeTracker) RecordPingResult(answered bool, sent, now time.Time) {
	if answered {
		s.hasLeftGossip = false
		s.resetFailures(now)
		s.setState(wire.NodeAlive, "", now)
		return
	}
	if sent.Before(s.pauseEndedAt) {
		s.nextPingAt = now
		return
	}
	if s.unansweredPings++; s.unansweredPings == 1 {
		s.unansweredSince = sent
	}
	if s.unansweredPings == 1 && !s.isDecided() {
		s.nextPingAt = now
	}
	if s.unansweredPings == PingsUntilDial && !s.hasLeftGossip {
		s.nextDialAt = now
	}
	s.updateState(now)
}

// RecordGossipAck records that the agent answered a memberlist probe that was sent at sent. The answer counts
// like an answered ping. It is ignored if the probe is older than the last ping, or than the first unanswered
// ping.
func (s *NodeTracker) RecordGossipAck(sent, now time.Time) {
	cutoff := s.lastPingAt
	if s.unansweredPings > 0 {
		cutoff = s.unansweredSince
	}
	if !sent.After(cutoff) {
		return
	}
	s.RecordPingResult(true, sent, now)
	if sent.After(s.lastPingAt) {
		s.lastPingAt = sent
		s.nextPingAt = sent.Add(PingInterval)
	}
}

// RecordDialResult records the outcome of a dial that began at sent.
func (s *NodeTracker) RecordDialResult(port DialPort, result DialResult, sent, now time.Time) {
	state := &s.ports[port]
	if s.unansweredPings < PingsUntilDial {
		if result == DialNoAnswer && (s.unansweredPings > 0 || sent.Before(s.pauseEndedAt)) {
			return // the node may have died, or this process was paused
		}
		if state.recordCheck(result); state.needsRecheck() {
			s.nextDialAt = timing.Earliest(s.nextDialAt, now.Add(PortRecheckInterval))
		}
		return
	}
	if sent.Before(s.unansweredSince) {
		return // this check began before the first unanswered ping
	}
	if result == DialNoAnswer && sent.Before(s.pauseEndedAt) {
		s.nextDialAt = now
		return
	}
	state.recordDial(result)
	s.updateState(now)
}

// RecordGossipState records the state of the node's agent in gossip. If lost is true, a ping follows at once.
// If left is true, the node is reported as left without a ping. If both are false, gossip considers the agent
// alive.
func (s *NodeTracker) RecordGossipState(lost, left bool, now time.Time) {
	s.isAliveInGossip = !lost && !left
	switch {
	case left && !s.hasLeftGossip:
		s.hasLeftGossip = true
		s.setState(wire.NodeLeft, "it said goodbye", now)
	case lost && s.unansweredPings == 0 && now.Before(s.nextPingAt):
		s.nextPingAt = now
	}
}

// RecordPause records a pause of this process that ended at now. Earlier pings and dials that got no answer
// don't count, and are repeated at once.
func (s *NodeTracker) RecordPause(now time.Time) { s.pauseEndedAt = now }

func (s *NodeTracker) resetFailures(now time.Time) {
	if s.unansweredPings >= PingsUntilDial || s.state != wire.NodeAlive {
		s.nextDialAt = now // check the ports again, because they may have opened or closed
	}
	s.unansweredPings = 0
	for port := range s.ports {
		s.ports[port].resetDials()
	}
	if at := now.Add(PingInterval); s.nextPingAt.After(at) {
		s.nextPingAt = at
	}
}

func (s *NodeTracker) isDecided() bool {
	switch s.state {
	case wire.NodeDead, wire.NodeAgentDown, wire.NodeLeft, wire.NodeSilent, wire.NodeNoUDP:
		return true
	}
	return false
}

// updateState derives the node's state from unanswered pings and dials. It ignores an agent that has left
// gossip, because such an agent is not expected to answer.
func (s *NodeTracker) updateState(now time.Time) {
	if s.hasLeftGossip {
		return
	}
	detail := fmt.Sprintf("%d pings unanswered in %.2fs", s.unansweredPings, now.Sub(s.unansweredSince).Seconds())
	if s.unansweredPings >= PingsUntilDecided {
		switch nodeStateFromPorts(&s.ports) {
		case wire.NodeDead:
			s.setState(wire.NodeDead, detail+", and ports that were open don't answer", now)
			return
		case wire.NodeSilent:
			s.setState(wire.NodeSilent, detail+", and no port there can tell whether the machine lives", now)
			return
		case wire.NodeAgentDown:
			s.markAgentDownOrNoUDP(detail, now)
			return
		}
	}
	if s.unansweredPings >= PingsUntilSuspect && !s.isDecided() {
		s.setState(wire.NodeSuspect, detail, now)
	}
}

// markAgentDownOrNoUDP sets the state of a live node whose agent doesn't answer pings: either the agent is
// down, or UDP is blocked.
func (s *NodeTracker) markAgentDownOrNoUDP(detail string, now time.Time) {
	port := &s.ports[GossipPort]
	accepts := port.lastAnswer == DialAccepted && port.failedDials == 0
	switch {
	case accepts && s.isAliveInGossip && now.Sub(s.unansweredSince) >= gossipFailureTimeout:
		for i := range s.ports { // the agent works, so these results show which ports are usually open
			s.ports[i].recordCheck(s.ports[i].lastAnswer)
		}
		s.setState(wire.NodeNoUDP, detail+", but it answers gossip over TCP", now)
		return
	case accepts && !s.isAliveInGossip:
		port.isProcessHung = true
	}
	if s.state != wire.NodeNoUDP || !s.isAliveInGossip {
		s.setState(wire.NodeAgentDown, detail+", but the machine answers TCP", now)
	}
}

func (s *NodeTracker) setState(state wire.NodeState, detail string, now time.Time) {
	if s.state == state {
		return
	}
	s.state, s.stateSince, s.detail = state, now, detail
}
