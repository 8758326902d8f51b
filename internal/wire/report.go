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
	// UnhealthyScore is 0 if the agent is healthy. It is positive if the agent's own timers or gossip are
	// late, and the agent's Observations are then ignored.
	UnhealthyScore int `json:"health,omitempty"`
	// GossipUnhealthyScore is positive if the agent's NodeSuspicions must be ignored. Unlike UnhealthyScore,
	// it doesn't count late timers, because a delayed agent pings a node again before reporting it.
	GossipUnhealthyScore int                    `json:"gossipHealth,omitempty"`
	Observations         map[string]Observation `json:"observations,omitempty"` // by pod, "namespace/name"
	NodeSuspicions       map[string]Suspicion   `json:"suspicions,omitempty"`   // by node
}

// Observation is what one observer knows about one pod. report_changes.go says which changes reach etcd.
type Observation struct {
	Result ProbeResult `json:"band"`
	// Since is when Result last changed, by the observer's clock. It is only displayed, and no decision uses
	// it.
	Since time.Time `json:"since"`
	// Address is the address at which the observer probed the pod.
	Address string `json:"address,omitempty"`
	// PodHasAnswered is true if the pod has ever answered this observer in time. It is set only for
	// users' pods, which might not support the configured probe at all.
	PodHasAnswered bool `json:"answered,omitempty"`
	// Incarnation identifies the run of the server's process that sent the last answer.
	Incarnation string `json:"incarnation,omitempty"`
	// AnswerTimeMicros is the median answer time of the recent probes, in microseconds.
	AnswerTimeMicros int64 `json:"answer,omitempty"`
	// QueueDelayMicros is how long work waits in the server's queues, as the server reports in
	// PropQueueDelay. It is 0 if the server doesn't report it.
	QueueDelayMicros int64 `json:"queueDelay,omitempty"`
	// Connections is the number of the pod's clients, counted by its kernel. nil: unknown.
	Connections *int `json:"connections,omitempty"`
	// BusyConnections is how many of those connections are long-lived and carry requests all the time. It is
	// 0 if the pod has more than MaxFewConnections.
	BusyConnections int `json:"busyConnections,omitempty"`
	// Load is how much of the CPU time that the pod can use it needs, in percent (see LoadToReport). Its CPU limit, its
	// threads or its processors limit that time. Only the severer reports it.
	Load int `json:"load,omitempty"`
	// Pressure names the resource that the pod's processes are short of, if any. Only the severer on the
	// pod's node reports it.
	Pressure ResourcePressure `json:"strain,omitzero"`
	// Progress is the result of the progress probe, which reads the pod's metrics. Result takes it into
	// account. Zero: no request waits, or there is no progress probe.
	Progress WorkProgress `json:"progress,omitzero"`
	// CannotCloseConnections is true if the kernel of the pod's node doesn't support closing the pod's
	// connections. Only the severer on that node reports it.
	CannotCloseConnections bool `json:"cannotClose,omitempty"`
	// CannotCloseDetail is the cause, if it isn't a missing feature of the kernel.
	CannotCloseDetail string `json:"cannotCloseDetail,omitempty"`
	// CannotHandOver says why the pod's requests can't be handed over, if its Presence asks for that.
	CannotHandOver string `json:"cannotHandOver,omitempty"`
	// CannotTellOrigins says why the severer can't find out which Service some of the pod's clients came through.
	CannotTellOrigins string `json:"cannotTellOrigins,omitempty"`
	// HasPinnedCallers is true if a caller sends the requests of users to the pod's own address, and isn't known to
	// balance. It may keep these users on their pods, and lose their sessions if the pod leaves its Services.
	HasPinnedCallers bool `json:"pinnedCallers,omitempty"`
	// HasDirectHTTP2Callers is the same for callers with cleartext HTTP/2. They balance if a headless Service selects the
	// pod, which only the controller knows.
	HasDirectHTTP2Callers bool `json:"directHTTP2Callers,omitempty"`
	// HasMostlySessions is true if most clients are sessions, such as WebSockets. It stays true while one is left.
	HasMostlySessions bool `json:"mostlySessions,omitempty"`
	// HasRecentResets is true for policy.SessionMoveMemory after the severer has reset clients of the pod without a
	// Failover, because Kubernetes had taken the pod out of a Service.
	HasRecentResets bool `json:"recentResets,omitempty"`
	// UnmovableConnections is about how many clients with cleartext HTTP can't be handed over or drained, because they
	// connected before the severer followed the pod. It covers all ports, and leaves out TLS and WebSockets. A connection
	// counts from its next request on. Only the severer reports it, and only with failover.handover.
	UnmovableConnections int `json:"unmovable,omitempty"`
	// AreClientsMovable is true if the pod has clients, and the severer could drain them all.
	AreClientsMovable bool `json:"movable,omitempty"`
	// OtherPortConnections is the number of clients on the other ports that the pod's Services route to.
	// Connections doesn't include them.
	OtherPortConnections int `json:"otherPorts,omitempty"`
	// WaitingConnections is the number of clients that have waited for a second or more, and Waits says how long.
	// Only the severer reports them.
	WaitingConnections int         `json:"waiting,omitempty"`
	Waits              ClientWaits `json:"waits,omitzero"`
	// Requests says how the pod's requests have ended. CannotCountRequests says why they aren't counted. Only the
	// severer reports them.
	Requests            RequestCounts `json:"requests,omitzero"`
	CannotCountRequests string        `json:"cannotCountRequests,omitempty"`
	// Stuck describes the connections that wait for one hung process of the pod. Only the severer on the
	// pod's node reports it.
	Stuck StuckConnections `json:"stuck,omitzero"`
	// Hang is what the severer on the pod's node has found out about the cause of a hang.
	Hang HangFindings `json:"hang,omitzero"`
	// Callers is set if there are few, and while the pod is suspect or its clients suffer. Only the severer reports it.
	Callers Callers `json:"callers,omitempty"`
	// Detail explains Result, for example "oldest unanswered ping 1.42s old, acknowledged by the kernel".
	Detail string `json:"detail,omitempty"`
}

