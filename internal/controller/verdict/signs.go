package verdict

import (
	"strings"
	"time"
)

// These witnesses also report whether a node works. Their reports are in NodeEvidence.Words, like those
// of the reporters. The name of the Reporter is then one of these constants. The colon makes sure that
// no node has the same name.
const (
	// KubeletWitness says SaysLives while the kubelet renews its Lease. Seen is then the last renewal.
	// It says SaysGone once the Lease has expired.
	KubeletWitness = "kubelet:"
	// SevererWitness says whether the node's severer is connected to a heartbeat server.
	SevererWitness = "severer:"
	// ServersWitness says whether observers reach any heartbeat server on the node.
	ServersWitness = "servers:"
	// AgentWitness says SaysGone if the API server knows why no agent works on the node. Detail then has
	// the reason and what to do.
	AgentWitness = "agent:"
)

// These values of Word.Says tell whether the machine runs.
const (
	SaysLives = "lives"
	SaysGone  = "gone"
)

// More reasons for verdicts on nodes. The others are in reasons.go.
const (
	// ReasonCutOff means that the machine runs, but no other node reaches it.
	ReasonCutOff = "CutOff"
	// ReasonNoAgent means that the machine runs, but no agent works on it.
	ReasonNoAgent = "NoAgent"
)

const (
	// agentGrace is how long a running node may have no agent before it becomes AgentDown. It leaves
	// time for updates and restarts of the agent. If the node was shut down, the Lease of its kubelet
	// expires in this time.
	agentGrace = time.Minute
	// signsGrace is how long a severer's session, and reports that servers answer, can still exist after
	// the machine has failed.
	signsGrace = 3 * time.Second
	// goneBefore is how much earlier than the reporters another witness can notice a failure.
	goneBefore = 5 * time.Second
)

// signs are the reports of a node's witnesses. Nil: there is no report.
type signs struct{ kubelet, severer, servers, agent *Word }

func signsOf(e *NodeEvidence) (s signs) {
	for i := range e.Words {
		w := &e.Words[i]
		switch w.Reporter.Name {
		case KubeletWitness:
			s.kubelet = w
		case SevererWitness:
			s.severer = w
		case ServersWitness:
			s.servers = w
		case AgentWitness:
			s.agent = w
		}
	}
	return s
}

func says(w *Word, what string) bool { return w != nil && w.Says == what }

// renewed returns true if the kubelet has renewed its Lease after the given time.
func (s signs) renewed(after time.Time) bool {
	return says(s.kubelet, SaysLives) && s.kubelet.Seen.After(after)
}

// lives looks for a sign that a machine runs although reporters have had no answer since the given
// time. what describes the sign. Empty: there is none.
//
// After a power failure, the sessions of the severer and of servers only end after signsGrace. Until
// then, these signs aren't reliable, and again is when they will be. doubt is true if the severer
// still has a session in this time. Then the node must not be Dead yet.
func (s signs) lives(since, now time.Time) (what string, doubt bool, again time.Time) {
	known := since.Add(signsGrace)
	switch {
	case s.renewed(since):
		return "its kubelet renews its Lease", false, again
	case says(s.severer, SaysLives) && now.Before(known):
		return "", true, known
	case says(s.severer, SaysLives):
		return "its severer reports", false, again
	case says(s.servers, SaysLives) && now.Before(known):
		return "", false, known
	case says(s.servers, SaysLives):
		return "heartbeat servers on it answer", false, again
	}
	return "", false, again
}

// gone returns the witnesses that say that the machine is gone. It ignores reports that are older
// than the failure at the time since, because they have another cause.
func (s signs) gone(since time.Time) (names []string) {
	for _, w := range []*Word{s.kubelet, s.severer, s.servers} {
		if says(w, SaysGone) && w.Seen.After(since.Add(-goneBefore)) {
			names = append(names, strings.TrimSuffix(w.Reporter.Name, ":"))
		}
	}
	return names
}

// why returns the message. If the API server knows why no agent works on the node, why adds this reason.
func (s signs) why(message string) string {
	if says(s.agent, SaysGone) && s.agent.Detail != "" {
		return message + ". " + s.agent.Detail
	}
	return message
}

// Reach returns the state of a node for the clients of its pods. If no other node reaches the node, it
// is Dead for them, even if the machine runs.
func (v Verdict) Reach() State {
	if v.Reason == ReasonCutOff {
		return Dead
	}
	return v.State
}
