package suspicion

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Way is a TCP port on which a node can show that it is alive.
type Way uint8

// A firewall may block either port. So silence on a port only counts if connections from here
// worked while the agent was healthy.
const (
	// Kubelet is the port of the kubelet. In many clusters only the control plane can reach it.
	Kubelet Way = iota
	// Agent is the port on which the agent gossips. If the agent's process has ended, the node's
	// kernel resets connections, because the pod's network still exists.
	Agent

	// Ways is the number of ways.
	Ways
)

// Contact is the result of an attempt to connect to a node.
type Contact uint8

// The results of an attempt to connect.
const (
	// ContactNone means no answer, or an error message from a router.
	ContactNone Contact = iota
	// ContactMade means that the connection was accepted.
	ContactMade
	// ContactUnknown means that the attempt failed on this node. It says nothing about the other
	// node.
	ContactUnknown
	// ContactRefused means that the connection was reset. Either no process listens there, or a
	// firewall rejects connections.
	ContactRefused
)

const (
	// CheckEvery is the time between two checks of the ports of a node whose agent answers. After a
	// failed check, the next one follows after RecheckEvery.
	CheckEvery   = time.Minute
	RecheckEvery = 5 * time.Second
	// checksUntilClosed is how many checks in a row must fail before a port counts as closed. A
	// single one may fail because of lost packets, or because the node just died.
	checksUntilClosed = 3
)

// way is what is known about one Way.
type way struct {
	// usual is the result of checks while the agent answered. ContactUnknown means that there was
	// none.
	usual Contact
	// failed is the number of failed checks in a row.
	failed int
	// These count since the first unanswered ping. silent is the number of failed attempts in a
	// row, and tried the number of attempts with a meaningful result. shown is the last sign of
	// life, or ContactNone.
	silent, tried int
	shown         Contact
	// hangs means that the process accepts connections but does nothing else. The kernel accepts
	// connections for it until the queue is full. After that, silence says nothing about the node.
	hangs bool
}

// check takes the result of an attempt while the agent answered.
func (w *way) check(c Contact) {
	switch c {
	case ContactMade, ContactRefused:
		w.usual, w.failed = c, 0
	case ContactNone:
		if w.failed++; w.failed >= checksUntilClosed {
			w.usual = ContactNone
		}
	}
}

// retry reports whether the next check should follow soon.
func (w *way) retry() bool { return w.failed > 0 && w.failed < checksUntilClosed }

// attempt takes the result of an attempt after an unanswered ping.
func (w *way) attempt(c Contact) {
	switch c {
	case ContactUnknown:
		return
	case ContactNone:
		w.silent++
	case ContactMade, ContactRefused:
		w.silent, w.shown = 0, c
		w.hangs = w.hangs && c == ContactMade // after a reset, the process is gone and doesn't hang
	}
	w.tried++
}

// open reports whether connections were accepted while the agent answered.
func (w *way) open() bool { return w.usual == ContactMade }

// counts reports whether silence on this port means something.
func (w *way) counts() bool { return w.open() && !w.hangs }

// lives reports whether the node has answered since the first unanswered ping. A reset only counts
// if the port was open before. Otherwise a firewall may have sent it.
func (w *way) lives() bool {
	return w.silent < DialsUntilDead && (w.shown == ContactMade || w.shown == ContactRefused && w.open())
}

// dead reports whether the port has been silent for long enough.
func (w *way) dead() bool { return w.counts() && w.silent >= DialsUntilDead }

func (w *way) trust() { w.silent, w.tried, w.shown, w.hangs = 0, 0, ContactNone, false }

// machine combines all ways for an agent that doesn't answer. It returns an empty word if they
// don't allow a conclusion yet.
func machine(ways *[Ways]way) wire.NodeState {
	count, dead, tried := 0, 0, false
	for i := range ways {
		w := &ways[i]
		if w.lives() {
			return wire.NodeAgentDown
		}
		if w.counts() {
			count++
		}
		if w.dead() {
			dead++
		}
		tried = tried || w.tried >= DialsUntilDead
	}
	switch {
	case count > 0 && dead == count:
		return wire.NodeDead
	case count == 0 && tried:
		return wire.NodeSilent
	}
	return ""
}
