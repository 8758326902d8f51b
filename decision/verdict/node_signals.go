package verdict

import (
	"strings"
	"time"
)

// These constants name the sources other than agents that show whether a node works. They are used as the
// Reporter name in NodeEvidence.Reports. The colon keeps them from clashing with the name of a node.
const (
	// KubeletSource reports SignalAlive while the kubelet renews its Lease. FirstSeenAt is then the last
	// renewal. It reports SignalGone once the Lease has expired.
	KubeletSource = "kubelet:"
	// SevererSource is the source that reports whether the node's severer (the daemon that closes TCP
	// connections) is connected to a heartbeat server.
	SevererSource = "severer:"
	// HeartbeatServersSource reports whether observers reach any heartbeat server on the node.
	HeartbeatServersSource = "servers:"
	// AgentPodSource reports SignalGone if the API server shows why no agent works on the node. Detail then
	// has the reason and the fix.
	AgentPodSource = "agent:"
)

// The values of NodeReport.State in reports from sources other than agents, such as KubeletSource.
const (
	SignalAlive = "lives"
	SignalGone  = "gone"
)

const (
	// noAgentGracePeriod is how long a running node may have no agent before it becomes AgentDown. It leaves
	// time for updates and restarts of the agent. If the node was shut down, the Lease of its kubelet
	// expires in this time.
	noAgentGracePeriod = time.Minute
	// maxSignalLagAfterFailure is how long the severer and the heartbeat servers of a node can still appear
	// to be alive after the machine has failed.
	maxSignalLagAfterFailure = 3 * time.Second
	// maxSignalLeadOverAgents is how much earlier than the agents another source, such as the kubelet's
	// Lease, can show the same node failure.
	maxSignalLeadOverAgents = 5 * time.Second
)

// signal returns the report of a source other than an agent, or the zero value.
func (j *nodeJudge) signal(source string) NodeReport {
	report, _ := j.node.reportOf(source)
	return report
}

func (j *nodeJudge) hasKubeletRenewedAfter(after time.Time) bool {
	kubelet := j.signal(KubeletSource)
	return kubelet.State == SignalAlive && kubelet.FirstSeenAt.After(after)
}

// signOfLife describes any evidence that a machine is running although other agents haven't reached it since
// the given time. The description is empty if there is no such evidence, or if since is zero.
//
// After a power failure, the severer and the servers on the node still appear to be alive for
// maxSignalLagAfterFailure, so they are ignored for that long. inconclusive is true if the severer still
// has a session during that time. The node must not be declared Dead while inconclusive is true.
func (j *nodeJudge) signOfLife(since time.Time) (description string, inconclusive bool) {
	isSevererAlive, areServersAlive := j.signal(SevererSource).State == SignalAlive, j.signal(HeartbeatServersSource).State == SignalAlive
	switch {
	case since.IsZero():
	case j.hasKubeletRenewedAfter(since):
		return "its kubelet renews its Lease", false
	case (isSevererAlive || areServersAlive) && !j.isDueElseRecheck(since.Add(maxSignalLagAfterFailure)):
		return "", isSevererAlive
	case isSevererAlive:
		return "its severer reports", false
	case areServersAlive:
		return "heartbeat servers on it answer", false
	}
	return "", false
}

// sourcesReportingGone returns the sources that report SignalGone. since is when the failure began. Older
// reports are ignored, because they have another cause.
func (j *nodeJudge) sourcesReportingGone(since time.Time) (names []string) {
	for _, source := range []string{KubeletSource, SevererSource, HeartbeatServersSource} {
		if r := j.signal(source); r.State == SignalGone && r.FirstSeenAt.After(since.Add(-maxSignalLeadOverAgents)) {
			names = append(names, strings.TrimSuffix(source, ":"))
		}
	}
	return names
}

// appendAgentDownCause appends to a message why no agent works on the node, if the API server shows a reason.
func (j *nodeJudge) appendAgentDownCause(message string) string {
	if pod := j.signal(AgentPodSource); pod.State == SignalGone && pod.Detail != "" {
		return message + ". " + pod.Detail
	}
	return message
}

// StateForClients returns the state of a node for the clients of its pods. If no other node reaches the node, it
// is Dead for them, even if the machine runs or was switched off on purpose.
func (v Verdict) StateForClients() State {
	if v.Reason == ReasonCutOff || v.Reason == ReasonSwitchedOff {
		return Dead
	}
	return v.State
}