// ClientWaits says how long the clients of a pod wait. Its times are rounded, so that they change rarely.
type ClientWaits struct {
	// IsMeasured is false if no severer has measured the waits.
	IsMeasured bool          `json:"measured"`
	Longest    time.Duration `json:"longest,omitempty"`
	// Silence is how long clients have waited without an answer to any of them. UsualSilence is the longest recent
	// silence that ended by itself. Unanswered is policy.MinUnanswered once that many requests have waited in an
	// unusual silence.
	Silence      time.Duration `json:"silence,omitempty"`
	UsualSilence time.Duration `json:"usualSilence,omitempty"`
	Unanswered   int           `json:"unanswered,omitempty"`
	// IsRemembered is true if the connections that showed a stall have gone.
	IsRemembered bool `json:"remembered,omitempty"`
	// IsBehindProxy is true if the application that doesn't read is behind a proxy in its pod, which may still answer probes.
	IsBehindProxy bool `json:"behindProxy,omitempty"`
	// IgnoresMany is true if the severer has reported a hang early, because many requests that it could hand over lay unread.
	IgnoresMany bool `json:"ignoresMany,omitempty"`
	// HoldsSuspect is true if the application has stopped reading after a request that may be the cause, and all its clients
	// use HTTP/1.x connections that allow a handover.
	HoldsSuspect bool `json:"holdsSuspect,omitempty"`
	// QueuePercent is the share of the time in which requests wait for the application to accept or read them. It is zero if
	// that is rare.
	QueuePercent int `json:"queuePercent,omitempty"`
	// HasTraffic is true if the pod has worked on a request within the last minutes.
	HasTraffic bool `json:"traffic,omitempty"`
	// HasFallenSilent is true for a few seconds after a pod has stopped sending to its sessions, if it used to send all the time.
	HasFallenSilent bool `json:"fallenSilent,omitempty"`
	// HasBegunToLag is true for a few seconds after a pod has begun to answer most messages of its sessions late.
	HasBegunToLag bool `json:"begunToLag,omitempty"`
	// LongRequests is zero unless the pod has had such requests within the last minutes.
	LongRequests LongRequests `json:"longRequests,omitzero"`
}

// HaveSessionsChanged reports whether a pod suddenly serves its sessions worse.
func (w *ClientWaits) HaveSessionsChanged() bool { return w.HasFallenSilent || w.HasBegunToLag }

// LongRequests describes the requests that stay open for seconds while their pod answers others.
type LongRequests struct {
	// Age is that of the oldest. Count is how many were open at once.
	Age   time.Duration `json:"oldestAge"`
	Count int           `json:"openAtOnce"`
}

// ProbeResult is the outcome of an observer's recent probes of one pod.
type ProbeResult string

