package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// JudgeNodes judges the nodes in ev. The cluster has aliveCount more nodes, which are known to be Alive. They count
// for the brake, and the result has no verdicts on them. prev and prevBrake are the results of the last judgement.
// For the first one, pass nil and the zero value.
func JudgeNodes(controller ControllerState, ev []NodeEvidence, aliveCount int, prev map[string]Verdict, prevBrake Brake) Judgement {
	j := Judgement{Verdicts: make(map[string]Verdict, len(ev))}
	c := memberCounts{memberKind: "nodes", total: aliveCount}
	var failures []memberFailure
	var missingSince []time.Time
	for i := range ev {
		e := &ev[i]
		if e.IsStillDead {
			c.total++
			if !prev[e.Name].IsOldFailure {
				failures = append(failures, memberFailure{name: e.Name, failedAt: prev[e.Name].FailedAt})
			}
			continue
		}
		judge := newNodeJudge(controller, e)
		v := judge.judge(prev[e.Name])
		j.Verdicts[e.Name], j.RecheckAt = v, timing.Earliest(j.RecheckAt, judge.recheckAt)
		if v.State == Left {
			continue
		}
		c.total++
		if v.State == Dead {
			failures = append(failures, memberFailure{name: e.Name, failedAt: v.FailedAt})
		} else if (v.State == Suspect || v.Reason == ReasonGossipLost) && !e.IsRetiring && judge.twoSourcesReportNodeGone() {
			// ReasonGossipLost counts too. A dead node has that reason until etcd shows that its agent's sessions have
			// ended.
			missingSince = append(missingSince, v.DetectedAt)
		}
	}
	c.maxFailed = defaultMaxFailed(c.total)
	j.updateBrake(controller, prevBrake, &c, failures)
	j.Brake.DelayFailoverUntil = c.failoverDelayedUntil(missingSince, c.failed, NodeMassFailureDelay)
	return j
}

// AreEqualOnNode reports whether two verdicts on a node are equal. It compares the fields that JudgeNodes sets.
func AreEqualOnNode(a, b *Verdict) bool {
	return a.State == b.State && a.Reason == b.Reason && a.Message == b.Message && slices.Equal(a.EvidenceSources, b.EvidenceSources) &&
		a.FailureProven == b.FailureProven && a.IsOldFailure == b.IsOldFailure &&
		a.Since.Equal(b.Since) && a.DetectedAt.Equal(b.DetectedAt) && a.FailedAt.Equal(b.FailedAt) && a.RecoveringSince.Equal(b.RecoveringSince)
}

// nodeJudge computes the verdict on one node.
type nodeJudge struct {
	round
	node     *NodeEvidence
	sessions agentSessionCounts
	// Usable reports, grouped by their wire.NodeState.
	aliveCount                                                                                int
	suspectVotes, deadVotes, agentDownVotes, agentShutdownVotes, silentVotes, udpBlockedVotes []vote
	// multiZone is true if running reporters are in at least two zones. Then reporters from two zones
	// must agree.
	multiZone bool
}

// agentSessionCounts counts an agent's sessions on heartbeat servers.
//
// Only sessions on Alive servers show whether the agent works. A server that fails ends the session of a
// healthy agent, and a hung server keeps the session of a dead one.
//
// Sessions on Suspect servers count only if all of them have ended. They can't be ignored altogether: when a node
// fails, its clients move to the other servers, which can then be slow and so Suspect.
//
// If a node fails together with all servers that have a session of its agent, no server reports that the
// heartbeats stopped. But a working agent would have connected to another server, so these sessions are presumed to
// have ended.
type agentSessionCounts struct {
	online, offline                                 int // sessions on servers that are Alive
	onlineOnSuspectServers, offlineOnSuspectServers int
	presumedEnded                                   int // sessions with AgentSession.PresumedEnded set
	firstEndedAt                                    time.Time
}

func (b agentSessionCounts) isHeartbeating() bool { return b.online > 0 }

