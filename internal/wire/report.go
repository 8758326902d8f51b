package wire

import (
	"strings"
	"time"
)

// AgentReport is the payload of TopicReport: everything that an agent currently observes. A later
// report replaces an earlier one completely.
type AgentReport struct {
	// Node is the agent's own node, and Zone its failure domain.
	Node string `json:"node"`
	Zone string `json:"zone,omitempty"`
	// BootTime is when the agent started (Unix nanoseconds), and Seq counts its reports from 1. Together they
	// order the reports.
	BootTime int64 `json:"boot"`
	Seq      int64 `json:"seq"`
	// HealthPenalty is 0 if the agent is healthy. Otherwise its own timers or its gossip are late, and its
	// Observations are ignored.
	HealthPenalty int `json:"health,omitempty"`
	// GossipHealthPenalty is like HealthPenalty, but applies to the Suspicions. It ignores late timers,
	// because a delayed agent pings a node again before it reports the node.
	GossipHealthPenalty int                    `json:"gossipHealth,omitempty"`
	Observations        map[string]Observation `json:"observations,omitempty"` // by server, "namespace/name"
	Suspicions          map[string]Suspicion   `json:"suspicions,omitempty"`   // by node
}

// Observation is what one observer knows about one server.
type Observation struct {
	Result ProbeResult `json:"band"`
	// Since is when Result last changed, by the observer's clock. It is only displayed, and no decision uses
	// it.
	Since time.Time `json:"since"`
	// Address that was probed.
	Address string `json:"address,omitempty"`
	// HasAnswered means that the server has answered this observer in time before. It is never set for
	// heartbeat servers. Other services may not answer this kind of probe at all.
	HasAnswered bool `json:"answered,omitempty"`
	// Incarnation of the server that sent the last answer.
	Incarnation string `json:"incarnation,omitempty"`
	// AnswerMicros is the median answer time of the last window, in microseconds.
	AnswerMicros int64 `json:"answer,omitempty"`
	// QueueDelay is the value that the server reports (PropQueueDelay). 0: it reports none.
	QueueDelay int64 `json:"queueDelay,omitempty"`
	// Connections is the number of the server's clients, counted by its kernel. nil: unknown.
	Connections *int `json:"connections,omitempty"`
	// Load is how busy the server is, in percent: see LoadToReport. A KernelObserver reports how much of
	// its CPU limit the pod uses, and other observers how many probes had to wait. It is never set for
	// heartbeat servers. 0: low, or unknown.
	Load int `json:"load,omitempty"`
	// Pressure is the resource that the server's processes wait for. Only a KernelObserver reports it. Zero:
	// none, or unknown.
	Pressure ResourcePressure `json:"strain,omitzero"`
	// Progress is the result of the progress probe, which reads the server's metrics. Result takes it into
	// account, so older controllers can ignore it. Zero: no request waits, or there is no progress probe.
	Progress WorkProgress `json:"progress,omitzero"`
	// CannotClose means that the kernel of the server's node can't close connections. Only a
	// KernelObserver reports it.
	CannotClose bool `json:"cannotClose,omitempty"`
	// Detail explains Result, for example "oldest unanswered ping 1.42s old, acknowledged by the kernel".
	Detail string `json:"detail,omitempty"`
}

// ProbeResult is the outcome of an observer's recent probes of one server.
type ProbeResult string

// These are the results of probes over the network.
const (
	ProbeOK ProbeResult = "ok"
	// ProbeSlow means that answers were later than the limit during the whole window.
	ProbeSlow ProbeResult = "slow"
	// ProbeHung means that the server's kernel has acknowledged a ping, but its process hasn't
	// answered it for HungAfter. No packets were lost.
	ProbeHung ProbeResult = "hung"
	// ProbeLossy means that a ping is unanswered and the network loses packets. It is no evidence about the
	// server.
	ProbeLossy ProbeResult = "lossy"
	// ProbeRefused means that the connection was refused or reset, so no process is listening.
	ProbeRefused ProbeResult = "refused"
	// ProbeUnreachable means that not even the kernel answers.
	ProbeUnreachable ProbeResult = "unreachable"
	// ProbeMisconfigured means that the observer is connected, but lacks something that the Presence names
	// for the probe, or that the server rejects the probe. Detail gives the cause. It is no evidence about
	// the server.
	ProbeMisconfigured ProbeResult = "unasked"
)

// The results of a KernelObserver, which reads the server's sockets on its own node. It also uses ProbeOK, if
// the server reads its input or has none.
const (
	// ProbeAcceptQueueFull means that the queue of new connections was full, and the server accepted none
	// during the whole window.
	ProbeAcceptQueueFull ProbeResult = "queueFull"
	// ProbeInputUnread means that the server has input and doesn't read it.
	ProbeInputUnread ProbeResult = "unread"
	// ProbeWorkersBusy means that the server has few workers, and all of them are busy with clients that
	// they answer. New connections wait.
	ProbeWorkersBusy ProbeResult = "busy"
	// ProbePortClosed means that nothing listens on the port.
	ProbePortClosed ProbeResult = "closed"
	// ProbeUnanswered means that the server has received an observer's request and sent nothing
	// since. It is reported only if the agent on the server's own node is the only observer.
	ProbeUnanswered ProbeResult = "unanswered"
	// ProbeSocketsUnreadable means that the severer can't query the kernel for the server's sockets. Detail
	// gives the reason.
	ProbeSocketsUnreadable ProbeResult = "blind"
)

