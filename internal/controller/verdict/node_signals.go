package verdict

import (
	"strings"
	"time"
)

// Besides the agents, these sources show whether a node works. Their reports are in NodeEvidence.Reports too,
// with one of these constants as the name of the Reporter. The colon ensures that no node has the same name.
const (
	// KubeletSource reports SignalAlive while the kubelet renews its Lease. FirstSeenAt is then the last
	// renewal. It reports SignalGone once the Lease has expired.
	KubeletSource = "kubelet:"
	// SevererSource reports whether the node's severer is connected to a heartbeat server.
	SevererSource = "severer:"
	// ServersSource reports whether observers reach any heartbeat server on the node.
	ServersSource = "servers:"
	// AgentPodSource reports SignalGone if the API server shows why no agent works on the node. Detail then
	// has the reason and the fix.
	AgentPodSource = "agent:"
)

// The values of NodeReport.State in reports from sources other than agents, such as KubeletSource.
const (
	SignalAlive = "lives"
	SignalGone  = "gone"
)

// More reasons for verdicts on nodes. The others are in reasons.go.
const (
	// ReasonCutOff means that the machine runs, but no other node reaches it.
	ReasonCutOff = "CutOff"
	// ReasonNoAgent means that the machine runs, but no agent works on it.
	ReasonNoAgent = "NoAgent"
)

const (
	// noAgentGracePeriod is how long a running node may have no agent before it becomes AgentDown. It leaves
	// time for updates and restarts of the agent. If the node was shut down, the Lease of its kubelet
	// expires in this time.
	noAgentGracePeriod = time.Minute
	// staleSignalWindow is how long a severer's session, and reports that servers answer, can still exist after
	// the machine has failed.
	staleSignalWindow = 3 * time.Second
	// maxSignalLead is how much earlier than the agents another source can notice a failure.
	maxSignalLead = 5 * time.Second
)

// nodeSignals are the reports on a node from sources other than agents. Nil: there is no report.
type nodeSignals struct{ kubelet, severer, servers, agentPod *NodeReport }

func collectSignals(e *NodeEvidence) (s nodeSignals) {
	for i := range e.Reports {
		w := &e.Reports[i]
		switch w.Reporter.Name {
		case KubeletSource:
			s.kubelet = w
		case SevererSource:
			s.severer = w
		case ServersSource:
			s.servers = w
		case AgentPodSource:
			s.agentPod = w
		}
	}
	return s
}

func reportsState(r *NodeReport, state string) bool { return r != nil && r.State == state }

func (s nodeSignals) kubeletRenewedAfter(after time.Time) bool {
	return reportsState(s.kubelet, SignalAlive) && s.kubelet.FirstSeenAt.After(after)
}

// signOfLife looks for a sign that a machine runs although reporters have had no answer since the given time.
// The description is empty if there is none.
//
// After a power failure, the sessions of the severer and of servers only end after staleSignalWindow. Until
// then, these signals aren't reliable, and recheckAt is when they will be. inconclusive is true if the
// severer still has a session in this window. Then the node must not be Dead yet.
func (s nodeSignals) signOfLife(since, now time.Time) (description string, inconclusive bool, recheckAt time.Time) {
	reliableAt := since.Add(staleSignalWindow)
	switch {
	case s.kubeletRenewedAfter(since):
		return "its kubelet renews its Lease", false, recheckAt
	case reportsState(s.severer, SignalAlive) && now.Before(reliableAt):
		return "", true, reliableAt
	case reportsState(s.severer, SignalAlive):
		return "its severer reports", false, recheckAt
	case reportsState(s.servers, SignalAlive) && now.Before(reliableAt):
		return "", false, reliableAt
	case reportsState(s.servers, SignalAlive):
		return "heartbeat servers on it answer", false, recheckAt
	}
	return "", false, recheckAt
}

// sourcesReportingGone returns the sources that report SignalGone. since is when the failure began. Older
// reports are ignored, because they have another cause.
func (s nodeSignals) sourcesReportingGone(since time.Time) (names []string) {
	for _, w := range []*NodeReport{s.kubelet, s.severer, s.servers} {
		if reportsState(w, SignalGone) && w.FirstSeenAt.After(since.Add(-maxSignalLead)) {
			names = append(names, strings.TrimSuffix(w.Reporter.Name, ":"))
		}
	}
	return names
}

// withAgentProblem appends to a message why no agent works on the node, if the API server shows a reason.
func (s nodeSignals) withAgentProblem(message string) string {
	if reportsState(s.agentPod, SignalGone) && s.agentPod.Detail != "" {
		return message + ". " + s.agentPod.Detail
	}
	return message
}

// StateForClients returns the state of a node for the clients of its pods. If no other node reaches the node, it
// is Dead for them, even if the machine runs.
func (v Verdict) StateForClients() State {
	if v.Reason == ReasonCutOff {
		return Dead
	}
	return v.State
}