// heartbeatsStopped reports whether the heartbeats have stopped, according to Alive servers.
func (b agentSessionCounts) heartbeatsStopped() bool { return b.online == 0 && b.offline > 0 }

// heartbeatsProbablyStopped is like heartbeatsStopped, but also accepts the reports of Suspect servers, and sessions
// with AgentSession.PresumedEnded.
func (b agentSessionCounts) heartbeatsProbablyStopped() bool {
	return b.heartbeatsStopped() || b.online+b.onlineOnSuspectServers == 0 && b.offlineOnSuspectServers+b.presumedEnded > 0
}

// newNodeJudge counts the sessions of the node's agent, and groups the reports on the node by their state.
func newNodeJudge(controller ControllerState, e *NodeEvidence) nodeJudge {
	j := nodeJudge{controller: controller, node: e}
	for _, b := range e.AgentSessions {
		switch {
		case b.PresumedEnded:
			j.sessions.presumedEnded++
		case b.ServerState == Alive && b.Online:
			j.sessions.online++
		case b.ServerState == Alive:
			j.sessions.offline++
			j.sessions.firstEndedAt = timing.Earliest(j.sessions.firstEndedAt, b.FirstSeenAt)
		case b.ServerState == Suspect && b.Online:
			j.sessions.onlineOnSuspectServers++
		case b.ServerState == Suspect:
			j.sessions.offlineOnSuspectServers++
			j.sessions.firstEndedAt = timing.Earliest(j.sessions.firstEndedAt, b.FirstSeenAt)
		}
	}

	running := make([]Observer, 0, DefaultObserverCount) // a constant size keeps it on the stack
	for _, r := range e.Reporters {
		report, exists := e.reportOf(r.Name)
		if !exists || report.ReporterOnline {
			running = append(running, r)
		}
		if !report.ReporterOnline || !report.ReporterHealthy || !j.isDueElseRecheck(report.ReporterStartedAt.Add(ObserverWarmup)) {
			continue
		}
		cast := vote{Observer: r, firstSeenAt: report.FirstSeenAt, detail: report.Detail}
		switch wire.NodeState(report.State) {
		case wire.NodeAlive:
			j.aliveCount++
		case wire.NodeSuspect:
			j.suspectVotes = append(j.suspectVotes, cast)
		case wire.NodeDead:
			j.deadVotes = append(j.deadVotes, cast)
		case wire.NodeAgentDown:
			j.agentDownVotes = append(j.agentDownVotes, cast)
		case wire.NodeLeft:
			j.agentShutdownVotes = append(j.agentShutdownVotes, cast)
		case wire.NodeSilent:
			j.silentVotes = append(j.silentVotes, cast)
		case wire.NodeUDPBlocked:
			j.udpBlockedVotes = append(j.udpBlockedVotes, cast)
		}
	}
	j.multiZone = spansZones(running)
	return j
}

// reportOf returns the report of an agent, or of a source such as KubeletSource. Without one, it returns the zero value.
func (e *NodeEvidence) reportOf(reporter string) (_ NodeReport, exists bool) {
	for i := range e.Reports {
		if e.Reports[i].Reporter.Name == reporter {
			return e.Reports[i], true
		}
	}
	return NodeReport{}, false
}

