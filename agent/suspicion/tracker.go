// Package suspicion decides from pings and TCP dials whether a node is alive. It distinguishes a dead node
// from a dead agent: a live node still answers TCP on a port that was open before. The package does no I/O.
// Package agent supplies the results.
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
	// gossipAckWait delays the next ping slightly. If memberlist probes the same agent at that moment, the answer can
	// arrive first and make the ping unnecessary.
	gossipAckWait = 10 * time.Millisecond
	// MissedPingsBeforeSuspect is how many pings in a row must stay unanswered before the node is suspect. If 30 %
	// of packets are lost, half of the pings fail, and 8 in a row fail by chance once in 250 times.
	MissedPingsBeforeSuspect = 8
	// MissedPingsBeforeFailure is the number of consecutive unanswered pings after which the node can be
	// reported as dead, or its agent as down.
	MissedPingsBeforeFailure = 15
	// After MissedPingsBeforeDial unanswered pings, the agent also dials the node over TCP. It dials each port once
	// per DialInterval.
	MissedPingsBeforeDial = 4
	DialInterval          = 250 * time.Millisecond
	// DialTimeout limits one TCP dial to a node.
	DialTimeout = 500 * time.Millisecond
	// FailedDialsBeforeDead is how many dials in a row must fail before the node counts as dead. The limit applies
	// to each port that was open before.
	FailedDialsBeforeDead = 3
	// knownFailureCheckInterval is the time between pings, and between dials, once the kind of failure is known, such
	// as a dead node or a stopped agent.
	knownFailureCheckInterval = time.Second
	// During the first earlyFailurePeriod of a failure, a node is pinged every earlyFailurePingInterval, even if the
	// kind of failure is already known. If the node returns in this time, the connections to its pods must
	// not be closed.
	earlyFailurePingInterval, earlyFailurePeriod = 200 * time.Millisecond, 10 * time.Second
	// gossipFailureTimeout is the longest time that memberlist needs to declare an unreachable agent dead. If
	// an agent hasn't answered pings for this long and memberlist still considers it alive, then TCP works
	// and only UDP is blocked.
	gossipFailureTimeout = 10 * time.Second
)

const goodbyeDetail = "it said goodbye"

// NodeTracker tracks whether one node is alive, as one agent sees it. Callers pass in ping and dial results
// through the Record methods. Suspicion returns the node's state, and NextPingAndDialTimes returns when to
// check the node again.
type NodeTracker struct {
	state       wire.NodeState
	stateSince  time.Time
	stateDetail string

	// unansweredPings counts the unanswered pings in a row. The first of them was sent at pingsUnansweredSince.
	unansweredPings      int
	pingsUnansweredSince time.Time
	ports                [NumDialPorts]portState
	// portCheckJitter is added to PortCheckInterval.
	portCheckJitter time.Duration

	nextPingAt, nextDialAt time.Time
	// lastPingAt is when the last ping, or the last answered memberlist probe, was sent.
	lastPingAt      time.Time
	hasLeftGossip   bool // the agent left the gossip cluster gracefully
	isAliveInGossip bool
	isLostInGossip  bool
	// processStallEndedAt is the end of the last stall of this process. Earlier pings may be unanswered only because
	// of the stall.
	processStallEndedAt time.Time
}

// NewNodeTracker returns a NodeTracker that has no state for the node yet. Give each tracker a different
// jitter, so that they don't all check ports at the same moment.
func NewNodeTracker(now time.Time, jitter time.Duration) *NodeTracker {
	s := &NodeTracker{nextPingAt: now, portCheckJitter: jitter}
	for port := range s.ports {
		s.ports[port].resultWhileHealthy = DialInconclusive
	}
	return s
}

// Suspicion returns the state of the node. ok is false while the state is unknown.
func (s *NodeTracker) Suspicion() (suspicion wire.Suspicion, ok bool) {
	return wire.Suspicion{State: s.state, Since: s.stateSince, Detail: s.stateDetail}, s.state != ""
}

// NextPingAndDialTimes returns when to ping the node, and when to dial it. A zero dial time means that no dial is
// scheduled.
func (s *NodeTracker) NextPingAndDialTimes() (ping, dial time.Time) {
	return s.nextPingAt, s.nextDialAt
}