// KernelObserver returns the observer name under which a node's severer reports what the kernel knows about
// the servers there. It can't clash with an agent's name, because a node name has no colon.
func KernelObserver(node string) string { return "kernel:" + node }

// ErrorAnswerPrefix starts the Detail of a ProbeSlow result if the server answers with errors, however
// quickly. The error follows the prefix, as in "it answers 503".
const ErrorAnswerPrefix = "it answers "

// AnsweredError returns the error that a server answers with, if that error is the cause of a ProbeSlow.
// Otherwise it returns "".
func AnsweredError(result ProbeResult, detail string) string {
	if message, found := strings.CutPrefix(detail, ErrorAnswerPrefix); found && result == ProbeSlow {
		return message
	}
	return ""
}

// ResourcePressure means that a server's processes can't run for much of the time, for a reason other than
// their own work. The server may still answer.
type ResourcePressure struct {
	// Kind is "throttled" (by a CPU limit), "processors" or "memory".
	Kind string `json:"kind"`
	// Detail is a phrase that completes "its pod was …", for example "throttled 93 % of the last 2s, by its
	// CPU limit".
	Detail string `json:"detail,omitempty"`
}

// WorkProgress shows whether a server completes requests, according to its metrics.
type WorkProgress struct {
	State ProgressState `json:"says"`
	// Detail explains a ProgressUnknown, and how to fix it.
	Detail string `json:"detail,omitempty"`
}

// ProgressState is the result of a progress probe.
type ProgressState string

// The values of ProgressState.
const (
	// ProgressBusy means that the server answers late, but gets work done. The ProbeResult is then ProbeOK.
	ProgressBusy ProgressState = "busy"
	// ProgressStalled means that requests wait, and no work gets done. The ProbeResult is then ProbeHung.
	ProgressStalled ProgressState = "stalled"
	// ProgressUnknown means that the metrics are inconclusive. The ProbeResult is that of the health check.
	ProgressUnknown ProgressState = "unknown"
)

// CrossedLimit reports whether a duration has risen to a limit, or fallen below half of it, since it
// was last reported. So a value close to the limit isn't reported again and again.
func CrossedLimit[T ~int64](reported, current, limit T) bool {
	if reported >= limit {
		return current < limit/2
	}
	return current >= limit
}

// Suspicion is what one agent knows about another node.
type Suspicion struct {
	State  NodeState `json:"word"`
	Since  time.Time `json:"since"`
	Detail string    `json:"detail,omitempty"`
	// Sweep is only set if State is NodeSweep.
	Sweep SweepReport `json:"sweep,omitzero"`
}

// SweepReport is the result of a severer's sweeps, which close the connections to a failed node's pods. In
// the report about the severer's own node, only Problem and Detail are set: they show whether sweeps would
// work.
type SweepReport struct {
	// FailoverUID identifies the node's Failover. Round is the last completed round of the Failover's sweep
	// order.
	FailoverUID string `json:"failover,omitempty"`
	Round       int32  `json:"round,omitempty"`
	// ClosedConnections counts the closed sockets of all rounds, and DeletedFlows the other deleted conntrack
	// entries.
	ClosedConnections int32 `json:"connections,omitempty"`
	DeletedFlows      int32 `json:"flows,omitempty"`
	// AnsweringAddresses is how many of the pods' addresses responded in the last sweep. Their connections
	// stayed open.
	AnsweringAddresses int32 `json:"answering,omitempty"`
	// Problem is a reason of the condition KernelAsked=False, and Detail its cause and fix. Both are
	// empty if all connections could be seen and closed.
	Problem string `json:"problem,omitempty"`
	Detail  string `json:"detail,omitempty"`
}

// NodeState is the state that an agent reports for another node, from gossip and direct pings.
type NodeState string

// The states of a node. Unless noted otherwise, the node answers neither gossip nor direct pings.
const (
	NodeAlive   NodeState = "alive"
	NodeSuspect NodeState = "suspect"
	// NodeDead means that the node's address doesn't answer TCP either.
	NodeDead NodeState = "dead"
	// NodeAgentDown means that the machine still accepts or resets TCP connections.
	NodeAgentDown NodeState = "agentDown"
	// NodeSilent means that the machine or the agent may be dead: no port of this node has ever
	// accepted a connection from the reporting agent. Older controllers ignore it.
	NodeSilent NodeState = "silent"
	// NodeNoUDP means that the agent answers over TCP and not over UDP. Detail names the port.
	// Older controllers ignore it.
	NodeNoUDP NodeState = "noUDP"
	// NodeLeft means that the agent has announced its shutdown.
	NodeLeft NodeState = "left"
	// NodeSweep marks a Suspicion that only carries a SweepReport. It is no evidence about the node. Older
	// controllers ignore it.
	NodeSweep NodeState = "sweep"
)

// MinReportedAnswerTime is the answer time below which changes aren't reported, unless they cross a limit.
const MinReportedAnswerTime = 50 * time.Millisecond

// AnswerTimeChanged reports whether an answer time has at least doubled since it was last reported, or has fallen to a quarter.
// Changes below MinReportedAnswerTime don't count. Zero means that there were no answers, so a fall to zero doesn't count.
func AnswerTimeChanged(reported, current time.Duration) bool {
	return current >= MinReportedAnswerTime && current >= 2*reported || reported >= MinReportedAnswerTime && current > 0 && current <= reported/4
}