func (j *nodeJudge) judge(last Verdict) Verdict {
	v := j.verdictFromEvidence(last)
	switch {
	case j.node.IsRetiring && last.State != Dead && v.State == Dead:
		v = Verdict{State: Left, Reason: ReasonSwitchedOff, Message: "It was drained or marked for removal, and is off now. " + v.Message}
	case j.node.IsRetiring && last.State != Dead && v.State == Suspect && !j.sessions.isHeartbeating():
		v = Verdict{State: Left, Reason: ReasonGracefulDisconnect, Message: "It was drained or marked for removal, and its agent has stopped"}
	case last.State != Dead || v.State == Dead || v.State == Left || v.State == AgentDown || v.Reason == ReasonCutOff:
		// Keep the verdict that the current evidence gave. Only a Dead node that seems to work again needs a
		// recovery period. AgentDown and ReasonCutOff prove that the machine runs, so they need none.
	case v.State == Alive || v.State == Isolated || v.State == Silent && j.aliveCount > 0:
		if since := cmp.Or(last.RecoveringSince, j.controller.Now); !j.isDueElseRecheck(since.Add(NodeRecoveryPeriod)) {
			v = Verdict{State: Dead, RecoveringSince: since, Reason: ReasonRecovering,
				Message: fmt.Sprintf("It answers again (%s). It is Alive once it has done so for %v", v.Message, NodeRecoveryPeriod)}
		}
	case v.Reason == ReasonNoUsableReports || v.Reason == ReasonHeartbeatsLost:
		v = Verdict{State: Dead, Reason: ReasonNoUsableReports,
			Message: "It was Dead when last seen. No reporter can tell now, so Rollcall takes no new action"}
	default:
		v = Verdict{State: Dead, Reason: ReasonNotRecovered, Message: "It was Dead, and has not recovered: " + v.Message}
	}

	v.DetectedAt = j.detectionTime(v.State, last)
	if v.State == Dead {
		v.FailedAt = cmp.Or(last.FailedAt, j.controller.Now)
	}
	v.Since = j.controller.Now
	// If a Dead node was recovering and has stopped answering again, that is a new failure, so Since must be
	// reset.
	relapse := v.State == Dead && !last.RecoveringSince.IsZero() && v.RecoveringSince.IsZero()
	if v.State == last.State && !relapse {
		v.Since = last.Since
	}
	return v
}

// verdictFromEvidence returns the verdict that follows from the current evidence. It uses the previous
// verdict, last, only to find out how long the node has had no agent.
func (j *nodeJudge) verdictFromEvidence(last Verdict) Verdict {
	heartbeating, stopped := j.sessions.isHeartbeating(), j.sessions.heartbeatsStopped()
	reportedDown := len(j.deadVotes)+len(j.agentDownVotes)+len(j.silentVotes) > 0
	reportedAlive := j.aliveCount > 0

	switch {
	case j.node.Deleted:
		return Verdict{State: Left, Reason: ReasonDeleted, Message: "Its Node object is gone"}
	case !heartbeating && len(j.agentShutdownVotes) > 0 && !reportedAlive && !reportedDown:
		if j.runsWithoutAgent(Left, last) {
			return j.noAgentVerdict()
		}
		if j.signal(KubeletSource).State == SignalGone {
			return Verdict{State: Suspect, Reason: ReasonInsufficientEvidence,
				Message: "Its agent was shut down, and the Lease of its kubelet has expired. Other agents can't confirm that the machine is off"}
		}
		return Verdict{State: Left, Reason: ReasonGracefulDisconnect, Message: "Its agent was shut down"}

	case heartbeating && !reportedAlive && len(j.udpBlockedVotes) > 0 &&
		spansFailureDomains(j.multiZone, j.udpBlockedVotes, j.deadVotes, j.agentDownVotes, j.silentVotes):
		return Verdict{State: Isolated, Reason: ReasonGossipLost, Message: j.udpBlockedMessage()}
	case heartbeating && !reportedAlive && spansFailureDomains(j.multiZone, j.deadVotes, j.agentDownVotes, j.silentVotes):
		return Verdict{State: Isolated, Reason: ReasonGossipLost, Message: j.describeEvidence() + j.failedNetworkMessage("nodes'", "pods'") +
			". Check that the gossip port (7946 by default) is open between nodes, for TCP and UDP"}
	case heartbeating && reportedDown:
		return j.suspectVerdict()
	case heartbeating:
		return Verdict{State: Alive, Reason: ReasonHeartbeating, Message: "Its heartbeats arrive"}

	case (reportedAlive || len(j.udpBlockedVotes) > 0) && reportedDown:
		return j.suspectVerdict()
	case reportedAlive && !stopped:
		return Verdict{State: Alive, Reason: ReasonGossiping, Message: j.describeEvidence()}
	case reportedAlive || len(j.udpBlockedVotes) > 0:
		return Verdict{State: Silent, Reason: ReasonHeartbeatsLost, Message: j.describeEvidence() + j.failedNetworkMessage("pods'", "nodes'")}
	}
	return j.judgeWithoutAgentContact(last)
}