// RecordPingSent records that a ping is sent now.
func (s *NodeTracker) RecordPingSent(now time.Time) {
	s.lastPingAt = now
	s.nextPingAt = now.Add(PingInterval)
	switch {
	case s.isFailureKindKnown() && s.unansweredPings > 0 && now.Sub(s.pingsUnansweredSince) < earlyFailurePeriod:
		s.nextPingAt = now.Add(earlyFailurePingInterval)
	case s.isFailureKindKnown():
		s.nextPingAt = now.Add(knownFailureCheckInterval)
	case s.unansweredPings > 0:
		s.nextPingAt = now.Add(FastPingInterval)
	}
}

// RecordDialStarted records that one dial to each port starts now.
func (s *NodeTracker) RecordDialStarted(now time.Time) {
	switch {
	case s.unansweredPings < MissedPingsBeforeDial:
		s.nextDialAt = now.Add(PortCheckInterval + s.portCheckJitter)
	case s.isFailureKindKnown() && !s.hasFailingPort():
		s.nextDialAt = now.Add(knownFailureCheckInterval)
	default:
		s.nextDialAt = now.Add(DialInterval)
	}
}

// hasFailingPort reports whether a port that was open has stopped answering, but not yet for FailedDialsBeforeDead
// dials.
func (s *NodeTracker) hasFailingPort() bool {
	for port := range s.ports {
		if state := &s.ports[port]; state.isExpectedToAnswer() && state.failedDials > 0 && !state.hasStoppedAnswering() {
			return true
		}
	}
	return false
}

// ResetPort drops the history of a port. Call it when the port's address has changed.
func (s *NodeTracker) ResetPort(port DialPort) {
	s.ports[port] = portState{resultWhileHealthy: DialInconclusive}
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
	if sent.Before(s.processStallEndedAt) {
		s.nextPingAt = now
		return
	}
	s.unansweredPings++
	if s.unansweredPings == 1 {
		s.pingsUnansweredSince = sent
	}
	if s.unansweredPings == 1 && !s.isFailureKindKnown() {
		s.nextPingAt = now
	}
	if s.unansweredPings == MissedPingsBeforeDial {
		s.nextDialAt = now
	}
	s.updateState(now)
}

// RecordGossipAck records that the remote agent answered a memberlist probe, which counts as an answered
// ping. sent is the probe's send time. The answer is ignored if the probe is older than the last ping or,
// while pings are failing, older than the first unanswered ping.
func (s *NodeTracker) RecordGossipAck(sent, now time.Time) {
	cutoff := s.lastPingAt
	if s.unansweredPings > 0 {
		cutoff = s.pingsUnansweredSince
	}
	if !sent.After(cutoff) {
		return
	}
	s.RecordPingResult(true, sent, now)
	if sent.After(s.lastPingAt) {
		s.lastPingAt = sent
		s.nextPingAt = sent.Add(PingInterval + gossipAckWait)
	}
}

// RecordDialResult records the outcome of a dial that began at sent.
func (s *NodeTracker) RecordDialResult(port DialPort, result DialResult, sent, now time.Time) {
	state := &s.ports[port]
	if s.unansweredPings < MissedPingsBeforeDial {
		if result == DialNoAnswer && (s.unansweredPings > 0 || sent.Before(s.processStallEndedAt)) {
			return // ignore the failed dial: the node may have just died, or this process stalled
		}
		state.recordRoutineCheck(result)
		if state.needsRecheck() {
			s.nextDialAt = timing.Earliest(s.nextDialAt, now.Add(PortRecheckInterval))
		}
		return
	}
	if sent.Before(s.pingsUnansweredSince) {
		return // ignore a routine dial that began before the pings started to fail
	}
	if result == DialNoAnswer && sent.Before(s.processStallEndedAt) {
		s.nextDialAt = now
		return
	}
	state.recordDial(result)
	s.updateState(now)
}

