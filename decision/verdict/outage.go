package verdict

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// freezeCorrelationWindow is the longest time between two symptoms that are attributed to the same freeze
	// of a node.
	freezeCorrelationWindow = 5 * time.Second
	// These constants estimate when a node stopped answering. When the first evidence arrives, the node has been silent
	// for at least minSilenceAtDetection (eight unanswered pings take 700 ms). When the failure is proven, it has been
	// silent for at least minSilenceAtProof (fifteen take 1.5 s). Both subtract policy.MeasurementError as a safety
	// margin. JudgeOutage takes the earlier of the two estimates, because reports can be late while etcd elects a
	// leader.
	minSilenceAtDetection, minSilenceAtProof = 700*time.Millisecond - policy.MeasurementError, 1500*time.Millisecond - policy.MeasurementError
	// maxOutageEvidenceAge is the maximum age of evidence that is used to date the start of a node outage.
	// Older evidence belongs to an earlier problem on the node, such as a failed agent.
	maxOutageEvidenceAge = 10 * time.Second
)

// OutageCause is the reason why the pods of a node don't serve their clients. Messages use the values as
// text, as in "The node is frozen".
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
	Cause OutageCause
	// Since is when the node last stopped answering. The real time may be earlier.
	Since time.Time
	// Proven is true if the current evidence proves the outage. ProvenAt is the last time at which Proven was
	// true.
	Proven   bool
	ProvenAt time.Time
	// AnsweredSinceProof is true if the node has given a sign of life since ProvenAt.
	AnsweredSinceProof bool
	Message            string
	// IsPlanned is true if the node was retiring. Its outage then says nothing about the rest of the cluster.
	IsPlanned bool
}

// IsCurrentFailure reports whether an outage is proven, unplanned and younger than FailureTTL.
func (o Outage) IsCurrentFailure(now time.Time) bool {
	return o.Proven && !o.IsPlanned && now.Sub(o.Since) < FailureTTL
}

// LosesSessionsAt returns when a pod of the node may leave its Services if clients are bound to it. That is the pod's
// deadline, or sooner if the node is known to be dead by then. It returns zero while the node may be back.
func (o Outage) LosesSessionsAt(deadline time.Duration) time.Time {
	switch {
	case !o.Proven:
		return time.Time{}
	case o.Cause == OutageDead:
		return o.Since.Add(min(deadline, policy.KubeletSilence))
	}
	return o.Since.Add(deadline)
}

// OutageEvidence is the input of JudgeOutage. It has the facts needed to tell a frozen node from a working
// node with a failed agent. If Node.FailureProven is true, no other field matters.
type OutageEvidence struct {
	Node Verdict
	// IsRetiring is NodeEvidence.IsRetiring.
	IsRetiring bool
	// Servers are the verdicts on the servers that run on the node.
	Servers []Verdict
	// SevererSilent is true if the node has a severer, and it doesn't report any more. SevererSessionEndedAt is when
	// its last session ended. Zero: not known.
	SevererSilent         bool
	SevererSessionEndedAt time.Time
	// AgentDownCauseKnown is true if Kubernetes shows why no agent runs on the node.
	AgentDownCauseKnown bool
	// KubeletRenewedAt is a lower bound for the time of the kubelet's last Lease renewal, or zero if no
	// renewal was seen. KubeletSilentFor is how long the controller has seen the Lease unchanged.
	KubeletRenewedAt time.Time
	KubeletSilentFor time.Duration
}

// JudgeOutage returns the outage of a node, and false if it has none. last is the previous result, or the
// zero value.
func JudgeOutage(now time.Time, e OutageEvidence, last Outage) (Outage, bool) {
	o := Outage{Proven: true, ProvenAt: now, Message: e.Node.Message, IsPlanned: e.IsRetiring && e.Node.State != Dead}
	switch frozen := e.describeNodeFreeze(); {
	case e.Node.State == Dead && e.Node.FailureProven, e.Node.Reason == ReasonSwitchedOff:
		o.Cause = OutageDead
	case e.Node.Reason == ReasonCutOff:
		o.Cause = OutageCutOff
	case frozen != "":
		o.Cause, o.Message = OutageFrozen, o.Message+"; "+frozen
	default:
		last.Proven = false
		last.AnsweredSinceProof = last.AnsweredSinceProof || !e.Node.RecoveringSince.IsZero() || e.Node.State == Alive
		return last, last.Cause != "" && !e.hasRecovered(now, last.ProvenAt)
	}
	switch recent := now.Sub(e.Node.DetectedAt) <= maxOutageEvidenceAge; {
	case last.Cause == "" && (recent || o.Cause == OutageFrozen):
		o.Since = timing.Earliest(e.Node.DetectedAt.Add(-minSilenceAtDetection), now.Add(-minSilenceAtProof))
	case last.Cause == "" || last.AnsweredSinceProof || o.Cause == OutageDead && last.Cause != OutageDead:
		o.Since = now.Add(-minSilenceAtProof) // the node has failed again, or was frozen or cut off and is now dead
	default:
		o.Since = last.Since
	}
	return o, true
}

// describeNodeFreeze describes the evidence that a node with a silent agent has frozen. It returns "" if there
// isn't enough. The node's severer must have stopped together with the agent, and so must its servers or its
// kubelet.
func (e OutageEvidence) describeNodeFreeze() string {
	began := e.Node.DetectedAt
	if e.Node.State != AgentDown || e.Node.Reason != ReasonMachineAnswers || e.AgentDownCauseKnown || e.KubeletRenewedAt.After(began) {
		return ""
	}
	if !e.SevererSilent || !e.SevererSessionEndedAt.IsZero() && e.SevererSessionEndedAt.Sub(began).Abs() > freezeCorrelationWindow {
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
	case e.KubeletSilentFor >= policy.KubeletSilence:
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

// OutageBrake decides whether the failover of whole nodes must stop because too many nodes have an outage. The argument
// nodes is the brake of JudgeNodes, which counts only dead nodes. OutageBrake also counts frozen and cut-off nodes.
// total is the number of nodes. With hasLostMinority (see NodeLoss), dead nodes don't count.
func OutageBrake(now time.Time, nodes Brake, outages map[string]Outage, total int, hasLostMinority bool) Brake {
	if nodes.FailoverStopped {
		return nodes
	}
	c, since := memberCounts{memberKind: "nodes", total: total, maxFailed: defaultMaxFailed(total), countsOnlyCapacity: hasLostMinority}, time.Time{}
	for name, o := range outages {
		if o.IsCurrentFailure(now) {
			c.failed = append(c.failed, memberFailure{name: name, hasNoCapacity: o.Cause == OutageDead})
			since = timing.Latest(since, o.Since)
		}
	}
	if reason, message := c.brakeReason(); reason != "" {
		nodes.FailoverStopped, nodes.Reason, nodes.Message, nodes.ChangedAt = true, reason, message, since
	}
	return nodes
}
