package verdict

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// kubeletOverdue is how long a kubelet must not have renewed its Lease before it counts as stopped.
	// Kubelets renew it every 10 s.
	kubeletOverdue = 12 * time.Second
	// freezeWithin is the longest time between the signs of one freeze.
	freezeWithin = 5 * time.Second
	// A node has been silent for at least noticedAfter when the first evidence arrives, and for provenAfter when the
	// evidence is enough. An agent needs 700 ms for eight unanswered pings, and 1.5 s for fifteen. PauseTolerance is
	// kept in reserve. Both count, because reports can be late while etcd elects a leader.
	noticedAfter, provenAfter = 700*time.Millisecond - PauseTolerance, 1500*time.Millisecond - PauseTolerance
	// outageProvenWithin is how long before its proof an outage may have begun. Older evidence is about
	// another failure of the node, such as that of its agent.
	outageProvenWithin = 10 * time.Second
)

// OutageCause says why the pods of a node don't serve their clients. The values continue "The node is".
type OutageCause string

// The values of OutageCause.
const (
	OutageDead   OutageCause = "dead"
	OutageCutOff OutageCause = "cut off from the other nodes"
	// OutageFrozen means that the node's kernel answers, and its processes don't.
	OutageFrozen OutageCause = "frozen"
)

// Outage is a time in which the pods of a node don't serve their clients. It lasts until the node has worked
// for NodeRecovery.
type Outage struct {
	Cause OutageCause `snapshot:"Cause"`
	// Since is when the node last fell silent, at the latest.
	Since time.Time `snapshot:"Since"`
	// Proven is true if the present evidence is enough. ProvenAt is when it last was.
	Proven   bool      `snapshot:"Proven"`
	ProvenAt time.Time `snapshot:"ProvenAt"`
	// Answered is true if the node has given a sign of life since then.
	Answered bool   `snapshot:"Answered"`
	Message  string `snapshot:"Message"`
}

// OutageEvidence is what tells a frozen node from one whose agent has failed.
type OutageEvidence struct {
	Node Verdict
	// Servers are the verdicts on the servers that run on the node.
	Servers []Verdict
	// SevererSilent is true if the node has a severer, and it doesn't report any more. SevererEnded is when its
	// last session ended. Zero: not known.
	SevererSilent bool
	SevererEnded  time.Time
	// AgentAils is true if Kubernetes knows why no agent runs there.
	AgentAils bool
	// KubeletRenewed is a time after which the kubelet has renewed its Lease. Zero: no renewal was seen.
	// KubeletSilent is for how long reads of the Lease have shown none.
	KubeletRenewed time.Time
	KubeletSilent  time.Duration
}

// JudgeOutage returns the outage of a node, and false if it has none. last is the previous result, or the
// zero value.
func JudgeOutage(now time.Time, e OutageEvidence, last Outage) (Outage, bool) {
	o := Outage{Proven: true, ProvenAt: now, Message: e.Node.Message}
	switch frozen := e.frozen(); {
	case e.Node.State == Dead && e.Node.Proven:
		o.Cause = OutageDead
	case e.Node.Reason == ReasonCutOff:
		o.Cause = OutageCutOff
	case frozen != "":
		o.Cause, o.Message = OutageFrozen, o.Message+"; "+frozen
	default:
		last.Proven = false
		last.Answered = last.Answered || !e.Node.Recovering.IsZero() || e.Node.State == Alive
		return last, last.Cause != "" && !e.back(now, last.ProvenAt)
	}
	switch recent := now.Sub(e.Node.Detected) <= outageProvenWithin; {
	case last.Cause == "" && (recent || o.Cause == OutageFrozen):
		o.Since = timing.Earliest(e.Node.Detected.Add(-noticedAfter), now.Add(-provenAfter))
	case last.Cause == "" || last.Answered || o.Cause == OutageDead && last.Cause != OutageDead:
		o.Since = now.Add(-provenAfter) // the node has failed again, or in a worse way
	default:
		o.Since = last.Since
	}
	return o, true
}

// frozen returns the evidence that a node whose agent is down has frozen. Empty: there isn't enough. Its severer
// must have stopped together with the agent, and so must its servers or its kubelet.
func (e OutageEvidence) frozen() string {
	began := e.Node.Detected
	if e.Node.State != AgentDown || e.Node.Reason != ReasonMachineAnswers || e.AgentAils || e.KubeletRenewed.After(began) {
		return ""
	}
	if !e.SevererSilent || !e.SevererEnded.IsZero() && e.SevererEnded.Sub(began).Abs() > freezeWithin {
		return ""
	}
	stalled := 0
	for _, v := range e.Servers {
		if v.State == Alive || v.Reason == ReasonRecovering {
			return ""
		}
		if v.State == Overloaded && !v.Stalled.IsZero() && v.Stalled.Sub(began).Abs() <= freezeWithin {
			stalled++
		}
	}
	switch {
	case e.KubeletSilent >= kubeletOverdue:
		return "its kubelet doesn't renew its Lease"
	case stalled > 0:
		return fmt.Sprintf("%d of its %d watched pods stopped answering at the same time, and none answers", stalled, len(e.Servers))
	}
	return ""
}

// back returns true if a node works again. Without its agent, that takes a sign from its kubelet, and longer.
func (e OutageEvidence) back(now, provenAt time.Time) bool {
	switch quiet := now.Sub(provenAt); e.Node.State {
	case Alive, Isolated, Silent:
		return quiet >= NodeRecovery
	default:
		return quiet >= 2*NodeRecovery && e.KubeletRenewed.After(provenAt)
	}
}

// OutageBrake returns the brake for the failover of whole nodes. nodes is the brake of all total nodes, which
// only counts dead ones. Here, frozen and cut-off nodes count too.
func OutageBrake(now time.Time, nodes Brake, outages map[string]Outage, total int) Brake {
	c, since := census{what: "nodes", total: total, maxLost: lostShare(total)}, time.Time{}
	for name, o := range outages {
		if o.Proven && now.Sub(o.Since) < ForgetAfter {
			c.lost, since = append(c.lost, loss{name: name}), timing.Latest(since, o.Since)
		}
	}
	if reason, message := c.cause(); reason != "" && !nodes.Frozen {
		nodes.Frozen, nodes.Reason, nodes.Message, nodes.Since = true, reason, message, since
	}
	return nodes
}