// RecordGossipState records the state of the node's agent in gossip. If lost becomes true, a ping follows at once.
// If left is true, the node is reported as left without a ping. If both are false, gossip considers the agent
// alive.
func (s *NodeTracker) RecordGossipState(lost, left bool, now time.Time) {
	// A slow agent can answer pings while gossip has lost it. A ping at every call would flood that agent.
	isNewlyLost := lost && !s.isLostInGossip
	s.isAliveInGossip, s.isLostInGossip = !lost && !left, lost
	switch {
	case left && !s.hasLeftGossip:
		s.hasLeftGossip = true
		if s.state != wire.NodeDead { // gossip can deliver the goodbye of a machine that is already off
			s.setState(wire.NodeLeft, goodbyeDetail, now)
		}
	case isNewlyLost && s.unansweredPings == 0 && now.Before(s.nextPingAt):
		s.nextPingAt = now
	}
}

// RecordProcessStall records a stall of this process that ended at now. Earlier pings and dials that got no answer
// don't count, and are repeated at once.
func (s *NodeTracker) RecordProcessStall(now time.Time) { s.processStallEndedAt = now }

// Suspend makes the state of the node unknown, and postpones the next ping. Call it instead of the Record methods
// while this process is starved. The tracker remembers which ports were open, so it can later find that the node has
// died meanwhile.
func (s *NodeTracker) Suspend(now time.Time) {
	s.resetFailures(now)
	s.RecordProcessStall(now)
	s.setState("", "", now)
	s.hasLeftGossip = false // RecordGossipState sets it again, together with the state
	s.lastPingAt, s.nextPingAt, s.nextDialAt = now, timing.NextTick(now, PingInterval), time.Time{}
}

func (s *NodeTracker) resetFailures(now time.Time) {
	if s.unansweredPings >= MissedPingsBeforeDial || s.state != wire.NodeAlive {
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

func (s *NodeTracker) isFailureKindKnown() bool {
	switch s.state {
	case wire.NodeDead, wire.NodeAgentDown, wire.NodeLeft, wire.NodeSilent, wire.NodeUDPBlocked:
		return true
	}
	return false
}

// updateState derives the node's state from unanswered pings and dials. A node can count as dead even if its agent has
// left gossip gracefully, because agents also leave when their node shuts down. Leaving explains the unanswered pings,
// but not the unanswered dials.
func (s *NodeTracker) updateState(now time.Time) {
	detail := fmt.Sprintf("%d pings unanswered in %.2fs", s.unansweredPings, now.Sub(s.pingsUnansweredSince).Seconds())
	if s.unansweredPings >= MissedPingsBeforeFailure {
		switch nodeStateFromPorts(&s.ports) {
		case wire.NodeDead:
			s.setState(wire.NodeDead, detail+", and ports that were open don't answer", now)
			return
		case wire.NodeSilent:
			if s.state != wire.NodeLeft {
				s.setState(wire.NodeSilent, detail+", and no port there can tell whether the machine lives", now)
			}
			return
		case wire.NodeAgentDown:
			if s.hasLeftGossip {
				s.setState(wire.NodeLeft, goodbyeDetail, now)
			} else {
				s.markAgentDownOrUDPBlocked(detail, now)
			}
			return
		}
	}
	if s.unansweredPings >= MissedPingsBeforeSuspect && !s.isFailureKindKnown() {
		s.setState(wire.NodeSuspect, detail, now)
	}
}

// markAgentDownOrUDPBlocked sets the state of a live node whose agent doesn't answer pings: either the agent is
// down, or UDP is blocked.
func (s *NodeTracker) markAgentDownOrUDPBlocked(detail string, now time.Time) {
	port := &s.ports[GossipPort]
	accepts := port.lastDialAnswer == DialAccepted && port.failedDials == 0
	switch {
	case accepts && s.isAliveInGossip && now.Sub(s.pingsUnansweredSince) >= gossipFailureTimeout:
		for i := range s.ports { // the remote agent is healthy, so record these dials as the ports' normal behaviour
			s.ports[i].recordRoutineCheck(s.ports[i].lastDialAnswer)
		}
		s.setState(wire.NodeUDPBlocked, detail+", but it answers gossip over TCP", now)
		return
	case accepts && !s.isAliveInGossip:
		port.isProcessHung = true
	}
	if s.state != wire.NodeUDPBlocked || !s.isAliveInGossip {
		s.setState(wire.NodeAgentDown, detail+", but the machine answers TCP", now)
	}
}

func (s *NodeTracker) setState(state wire.NodeState, detail string, now time.Time) {
	if s.state == state {
		return
	}
	s.state, s.stateSince, s.stateDetail = state, now, detail
}
