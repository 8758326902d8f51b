package wire

import (
	"strings"
	"time"
)

// Report is the payload of TopicReport: everything that an agent currently observes. A later
// report replaces an earlier one completely.
type Report struct {
	// Node is the agent's own node, and Zone its failure domain.
	Node string `json:"node"`
	Zone string `json:"zone,omitempty"`
	// Boot is when the agent started (Unix nanoseconds), and Seq counts its reports from 1. They
	// order the reports.
	Boot int64 `json:"boot"`
	Seq  int64 `json:"seq"`
	// Health is 0 if the agent works well. Otherwise its own timers or its gossip are late, and its
	// Observations don't count.
	Health int `json:"health,omitempty"`
	// GossipHealth does the same for its Suspicions. It ignores late timers: if an agent was delayed,
	// it asks a node again before it reports the node.
	GossipHealth int                    `json:"gossipHealth,omitempty"`
	Observations map[string]Observation `json:"observations,omitempty"` // by server, "namespace/name"
	Suspicions   map[string]Suspicion   `json:"suspicions,omitempty"`   // by node
}

// Observation is what one observer knows about one server.
type Observation struct {
	Band Band `json:"band"`
	// Since is when the band last changed, by the observer's clock. It is shown to people, and
	// decides nothing.
	Since time.Time `json:"since"`
	// Address that was probed.
	Address string `json:"address,omitempty"`
	// Answered means that the server has answered this observer in time before. It is never set for
	// heartbeat servers. Other services may not answer this kind of probe at all.
	Answered bool `json:"answered,omitempty"`
	// Incarnation that answered last.
	Incarnation string `json:"incarnation,omitempty"`
	// Answer is the median answer time of the last window, in microseconds.
	Answer int64 `json:"answer,omitempty"`
	// QueueDelay is the value that the server reports (PropQueueDelay). 0: it reports none.
	QueueDelay int64 `json:"queueDelay,omitempty"`
	// Connections is the number of the server's clients, counted by its kernel. nil: unknown.
	Connections *int `json:"connections,omitempty"`
	// Load is how busy the server is, in percent: see SteadyLoad. A KernelObserver reports how much of
	// its CPU limit the pod uses, and other observers how many probes had to wait. It is never set for
	// heartbeat servers. 0: low, or unknown.
	Load int `json:"load,omitempty"`
	// Strain is what the server's processes wait for. Only a KernelObserver reports it. Zero:
	// nothing, or unknown.
	Strain Strain `json:"strain,omitzero"`
	// Progress is what the server's metrics say about its work. The Band takes it into account, so
	// older controllers need not know it. Zero: no request waits, or there is no progress probe.
	Progress Progress `json:"progress,omitzero"`
	// CannotClose means that the kernel of the server's node can't close connections. Only a
	// KernelObserver reports it.
	CannotClose bool `json:"cannotClose,omitempty"`
	// Detail explains the band, for example "oldest unanswered ping 1.42s old, acknowledged by the
	// kernel".
	Detail string `json:"detail,omitempty"`
}

// Band is the state in which an observer finds a server.
type Band string

// These are the results of probes over the network.
const (
	BandOK Band = "ok"
	// BandSlow means that answers were later than the limit during the whole window.
	BandSlow Band = "slow"
	// BandHung means that the server's kernel has acknowledged a ping, but its process hasn't
	// answered it for HungAfter. No packets were lost.
	BandHung Band = "hung"
	// BandLossy means that a ping is unanswered and packets are lost on the way. It says nothing
	// about the server.
	BandLossy Band = "lossy"
	// BandRefused means that the connection was refused or reset, so no process is listening.
	BandRefused Band = "refused"
	// BandUnreachable means that not even the kernel answers.
	BandUnreachable Band = "unreachable"
	// BandUnasked means that the observer is connected, but lacks something that the Presence names
	// for the probe. Detail says what. It says nothing about the server.
	BandUnasked Band = "unasked"
)

// The bands of a KernelObserver, which reads the server's sockets on its own node. It also uses
// BandOK, if the server reads its input or has none.
const (
	// BandQueueFull means that the queue of new connections was full, and the server accepted none
	// during the whole window.
	BandQueueFull Band = "queueFull"
	// BandUnread means that the server has input and doesn't read it.
	BandUnread Band = "unread"
	// BandBusy means that the server has few workers, and all of them are busy with clients that
	// they answer. New connections wait.
	BandBusy Band = "busy"
	// BandClosed means that nothing listens on the port.
	BandClosed Band = "closed"
	// BandUnanswered means that the server has received an observer's request and sent nothing
	// since. It is reported only if the agent on the server's own node is the only observer.
	BandUnanswered Band = "unanswered"
	// BandBlind means that the kernel can't be asked. Detail says why.
	BandBlind Band = "blind"
)