// These are the results of probes over the network.
const (
	ProbeOK ProbeResult = "ok"
	// ProbeSlow means that the pod's answers exceeded the time limit throughout the observation window.
	ProbeSlow ProbeResult = "slow"
	// ProbeHung means that the pod's kernel has acknowledged a ping, but its process hasn't
	// answered it for HangTimeout. No packets were lost.
	ProbeHung ProbeResult = "hung"
	// ProbePacketLoss means that a ping is unanswered while the network loses packets. This result doesn't
	// show whether the pod works.
	ProbePacketLoss ProbeResult = "lossy"
	// ProbeRefused means that the connection was refused or reset, so no process is listening.
	ProbeRefused ProbeResult = "refused"
	// ProbeUnreachable means that not even the kernel answers.
	ProbeUnreachable ProbeResult = "unreachable"
	// ProbeMisconfigured means that the observer is connected, but can't probe the pod. Either something
	// that the Presence references for the probe is missing, or the pod rejects the probe. Detail gives
	// the cause. This result doesn't show whether the pod works.
	ProbeMisconfigured ProbeResult = "unasked"
)

// These results come from the severer on the pod's node, which inspects the pod's sockets in the
// kernel. The severer also reports ProbeOK, if the application has no unread input or is reading it.
const (
	// ProbeAcceptQueueFull means that the queue of new connections was full, and the application accepted none
	// during the whole window.
	ProbeAcceptQueueFull ProbeResult = "queueFull"
	// ProbeInputUnread means that the application has input and doesn't read it.
	ProbeInputUnread ProbeResult = "unread"
	// ProbeWorkersBusy means that the pod answers clients, while probes or new connections wait for their turn.
	ProbeWorkersBusy ProbeResult = "busy"
	// ProbePortClosed means that nothing listens on the port.
	ProbePortClosed ProbeResult = "closed"
	// ProbeUnanswered means that the pod has received an observer's request and sent nothing
	// since. It is reported only if the agent on the pod's own node is the only observer.
	ProbeUnanswered ProbeResult = "unanswered"
	// ProbeSocketsUnreadable means that the severer can't query the kernel for the pod's sockets. Detail
	// gives the reason.
	ProbeSocketsUnreadable ProbeResult = "blind"
)

// KernelObserverName returns the observer name that a node's severer uses for its reports on the pods of
// that node. The name can't clash with an agent's name, because node names have no colon.
func KernelObserverName(node string) string { return "kernel:" + node }

// ErrorAnswerPrefix starts the Detail of a ProbeSlow result if the pod answers with errors, however
// quickly. The error follows the prefix, as in "it answers 503".
const ErrorAnswerPrefix = "it answers "

// ErrorResponseOf returns the pod's error response from the detail of a probe result, or "" if there is
// none. Only ProbeSlow can have one, because that result also covers pods that answer with errors.
func ErrorResponseOf(result ProbeResult, detail string) string {
	if message, found := strings.CutPrefix(detail, ErrorAnswerPrefix); found && result == ProbeSlow {
		return message
	}
	return ""
}

// ResourcePressure means that a pod's processes can't run for much of the time, for a reason other than
// their own work. The pod may still answer.
type ResourcePressure struct {
	// Kind is "throttled" (by a CPU limit), "processors" or "memory".
	Kind string `json:"kind"`
	// Detail is a phrase that completes "its pod was …", for example "throttled 93 % of the last 2s, by its
	// CPU limit".
	Detail string `json:"detail,omitempty"`
}

// StuckConnections are the connections that wait for a hung process, while other processes of its pod work.
type StuckConnections struct {
	// Count can be 0 while the process still hangs.
	Count int `json:"stuckCount"`
	// CanClose is false if the process runs and has read the requests, so that it may still work on them.
	CanClose bool `json:"canClose,omitempty"`
	// Process describes the hung process, in a sentence without an initial capital or a final period. Example: process
	// 7 ("node") is stopped.
	Process string `json:"process"`
}

// WorkProgress shows whether a pod completes requests, according to its metrics.
type WorkProgress struct {
	State ProgressState `json:"says"`
	// Detail explains why State is ProgressUnknown, and how to fix that.
	Detail string `json:"detail,omitempty"`
	// GaugesMayBeStale is true if State is ProgressStalled, but the pod may just be idle: it passes its
	// health check, and its gauges may still count requests that clients have aborted. StalledAfterMillis is
	// then how long requests may wait without progress.
	GaugesMayBeStale   bool  `json:"mayBeStale,omitempty"`
	StalledAfterMillis int64 `json:"stalledAfter,omitempty"`
}

// ProgressState says whether a pod completes requests, according to its metrics.
type ProgressState string