// judgeWithoutAgentContact judges a node whose agent neither sends heartbeats nor answers gossip.
func (j *nodeJudge) judgeWithoutAgentContact(last Verdict) Verdict {
	v := Verdict{Message: j.describeEvidence()}
	since := earliestVoteTime(j.deadVotes, j.silentVotes)
	sign, inconclusive := j.signOfLife(since)
	gone := j.sourcesReportingGone(since)
	switch {
	// A machine that answers TCP connections is running, even if other agents report it as dead.
	case len(j.agentDownVotes) > 0:
		v.State, v.Reason, v.Message = AgentDown, ReasonMachineAnswers, j.appendAgentDownCause(v.Message)
	case sign != "" && spansFailureDomains(j.multiZone, j.deadVotes):
		v.State, v.Reason = Isolated, ReasonCutOff
		v.Message += "; but " + sign + ": the machine lives, and other nodes can't reach it. Check the network between nodes"
	case sign != "":
		v.State, v.Reason, v.Message = AgentDown, ReasonMachineAnswers, j.appendAgentDownCause(v.Message+"; but "+sign)
	case inconclusive:
		return j.suspectVerdict()
	case j.sessions.heartbeatsProbablyStopped() && spansFailureDomains(j.multiZone, j.deadVotes):
		v.State, v.Reason, v.FailureProven = Dead, ReasonNothingAnswers, true
		v.EvidenceSources = append([]string{"beats"}, voterNames(j.deadVotes)...)
	case j.sessions.heartbeatsProbablyStopped() && spansFailureDomains(j.multiZone, j.deadVotes, j.silentVotes) && len(gone) > 0:
		v.State, v.Reason, v.FailureProven = Dead, ReasonNothingAnswers, true
		v.EvidenceSources = slices.Concat([]string{"beats"}, gone, voterNames(j.deadVotes, j.silentVotes))
		v.Message += "; no sign of life from: " + strings.Join(gone, ", ")
	case len(j.deadVotes)+len(j.silentVotes)+len(j.suspectVotes) > 0:
		return j.suspectVerdict()
	case j.sessions.heartbeatsStopped():
		v.State, v.Reason = Silent, ReasonHeartbeatsLost
	case len(j.node.AgentSessions) == 0 && j.runsWithoutAgent(Unknown, last):
		return j.noAgentVerdict()
	default:
		v.State, v.Reason, v.Message = Unknown, ReasonNoUsableReports, j.appendAgentDownCause(v.Message)
	}
	return v
}

// twoSourcesReportNodeGone reports whether two independent sources show that the node is gone. These are
// either its stopped heartbeats and one other agent, or agents in two failure domains.
func (j *nodeJudge) twoSourcesReportNodeGone() bool {
	return j.sessions.heartbeatsProbablyStopped() && len(j.deadVotes)+len(j.silentVotes) > 0 || spansFailureDomains(j.multiZone, j.deadVotes, j.silentVotes)
}

// runsWithoutAgent reports whether the machine runs and has had no agent for longer than noAgentGracePeriod.
// The parameter state is the state that the node keeps until that period is over.
func (j *nodeJudge) runsWithoutAgent(state State, last Verdict) bool {
	if last.State == AgentDown && last.Reason == ReasonNoAgent {
		return j.signal(KubeletSource).State != SignalGone
	}
	return last.State == state && j.hasKubeletRenewedAfter(last.Since) && j.isDueElseRecheck(last.Since.Add(noAgentGracePeriod))
}

// noAgentVerdict returns the verdict on a node whose machine runs without an agent.
func (j *nodeJudge) noAgentVerdict() Verdict {
	return Verdict{State: AgentDown, Reason: ReasonNoAgent,
		Message: j.appendAgentDownCause("No agent works on this node, so Rollcall can't tell when it fails. Its kubelet is alive")}
}