// KernelObserver is the name under which the severer on a node reports what the kernel knows
// about the servers there. The name of a node has no colon, so the two can't be confused.
func KernelObserver(node string) string { return "kernel:" + node }

// AnswersError begins the Detail of a BandSlow if the server answers with errors, however
// quickly. The error follows, for example "it answers 503".
const AnswersError = "it answers "

// ErrorOf returns the error that a server answers with, or "" if it isn't an error that makes the
// observation a BandSlow.
func ErrorOf(band Band, detail string) string {
	if what, found := strings.CutPrefix(detail, AnswersError); found && band == BandSlow {
		return what
	}
	return ""
}

// Strain means that a server's processes can't run for much of the time, for a reason other than
// their own work. The server may answer all the same.
type Strain struct {
	// Kind is "throttled" (by a CPU limit), "processors" or "memory".
	Kind string `json:"kind"`
	// Detail continues "its pod was …", for example "throttled 93 % of the last 2s, by its CPU limit".
	Detail string `json:"detail,omitempty"`
}

// Progress is what a server's metrics say about its work.
type Progress struct {
	Says ProgressWord `json:"says"`
	// Detail says why nothing is known, and how to fix that.
	Detail string `json:"detail,omitempty"`
}

// ProgressWord is a state of a server's work.
type ProgressWord string

// The states of a server's work.
const (
	// ProgressBusy comes with a BandOK: the server answers late, but gets work done.
	ProgressBusy ProgressWord = "busy"
	// ProgressStalled comes with a BandHung: requests wait, and no work gets done.
	ProgressStalled ProgressWord = "stalled"
	// ProgressUnknown means that the metrics can't tell. The Band is that of the health check.
	ProgressUnknown ProgressWord = "unknown"
)

// Crosses reports whether a duration has risen to a limit, or fallen below half of it, since it
// was last reported. So a value close to the limit isn't reported again and again.
func Crosses[T ~int64](reported, now, limit T) bool {
	if reported >= limit {
		return now < limit/2
	}
	return now >= limit
}

// Suspicion is what one agent knows about another node.
type Suspicion struct {
	Word   NodeWord  `json:"word"`
	Since  time.Time `json:"since"`
	Detail string    `json:"detail,omitempty"`
	// Sweep is only set with NodeSweep.
	Sweep Sweep `json:"sweep,omitzero"`
}

// Sweep is what a KernelObserver has done about the connections to a failed node's pods. In the
// report about its own node, only Problem and Detail are set: they say whether it could sweep.
type Sweep struct {
	// Failover is the UID of the node's Failover, and Round the last round of its order that is done.
	Failover string `json:"failover,omitempty"`
	Round    int32  `json:"round,omitempty"`
	// Connections and Flows count the closed sockets and the other deleted conntrack entries, of all
	// rounds.
	Connections int32 `json:"connections,omitempty"`
	Flows       int32 `json:"flows,omitempty"`
	// Answering is how many of the pods' addresses gave a sign of life in the last sweep. Their
	// connections stayed open.
	Answering int32 `json:"answering,omitempty"`
	// Problem is a reason of the condition KernelAsked=False, and Detail its cause and fix. Both are
	// empty if all connections could be seen and closed.
	Problem string `json:"problem,omitempty"`
	Detail  string `json:"detail,omitempty"`
}

// NodeWord is the state of a node, from gossip and direct pings.
type NodeWord string

// The states of a node. Unless noted otherwise, the node answers neither gossip nor direct pings.
const (
	NodeAlive   NodeWord = "alive"
	NodeSuspect NodeWord = "suspect"
	// NodeDead means that the node's address doesn't answer TCP either.
	NodeDead NodeWord = "dead"
	// NodeAgentDown means that the machine still accepts or resets TCP connections.
	NodeAgentDown NodeWord = "agentDown"
	// NodeSilent means that the machine or the agent may be dead: no port of this node has ever
	// accepted a connection from the reporting agent. Older controllers ignore it.
	NodeSilent NodeWord = "silent"
	// NodeNoUDP means that the agent answers over TCP and not over UDP. Detail names the port.
	// Older controllers ignore it.
	NodeNoUDP NodeWord = "noUDP"
	// NodeLeft means that the agent has announced its end.
	NodeLeft NodeWord = "left"
	// NodeSweep says nothing about the node's state. The report has a Sweep. Older controllers ignore it.
	NodeSweep NodeWord = "sweep"
)

// AnswerFloor is the answer time below which changes aren't reported, unless they cross a limit.
const AnswerFloor = 50 * time.Millisecond

// Doubled reports whether an answer time has at least doubled since it was last reported, or has fallen to a quarter.
// Changes below AnswerFloor don't count. Zero means that there were no answers, so a fall to zero doesn't count.
func Doubled(reported, now time.Duration) bool {
	return now >= AnswerFloor && now >= 2*reported || reported >= AnswerFloor && now > 0 && now <= reported/4
}
