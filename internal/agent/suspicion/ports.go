package suspicion

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// DialPort identifies a TCP port that agents dial to check whether a node is alive.
type DialPort uint8

// The ports that agents dial. A firewall may block either one. So a port's silence is only evidence if dials
// from this node succeeded while the remote agent was healthy.
const (
	// KubeletPort is the port of the kubelet. In many clusters only the control plane can reach it.
	KubeletPort DialPort = iota
	// GossipPort is the port on which the agent gossips. If the agent's process has ended, the node's
	// kernel resets connections, because the pod's network still exists.
	GossipPort

	// NumPorts is the number of ports that agents dial.
	NumPorts
)

// DialResult is the outcome of a TCP dial to a node.
type DialResult uint8

// The outcomes of a dial.
const (
	// DialNoAnswer means no answer, or an error message from a router.
	DialNoAnswer DialResult = iota
	// DialAccepted means that the connection was accepted.
	DialAccepted
	// DialUnknown means that the dial failed locally. It proves nothing about the remote node.
	DialUnknown
	// DialRefused means that the connection was reset. Either no process listens there, or a
	// firewall rejects connections.
	DialRefused
)

const (
	// PortCheckInterval is the time between two checks of a node's ports while its agent answers. After a
	// failed check, the next one follows after PortRecheckInterval.
	PortCheckInterval   = time.Minute
	PortRecheckInterval = 5 * time.Second
	// checksUntilClosed is how many checks in a row must fail before a port is considered closed. A single
	// check may fail because of lost packets, or because the node just died.
	checksUntilClosed = 3
)

// portState is the history of dials to one port of a node.
type portState struct {
	// baseline is the result of checks while the agent answered pings. It is DialUnknown before the first
	// check.
	baseline DialResult
	// failedChecks counts the failed checks in a row.
	failedChecks int
	// These fields cover the time since the first unanswered ping. failedDials counts the failed dials in a
	// row, and completedDials the dials with a meaningful result. lastAnswer is the last sign of life, or
	// DialNoAnswer.
	failedDials, completedDials int
	lastAnswer                  DialResult
	// isProcessHung is true if the port accepts connections but its process does nothing else. The kernel
	// accepts connections until the queue is full. After that, silence proves nothing about the node.
	isProcessHung bool
}

// recordCheck records the result of a routine dial, made while the agent answered pings.
func (p *portState) recordCheck(result DialResult) {
	switch result {
	case DialAccepted, DialRefused:
		p.baseline, p.failedChecks = result, 0
	case DialNoAnswer:
		if p.failedChecks++; p.failedChecks >= checksUntilClosed {
			p.baseline = DialNoAnswer
		}
	}
}

// needsRecheck reports whether the next check should follow soon.
func (p *portState) needsRecheck() bool {
	return p.failedChecks > 0 && p.failedChecks < checksUntilClosed
}

// recordDial records the result of a dial after an unanswered ping.
func (p *portState) recordDial(result DialResult) {
	switch result {
	case DialUnknown:
		return
	case DialNoAnswer:
		p.failedDials++
	case DialAccepted, DialRefused:
		p.failedDials, p.lastAnswer = 0, result
		p.isProcessHung = p.isProcessHung && result == DialAccepted // after a reset, the process is gone and doesn't hang
	}
	p.completedDials++
}

// isNormallyOpen reports whether connections were accepted while the agent answered.
func (p *portState) isNormallyOpen() bool { return p.baseline == DialAccepted }

// isSilenceMeaningful reports whether silence on this port is evidence that the node is dead.
func (p *portState) isSilenceMeaningful() bool { return p.isNormallyOpen() && !p.isProcessHung }

// provesNodeAlive reports whether the node has answered since the first unanswered ping. A reset only counts
// if the port was open before. Otherwise a firewall may have sent it.
func (p *portState) provesNodeAlive() bool {
	return p.failedDials < DialsUntilDead && (p.lastAnswer == DialAccepted || p.lastAnswer == DialRefused && p.isNormallyOpen())
}

// isDead reports whether enough dials in a row have failed on a port that should answer.
func (p *portState) isDead() bool { return p.isSilenceMeaningful() && p.failedDials >= DialsUntilDead }

func (p *portState) resetDials() {
	p.failedDials, p.completedDials, p.lastAnswer, p.isProcessHung = 0, 0, DialNoAnswer, false
}

// nodeStateFromPorts returns the state of a node whose agent doesn't answer pings. It returns "" if the dials
// don't allow a conclusion yet.
func nodeStateFromPorts(ports *[NumPorts]portState) wire.NodeState {
	meaningful, dead, hasEnoughDials := 0, 0, false
	for i := range ports {
		p := &ports[i]
		if p.provesNodeAlive() {
			return wire.NodeAgentDown
		}
		if p.isSilenceMeaningful() {
			meaningful++
		}
		if p.isDead() {
			dead++
		}
		hasEnoughDials = hasEnoughDials || p.completedDials >= DialsUntilDead
	}
	switch {
	case meaningful > 0 && dead == meaningful:
		return wire.NodeDead
	case meaningful == 0 && hasEnoughDials:
		return wire.NodeSilent
	}
	return ""
}