// udpBlockedMessage returns the message for gossip that only gets through over TCP.
func (j *nodeJudge) udpBlockedMessage() string {
	port := cmp.Or(j.udpBlockedVotes[len(j.udpBlockedVotes)-1].detail, "UDP port 7946")
	return fmt.Sprintf("%s is blocked between nodes: the agent works, and %s. Open %s, and TCP on the same port, between all nodes",
		port, describeVoters(j.udpBlockedVotes, len(j.node.Reporters), "agents", "reaches it over TCP only", "reach it over TCP only"), port)
}

// failedNetworkMessage returns the part of a message that names the failed network and the working one. It is
// empty unless ControllerState.GossipOnHostNetwork is true.
func (j *nodeJudge) failedNetworkMessage(network, other string) string {
	if !j.controller.GossipOnHostNetwork {
		return ""
	}
	return fmt.Sprintf(": the %s network has failed there, and the %s has not", network, other)
}

// suspectVerdict returns the verdict on a node if there is some evidence of a failure, but not enough.
func (j *nodeJudge) suspectVerdict() Verdict {
	return Verdict{State: Suspect, Reason: ReasonInsufficientEvidence, EvidenceSources: voterNames(j.deadVotes, j.agentDownVotes, j.silentVotes, j.suspectVotes),
		Message: j.appendAgentDownCause(j.describeEvidence() + "; that is not enough to call it dead")}
}

// describeEvidence summarizes the node's heartbeats and gossip for a message.
func (j *nodeJudge) describeEvidence() string {
	b := "No healthy heartbeat server hears its agent"
	switch {
	case j.sessions.isHeartbeating():
		b = "Its heartbeats arrive"
	case j.sessions.heartbeatsStopped():
		b = "Its heartbeats stopped"
	case j.sessions.heartbeatsProbablyStopped() && j.sessions.offlineOnSuspectServers > 0:
		b = "Its heartbeats stopped, but only Suspect heartbeat servers say so"
	case j.sessions.heartbeatsProbablyStopped():
		b = "The heartbeat servers that heard its agent don't answer either, and no other server hears it"
	}
	return b + "; " + j.describeGossip()
}

// describeGossip summarizes the reports of other agents for a message.
func (j *nodeJudge) describeGossip() string {
	var l []string
	add := func(g []vote, one, many string) {
		if len(g) > 0 {
			l = append(l, describeVoters(g, len(j.node.Reporters), "agents", one, many))
		}
	}
	add(j.deadVotes, "gets no answer there, not even from ports that were open", "get no answer there, not even from ports that were open")
	add(j.agentDownVotes, "reaches the machine, but not its agent", "reach the machine, but not its agent")
	add(j.silentVotes, "gets no answer from its agent, and can't tell whether the machine lives",
		"get no answer from its agent, and can't tell whether the machine lives")
	add(j.udpBlockedVotes, "reaches its agent over TCP only", "reach its agent over TCP only")
	add(j.agentShutdownVotes, "saw its agent shut down", "saw its agent shut down")
	add(j.suspectVotes, "suspects it", "suspect it")
	if j.aliveCount > 0 {
		l = append(l, fmt.Sprintf("%d of %d agents reach its agent", j.aliveCount, len(j.node.Reporters)))
	}
	if len(l) == 0 {
		return fmt.Sprintf("none of the %d agents that watch it has sent a usable report", len(j.node.Reporters))
	}
	return strings.Join(l, "; ")
}

// detectionTime returns when the first evidence of the present failure was seen.
func (j *nodeJudge) detectionTime(s State, last Verdict) time.Time {
	if s == Alive || s == Left || s == Unknown {
		return time.Time{}
	}
	if !last.DetectedAt.IsZero() {
		return last.DetectedAt
	}
	seen := earliestVoteTime(j.deadVotes, j.agentDownVotes, j.silentVotes, j.suspectVotes)
	if j.sessions.heartbeatsProbablyStopped() {
		seen = timing.Earliest(seen, j.sessions.firstEndedAt)
	}
	return cmp.Or(seen, j.controller.Now)
}