// The values of ProgressState.
const (
	// ProgressBusy means that the pod answers late, but gets work done. The ProbeResult is then ProbeOK.
	ProgressBusy ProgressState = "busy"
	// ProgressStalled means that requests wait, and no work gets done. The ProbeResult is then ProbeHung.
	ProgressStalled ProgressState = "stalled"
	// ProgressUnknown means that the metrics are inconclusive. The ProbeResult is that of the health check.
	ProgressUnknown ProgressState = "unknown"
)

// CrossedLimitSinceReport reports whether a duration has risen to limit, or fallen below half of limit, since
// it was last reported. The gap between the two thresholds keeps a value near the limit from being reported
// repeatedly.
func CrossedLimitSinceReport[T ~int64](reported, current, limit T) bool {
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
	// Sweep is only set if State is NodeSweepReportOnly.
	Sweep SweepReport `json:"sweep,omitzero"`
}

// SweepReport is a severer's report on its sweeps. A sweep closes the connections from the severer's node to
// the pods of a failed node. A severer also reports on its own node, and then sets only Batch, and
// SweepFailureReason and Detail to show whether it is able to sweep.
type SweepReport struct {
	// FailoverUID identifies the Failover of the failed node. Round is the number of the last sweep that the
	// severer has completed for that Failover.
	FailoverUID string `json:"failover,omitempty"`
	Round       int32  `json:"round,omitempty"`
	// ClosedConnections is the total number of sockets that the sweeps have closed. DeletedConntrackEntries
	// is the number of conntrack entries that they have deleted for other connections.
	ClosedConnections       int32 `json:"connections,omitempty"`
	DeletedConntrackEntries int32 `json:"flows,omitempty"`
	// RespondingPodAddresses is the number of the failed node's pod addresses that still responded in the
	// last sweep. Connections to these addresses were left open.
	RespondingPodAddresses int32 `json:"answering,omitempty"`
	// SweepFailureReason says why the severer couldn't list or close all connections, as a reason for the condition
	// KernelAsked=False. Detail gives the cause and the fix. Both are empty if there was no problem.
	SweepFailureReason string `json:"problem,omitempty"`
	Detail             string `json:"detail,omitempty"`
	// Batch confirms the batched orders on which the severer has no report.
	Batch BatchReport `json:"batch,omitzero"`
}

// BatchReport describes a severer's last pass for all batched orders.
type BatchReport struct {
	// Number is the RenewsBatch of the renewal that caused the pass.
	Number int64 `json:"batchNumber"`
	// Problem says why connections may have stayed open, for any of the orders.
	Problem string `json:"batchProblem,omitempty"`
	// A severer reports on a limited number of nodes. OmitsCounts is true if it has closed connections to others too.
	// NeedsMorePasses is true if the pass has found conntrack entries or answering pods of those.
	OmitsCounts     bool `json:"omitsCounts,omitempty"`
	NeedsMorePasses bool `json:"needsMorePasses,omitempty"`
}

// NodeState is the state that an agent reports for another node, from gossip and direct pings.
type NodeState string

// The values of NodeState. NodeDead, NodeAgentDown and NodeSilent all mean that the node's agent answers
// neither gossip nor direct pings.
const (
	NodeAlive   NodeState = "alive"
	NodeSuspect NodeState = "suspect"
	// NodeDead means that the node answers neither gossip, nor pings, nor TCP connection attempts.
	NodeDead NodeState = "dead"
	// NodeAgentDown means that the agent doesn't answer, but its machine still accepts or resets TCP
	// connections.
	NodeAgentDown NodeState = "agentDown"
	// NodeSilent means that the agent doesn't answer, and that the reporter can't tell whether the machine
	// runs, because it has never been able to connect to any port there.
	NodeSilent NodeState = "silent"
	// NodeUDPBlocked means that the agent answers over TCP and not over UDP. Detail names the port.
	NodeUDPBlocked NodeState = "noUDP"
	// NodeLeft means that the agent has announced its shutdown.
	NodeLeft NodeState = "left"
	// NodeSweepReportOnly marks a Suspicion that only carries a SweepReport, and says nothing about the
	// node's health.
	NodeSweepReportOnly NodeState = "sweep"
)

// MinReportedAnswerTime is the answer time below which changes aren't reported, unless they cross a limit.
const MinReportedAnswerTime = 50 * time.Millisecond

// AnswerTimeChanged reports whether an answer time has at least doubled since it was last reported, or has fallen to a quarter.
// Changes below MinReportedAnswerTime don't count. Zero means that there were no answers, so a fall to zero doesn't count.
func AnswerTimeChanged(reported, current time.Duration) bool {
	return current >= MinReportedAnswerTime && current >= 2*reported || reported >= MinReportedAnswerTime && current > 0 && current <= reported/4
}
