package verdict

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// kubeletRenewTimeout is how long a kubelet must not have renewed its Lease before it counts as stopped.
	// Kubelets renew it every 10 s.
	kubeletRenewTimeout = 12 * time.Second
	// freezeCorrelationWindow is the longest time between two symptoms that are attributed to the same freeze
	// of a node.
	freezeCorrelationWindow = 5 * time.Second
	// A node has been silent for at least minSilenceAtDetection when the first evidence arrives, and for
	// minSilenceAtProof when the failure is proven. An agent needs 700 ms for eight unanswered pings, and 1.5
	// s for fifteen. PauseTolerance is subtracted as a safety margin. Both limits are used, because reports
	// can be late while etcd elects a leader.
	minSilenceAtDetection, minSilenceAtProof = 700*time.Millisecond - PauseTolerance, 1500*time.Millisecond - PauseTolerance
	// maxOutageEvidenceAge is how long before its proof an outage may have begun. Older evidence is about
	// another failure of the node, such as that of its agent.
	maxOutageEvidenceAge = 10 * time.Second
)

// OutageCause is the reason why the pods of a node don't serve their clients. The values complete the
// sentence "The node is".
type OutageCause string

// The values of OutageCause.
const (
	OutageDead   OutageCause = "dead"
	OutageCutOff OutageCause = "cut off from the other nodes"
	// OutageFrozen means that the node's kernel answers, and its processes don't.
	OutageFrozen OutageCause = "frozen"
)

// Outage is a time in which the pods of a node don't serve their clients. It lasts until the node has worked
// for NodeRecoveryPeriod.
type Outage struct {
	Cause OutageCause `snapshot:"Cause"`
	// Since is when the node last stopped answering. The real time may be earlier.
	Since time.Time `snapshot:"Since"`
	// Proven is true if the current evidence proves the outage. ProvenAt is the last time at which Proven was
	// true.
	Proven   bool      `snapshot:"Proven"`
	ProvenAt time.Time `snapshot:"ProvenAt"`
	// HasAnswered is true if the node has given a sign of life since ProvenAt.
	HasAnswered bool   `snapshot:"Answered"`
	Message     string `snapshot:"Message"`
}

// OutageEvidence distinguishes a frozen node from a node whose agent has failed.
type OutageEvidence struct {
	Node Verdict
	// Servers are the verdicts on the servers that run on the node.
	Servers []Verdict
	// SevererSilent is true if the node has a severer, and it doesn't report any more. SevererEndedAt is when its
	// last session ended. Zero: not known.
	SevererSilent  bool
	SevererEndedAt time.Time
	// AgentProblemKnown is true if Kubernetes shows why no agent runs on the node.
	AgentProblemKnown bool
	// KubeletRenewedAt is a lower bound for the time at which the kubelet last renewed its Lease. Zero: no
	// renewal was seen. KubeletSilentFor is how long reads of the Lease have shown no renewal.
	KubeletRenewedAt time.Time
	KubeletSilentFor time.Duration
}

// JudgeOutage returns the outage of a node, and false if it has none. last is the previous result, or the
// zero value.
func JudgeOutage(now time.Time, e OutageEvidence, last Outage) (Outage, bool) {
	o := Outage{Proven: true, ProvenAt: now, Message: e.Node.Message}
	switch frozen := e.freezeEvidence(); {
	case e.Node.State == Dead && e.Node.Proven:
		o.Cause = OutageDead
	case e.Node.Reason == ReasonCutOff:
		o.Cause = OutageCutOff
	case frozen != "":
		o.Cause, o.Message = OutageFrozen, o.Message+"; "+frozen
	default:
		last.Proven = false
		last.HasAnswered = last.HasAnswered || !e.Node.RecoveringSince.IsZero() || e.Node.State == Alive
		return last, last.Cause != "" && !e.hasRecovered(now, last.ProvenAt)
	}
	switch recent := now.Sub(e.Node.DetectedAt) <= maxOutageEvidenceAge; {
	case last.Cause == "" && (recent || o.Cause == OutageFrozen):
		o.Since = timing.Earliest(e.Node.DetectedAt.Add(-minSilenceAtDetection), now.Add(-minSilenceAtProof))
	case last.Cause == "" || last.HasAnswered || o.Cause == OutageDead && last.Cause != OutageDead:
		o.Since = now.Add(-minSilenceAtProof) // the node has failed again, or in a worse way
	default:
		o.Since = last.Since
	}
	return o, true
}

// freezeEvidence describes the evidence that a node whose agent is down has frozen. It returns "" if there
// isn't enough. The node's severer must have stopped together with the agent, and so must its servers or its
// kubelet.
func (e OutageEvidence) freezeEvidence() string {
	began := e.Node.DetectedAt
	if e.Node.State != AgentDown || e.Node.Reason != ReasonMachineAnswers || e.AgentProblemKnown || e.KubeletRenewedAt.After(began) {
		return ""
	}
	if !e.SevererSilent || !e.SevererEndedAt.IsZero() && e.SevererEndedAt.Sub(began).Abs() > freezeCorrelationWindow {
		return ""
	}
	stalled := 0
	for _, v := range e.Servers {
		if v.State == Alive || v.Reason == ReasonRecovering {
			return ""
		}
		if v.State == Overloaded && !v.StalledSince.IsZero() && v.StalledSince.Sub(began).Abs() <= freezeCorrelationWindow {
			stalled++
		}
	}
	switch {
	case e.KubeletSilentFor >= kubeletRenewTimeout:
		return "its kubelet doesn't renew its Lease"
	case stalled > 0:
		return fmt.Sprintf("%d of its %d watched pods stopped answering at the same time, and none answers", stalled, len(e.Servers))
	}
	return ""
}

// hasRecovered reports whether a node works again. A node without an agent takes longer to count as
// recovered, and its kubelet must have renewed its Lease.
func (e OutageEvidence) hasRecovered(now, provenAt time.Time) bool {
	switch sinceProof := now.Sub(provenAt); e.Node.State {
	case Alive, Isolated, Silent:
		return sinceProof >= NodeRecoveryPeriod
	default:
		return sinceProof >= 2*NodeRecoveryPeriod && e.KubeletRenewedAt.After(provenAt)
	}
}

// OutageBrake returns the brake for the failover of whole nodes. total is the number of nodes. nodes is the
// brake from the judgement of all nodes, which counts only dead nodes. OutageBrake also counts frozen and
// cut-off nodes.
func OutageBrake(now time.Time, nodes Brake, outages map[string]Outage, total int) Brake {
	c, since := memberCounts{memberKind: "nodes", total: total, maxFailed: defaultMaxFailed(total)}, time.Time{}
	for name, o := range outages {
		if o.Proven && now.Sub(o.Since) < FailureTTL {
			c.failed, since = append(c.failed, memberFailure{name: name}), timing.Latest(since, o.Since)
		}
	}
	if reason, message := c.brakeReason(); reason != "" && !nodes.Frozen {
		nodes.Frozen, nodes.Reason, nodes.Message, nodes.ChangedAt = true, reason, message, since
	}
	return nodes
}
