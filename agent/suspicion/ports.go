package suspicion

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// DialPort identifies a TCP port that agents dial to check whether a node is alive.
type DialPort uint8

// These are the ports that agents dial. A firewall may block either one, so an unanswered dial counts as
// evidence only if the port accepted dials from this node while the remote agent was healthy.
const (
	// KubeletPort is the port of the kubelet. In many clusters only the control plane can reach it.
	KubeletPort DialPort = iota
	// GossipPort is the port on which the agent gossips. If the agent's process has ended, the node's
	// kernel resets connections, because the pod's network still exists.
	GossipPort

	// NumDialPorts is the number of ports that agents dial.
	NumDialPorts
)

// DialResult is the outcome of a TCP dial to a node.
type DialResult uint8

// The outcomes of a dial.
const (
	// DialNoAnswer means no answer, or an error message from a router.
	DialNoAnswer DialResult = iota
	// DialAccepted means that the connection was accepted.
	DialAccepted
	// DialInconclusive means that the dial failed locally. It proves nothing about the remote node.
	DialInconclusive
	// DialRefused means that the connection was reset. Either no process listens there, or a
	// firewall rejects connections.
	DialRefused
)

const (
	// PortCheckInterval is the time between two checks of a node's ports while its agent answers. After a
	// failed check, the next one follows after PortRecheckInterval.
	PortCheckInterval   = time.Minute
	PortRecheckInterval = 5 * time.Second
	// failedChecksBeforePortClosed is how many checks in a row must fail before a port is considered closed. A single
	// check may fail because of lost packets, or because the node just died.
	failedChecksBeforePortClosed = 3
)

// portState is the history of dials to one port of a node.
type portState struct {
	// resultWhileHealthy is the result of dialing the port while the remote agent answered pings. It is
	// DialInconclusive before the first dial.
	resultWhileHealthy DialResult
	// failedRoutineChecks is the number of consecutive failed dials while the remote agent answered pings.
	failedRoutineChecks int
	// These fields cover the time since the first unanswered ping. failedDials is the number of consecutive
	// failed dials. completedDials is the number of dials that weren't inconclusive. lastDialAnswer is the
	// result of the last answered dial, or DialNoAnswer if there was none.
	failedDials, completedDials int
	lastDialAnswer              DialResult
	// isProcessHung is true if the port accepts connections but its process does nothing else. The kernel
	// accepts connections until the queue is full. After that, silence proves nothing about the node.
	isProcessHung bool
}

// recordRoutineCheck records the result of a routine dial, made while the agent answered pings.
func (p *portState) recordRoutineCheck(result DialResult) {
	switch result {
	case DialAccepted, DialRefused:
		p.resultWhileHealthy, p.failedRoutineChecks = result, 0
	case DialNoAnswer:
		p.failedRoutineChecks++
		if p.failedRoutineChecks >= failedChecksBeforePortClosed {
			p.resultWhileHealthy = DialNoAnswer
		}
	}
}

// needsRecheck reports whether the port should be dialed again soon, because a routine check has failed but
// the port doesn't count as closed yet.
func (p *portState) needsRecheck() bool {
	return p.failedRoutineChecks > 0 && p.failedRoutineChecks < failedChecksBeforePortClosed
}

// recordDial records the result of a dial after an unanswered ping.
func (p *portState) recordDial(result DialResult) {
	switch result {
	case DialInconclusive:
		return
	case DialNoAnswer:
		p.failedDials++
	case DialAccepted, DialRefused:
		p.failedDials, p.lastDialAnswer = 0, result
		p.isProcessHung = p.isProcessHung && result == DialAccepted // a refused dial shows that the process has exited, so it isn't hung
	}
	p.completedDials++
}

// isNormallyOpen reports whether connections were accepted while the agent answered.
func (p *portState) isNormallyOpen() bool { return p.resultWhileHealthy == DialAccepted }

// isExpectedToAnswer reports whether the port would answer a dial if the node were alive.
func (p *portState) isExpectedToAnswer() bool { return p.isNormallyOpen() && !p.isProcessHung }

// provesNodeAlive reports whether the node has answered a dial to this port since the first unanswered ping.
// A TCP reset counts as an answer only if the port was open before, because otherwise a firewall may have
// sent it.
func (p *portState) provesNodeAlive() bool {
	return p.failedDials < FailedDialsBeforeDead && (p.lastDialAnswer == DialAccepted || p.lastDialAnswer == DialRefused && p.isNormallyOpen())
}

// hasStoppedAnswering reports whether FailedDialsBeforeDead consecutive dials have failed on a port that is
// expected to answer.
func (p *portState) hasStoppedAnswering() bool {
	return p.isExpectedToAnswer() && p.failedDials >= FailedDialsBeforeDead
}

func (p *portState) resetDials() {
	p.failedDials, p.completedDials, p.lastDialAnswer, p.isProcessHung = 0, 0, DialNoAnswer, false
}

// nodeStateFromPorts returns the state of a node whose agent doesn't answer pings. It returns "" if the dials
// don't allow a conclusion yet.
func nodeStateFromPorts(ports *[NumDialPorts]portState) wire.NodeState {
	meaningful, dead, hasEnoughDials := 0, 0, false
	for i := range ports {
		p := &ports[i]
		if p.provesNodeAlive() {
			return wire.NodeAgentDown
		}
		if p.isExpectedToAnswer() {
			meaningful++
		}
		if p.hasStoppedAnswering() {
			dead++
		}
		hasEnoughDials = hasEnoughDials || p.completedDials >= FailedDialsBeforeDead
	}
	switch {
	case meaningful > 0 && dead == meaningful:
		return wire.NodeDead
	case meaningful == 0 && hasEnoughDials:
		return wire.NodeSilent
	}
	return ""
}
