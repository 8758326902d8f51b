package verdict

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// JudgeNodes judges all nodes. prev and prevBrake are the results of the last judgement. For the first
// one, pass nil and the zero value.
func JudgeNodes(controller ControllerState, ev []NodeEvidence, prev map[string]Verdict, prevBrake Brake) Judgement {
	j := Judgement{Verdicts: make(map[string]Verdict, len(ev))}
	c, failures, missingSince := memberCounts{memberKind: "nodes"}, []memberFailure(nil), []time.Time(nil)
	judge := nodeJudge{controller: controller}
	for i := range ev {
		e := &ev[i]
		last, known := prev[e.Name]
		v := judge.judge(e, last, known)
		j.Verdicts[e.Name] = v
		if !v.RecoveringSince.IsZero() {
			j.RecheckAt = timing.Earliest(j.RecheckAt, v.RecoveringSince.Add(NodeRecoveryPeriod))
		}
		j.RecheckAt = timing.Earliest(j.RecheckAt, judge.recheckAt)
		if v.State == Left {
			continue
		}
		c.total++
		if v.State == Dead {
			failures = append(failures, memberFailure{name: e.Name, failedAt: v.FailedAt})
		} else if v.State == Suspect && judge.isMissing() {
			missingSince = append(missingSince, v.DetectedAt)
		}
	}
	c.maxFailed = defaultMaxFailed(c.total)
	j.updateBrake(controller, prevBrake, &c, failures)
	j.Brake.HoldUntil = c.holdUntil(missingSince, c.failed, NodeHoldTime)
	return j
}

// nodeJudge judges one node after the other. All fields except controller describe the node that is being
// judged.
type nodeJudge struct {
	controller ControllerState
	sessions   agentSessionCounts
	// Usable reports, grouped by their wire.NodeState.
	aliveVotes, suspectVotes, deadVotes, agentDownVotes, leftVotes, silentVotes, noUDPVotes []vote
	signals                                                                                 nodeSignals
	blockedPort                                                                             string // taken from the Detail of a report in noUDPVotes
	// multiZone is true if running reporters are in at least two zones. Then reporters from two zones
	// must agree.
	multiZone     bool
	reporterCount int
	// recheckAt is when to judge the node again, because time alone can change the verdict.
	recheckAt time.Time
}

// agentSessionCounts counts an agent's sessions on heartbeat servers.
//
// Only sessions on Alive servers show whether the agent works. A server that fails ends the session of a
// healthy agent, and a hung server keeps the session of a dead one.
//
// Suspect servers count only if the session has ended on all of them. When a node fails, its clients move to
// the other servers, which can then be slow and so Suspect.
//
// If a node fails together with all servers that have a session of its agent, no server reports that the
// heartbeats stopped. But a working agent would have connected to another server.
type agentSessionCounts struct {
	online, offline                   int // sessions on servers that are Alive
	onlineOnSuspect, offlineOnSuspect int
	abandoned                         int  // see AgentSession.Abandoned
	hasSessions                       bool // at least one server knows a session of this agent
	firstEndedAt                      time.Time
}

func (b agentSessionCounts) isHeartbeating() bool { return b.online > 0 }

// hasStopped reports whether the heartbeats have stopped, according to Alive servers.
func (b agentSessionCounts) hasStopped() bool { return b.online == 0 && b.offline > 0 }

// hasProbablyStopped is like hasStopped, but also accepts the reports of Suspect servers, and abandoned
// sessions.
func (b agentSessionCounts) hasProbablyStopped() bool {
	return b.hasStopped() || b.online+b.onlineOnSuspect == 0 && b.offlineOnSuspect+b.abandoned > 0
}

func (j *nodeJudge) judge(e *NodeEvidence, last Verdict, known bool) Verdict {
	j.tally(e)
	v := j.verdictFromEvidence(e, last)
	switch {
	case last.State != Dead || v.State == Dead || v.State == Left || v.State == AgentDown || v.Reason == ReasonCutOff:
		// Keep the verdict from the current evidence. AgentDown and ReasonCutOff prove that the machine runs,
		// so they need no recovery period.
	case v.State == Alive || v.State == Isolated || v.State == Silent && len(j.aliveVotes) > 0:
		since := last.RecoveringSince
		if since.IsZero() {
			since = j.controller.Now
		}
		if j.controller.Now.Before(since.Add(NodeRecoveryPeriod)) {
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
		v.FailedAt = last.FailedAt
		if v.FailedAt.IsZero() {
			v.FailedAt = j.controller.Now
		}
	}
	v.Since = j.controller.Now
	// If a Dead node was recovering and has stopped answering again, that is a new failure, so Since must be
	// reset.
	relapse := v.State == Dead && !last.RecoveringSince.IsZero() && v.RecoveringSince.IsZero()
	if known && v.State == last.State && !relapse {
		v.Since = last.Since
	}
	return v
}

// tally sorts the evidence about a node into the fields of j.
func (j *nodeJudge) tally(e *NodeEvidence) {
	j.sessions = agentSessionCounts{hasSessions: len(e.AgentSessions) > 0}
	for _, b := range e.AgentSessions {
		switch {
		case b.Abandoned:
			j.sessions.abandoned++
		case b.ServerState == Alive && b.Online:
			j.sessions.online++
		case b.ServerState == Alive:
			j.sessions.offline++
			j.sessions.firstEndedAt = timing.Earliest(j.sessions.firstEndedAt, b.FirstSeenAt)
		case b.ServerState == Suspect && b.Online:
			j.sessions.onlineOnSuspect++
		case b.ServerState == Suspect:
			j.sessions.offlineOnSuspect++
			j.sessions.firstEndedAt = timing.Earliest(j.sessions.firstEndedAt, b.FirstSeenAt)
		}
	}

	j.aliveVotes, j.suspectVotes, j.deadVotes, j.agentDownVotes, j.leftVotes = j.aliveVotes[:0], j.suspectVotes[:0], j.deadVotes[:0], j.agentDownVotes[:0], j.leftVotes[:0]
	j.silentVotes, j.noUDPVotes, j.signals = j.silentVotes[:0], j.noUDPVotes[:0], collectSignals(e)
	j.reporterCount = len(e.Reporters)
	j.multiZone, j.recheckAt = false, time.Time{}
	var firstOnline *Observer
	for i := range e.Reporters {
		r := &e.Reporters[i]
		report := findNodeReport(r.Name, e)
		if report != nil && !report.Online {
			continue
		}
		if firstOnline == nil {
			firstOnline = r
		} else if r.Zone != firstOnline.Zone {
			j.multiZone = true
		}
		if report == nil || !report.Healthy {
			continue
		}
		if isWarmingUp(j.controller.Now, report.ReporterStartedAt) {
			j.recheckAt = timing.Earliest(j.recheckAt, report.ReporterStartedAt.Add(ObserverWarmup))
			continue
		}
		cast := vote{Observer: *r, firstSeenAt: report.FirstSeenAt}
		switch wire.NodeState(report.State) {
		case wire.NodeAlive:
			j.aliveVotes = append(j.aliveVotes, cast)
		case wire.NodeSuspect:
			j.suspectVotes = append(j.suspectVotes, cast)
		case wire.NodeDead:
			j.deadVotes = append(j.deadVotes, cast)
		case wire.NodeAgentDown:
			j.agentDownVotes = append(j.agentDownVotes, cast)
		case wire.NodeLeft:
			j.leftVotes = append(j.leftVotes, cast)
		case wire.NodeSilent:
			j.silentVotes = append(j.silentVotes, cast)
		case wire.NodeNoUDP:
			j.noUDPVotes, j.blockedPort = append(j.noUDPVotes, cast), report.Detail
		}
	}
}

func findNodeReport(name string, e *NodeEvidence) *NodeReport {
	for i := range e.Reports {
		if e.Reports[i].Reporter.Name == name {
			return &e.Reports[i]
		}
	}
	return nil
}

// verdictFromEvidence returns the verdict that follows from the current evidence. It uses the previous
// verdict, last, only to find out how long the node has had no agent.
func (j *nodeJudge) verdictFromEvidence(e *NodeEvidence, last Verdict) Verdict {
	heartbeating, stopped := j.sessions.isHeartbeating(), j.sessions.hasStopped()
	reportedDown := len(j.deadVotes)+len(j.agentDownVotes)+len(j.silentVotes) > 0
	reportedAlive := len(j.aliveVotes) > 0
	newVerdict := func(s State, reason, message string) Verdict {
		return Verdict{State: s, Reason: reason, Message: message}
	}

	switch {
	case e.Deleted:
		return newVerdict(Left, ReasonDeleted, "Its Node object is gone")
	case !heartbeating && (e.AgentShutDown || len(j.leftVotes) > 0 && !reportedAlive && !reportedDown):
		if j.runsWithoutAgent(Left, last) {
			return j.noAgentVerdict()
		}
		return newVerdict(Left, ReasonGracefulDisconnect, "Its agent was shut down")

	case heartbeating && !reportedAlive && len(j.noUDPVotes) > 0 && spansFailureDomains(j.multiZone, j.noUDPVotes, j.deadVotes, j.agentDownVotes, j.silentVotes):
		return newVerdict(Isolated, ReasonGossipLost, j.udpBlockedMessage())
	case heartbeating && reportedDown && !reportedAlive && spansFailureDomains(j.multiZone, j.deadVotes, j.agentDownVotes, j.silentVotes):
		return newVerdict(Isolated, ReasonGossipLost, j.describeEvidence()+j.failedNetworkMessage("nodes'", "pods'")+
			". Check that the gossip port (7946 by default) is open between nodes, for TCP and UDP")
	case heartbeating && reportedDown:
		return j.suspectVerdict()
	case heartbeating:
		return newVerdict(Alive, ReasonHeartbeating, "Its heartbeats arrive")

	case (reportedAlive || len(j.noUDPVotes) > 0) && reportedDown:
		return j.suspectVerdict()
	case reportedAlive && !stopped:
		return newVerdict(Alive, ReasonGossiping, j.describeEvidence())
	case reportedAlive || len(j.noUDPVotes) > 0:
		return newVerdict(Silent, ReasonHeartbeatsLost, j.describeEvidence()+j.failedNetworkMessage("pods'", "nodes'"))
	}
	return j.judgeMachine(last)
}

// judgeMachine judges a node whose agent neither sends heartbeats nor answers gossip.
func (j *nodeJudge) judgeMachine(last Verdict) Verdict {
	v := Verdict{Message: j.describeEvidence()}
	since := earliestVoteTime(j.deadVotes, j.silentVotes)
	sign, inconclusive, recheckAt := "", false, time.Time{}
	if !since.IsZero() {
		sign, inconclusive, recheckAt = j.signals.signOfLife(since, j.controller.Now)
	}
	j.recheckAt = timing.Earliest(j.recheckAt, recheckAt)
	switch {
	// A machine that answers TCP isn't dead, whatever the other reports are.
	case len(j.agentDownVotes) > 0:
		v.State, v.Reason, v.Message = AgentDown, ReasonMachineAnswers, j.signals.withAgentProblem(v.Message)
	case sign != "" && spansFailureDomains(j.multiZone, j.deadVotes):
		v.State, v.Reason = Isolated, ReasonCutOff
		v.Message += "; but " + sign + ": the machine lives, and other nodes can't reach it. Check the network between nodes"
	case sign != "":
		v.State, v.Reason, v.Message = AgentDown, ReasonMachineAnswers, j.signals.withAgentProblem(v.Message+"; but "+sign)
	case inconclusive:
		return j.suspectVerdict()
	case j.sessions.hasProbablyStopped() && spansFailureDomains(j.multiZone, j.deadVotes):
		v.State, v.Reason, v.Proven = Dead, ReasonNothingAnswers, true
		v.EvidenceSources = append([]string{"beats"}, voterNames(j.deadVotes)...)
	case j.sessions.hasProbablyStopped() && spansFailureDomains(j.multiZone, j.deadVotes, j.silentVotes) && len(j.signals.sourcesReportingGone(since)) > 0:
		gone := j.signals.sourcesReportingGone(since)
		v.State, v.Reason, v.Proven = Dead, ReasonNothingAnswers, true
		v.EvidenceSources = append(append([]string{"beats"}, gone...), voterNames(j.deadVotes, j.silentVotes)...)
		v.Message += "; no sign of life from: " + strings.Join(gone, ", ")
	case len(j.deadVotes)+len(j.silentVotes)+len(j.suspectVotes) > 0:
		return j.suspectVerdict()
	case j.sessions.hasStopped():
		v.State, v.Reason = Silent, ReasonHeartbeatsLost
	case !j.sessions.hasSessions && j.runsWithoutAgent(Unknown, last):
		return j.noAgentVerdict()
	default:
		v.State, v.Reason, v.Message = Unknown, ReasonNoUsableReports, j.signals.withAgentProblem(v.Message)
	}
	return v
}

// isMissing reports whether two sources show that the node is gone: its heartbeats and a reporter, or
// reporters from two failure domains.
func (j *nodeJudge) isMissing() bool {
	return j.sessions.hasProbablyStopped() && len(j.deadVotes)+len(j.silentVotes) > 0 || spansFailureDomains(j.multiZone, j.deadVotes, j.silentVotes)
}

// runsWithoutAgent reports whether the machine runs and has had no agent for longer than noAgentGracePeriod.
// state is the state of such a node during the grace period.
func (j *nodeJudge) runsWithoutAgent(state State, last Verdict) bool {
	if last.State == AgentDown && last.Reason == ReasonNoAgent {
		return !reportsState(j.signals.kubelet, SignalGone)
	}
	if last.State != state {
		return false
	}
	graceEnd := last.Since.Add(noAgentGracePeriod)
	if !j.signals.kubeletRenewedAfter(last.Since) {
		return false
	}
	if j.controller.Now.Before(graceEnd) {
		j.recheckAt = timing.Earliest(j.recheckAt, graceEnd)
		return false
	}
	return true
}

// noAgentVerdict returns the verdict on a node whose machine runs without an agent.
func (j *nodeJudge) noAgentVerdict() Verdict {
	return Verdict{State: AgentDown, Reason: ReasonNoAgent,
		Message: j.signals.withAgentProblem("No agent works on this node, so Rollcall can't tell when it fails. Its kubelet is alive")}
}

// udpBlockedMessage returns the message for gossip that only gets through over TCP.
func (j *nodeJudge) udpBlockedMessage() string {
	port := j.blockedPort
	if port == "" {
		port = "UDP port 7946"
	}
	return fmt.Sprintf("%s is blocked between nodes: the agent works, and %s. Open %s, and TCP on the same port, between all nodes",
		port, describeVoters(j.noUDPVotes, j.reporterCount, "agents", "reaches it over TCP only", "reach it over TCP only"), port)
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
		Message: j.signals.withAgentProblem(j.describeEvidence() + "; that is not enough to call it dead")}
}

// describeEvidence summarizes the node's heartbeats and gossip for a message.
func (j *nodeJudge) describeEvidence() string {
	b := "No healthy heartbeat server hears its agent"
	switch {
	case j.sessions.isHeartbeating():
		b = "Its heartbeats arrive"
	case j.sessions.hasStopped():
		b = "Its heartbeats stopped"
	case j.sessions.hasProbablyStopped() && j.sessions.offlineOnSuspect > 0:
		b = "Its heartbeats stopped, but only Suspect heartbeat servers say so"
	case j.sessions.hasProbablyStopped():
		b = "The heartbeat servers that heard its agent don't answer either, and no other server hears it"
	}
	return b + "; " + j.describeGossip()
}

// describeGossip summarizes the reports of other agents for a message.
func (j *nodeJudge) describeGossip() string {
	var l []string
	add := func(g []vote, one, many string) {
		if len(g) > 0 {
			l = append(l, describeVoters(g, j.reporterCount, "agents", one, many))
		}
	}
	add(j.deadVotes, "gets no answer there, not even from ports that were open", "get no answer there, not even from ports that were open")
	add(j.agentDownVotes, "reaches the machine, but not its agent", "reach the machine, but not its agent")
	add(j.silentVotes, "gets no answer from its agent, and can't tell whether the machine lives", "get no answer from its agent, and can't tell whether the machine lives")
	add(j.noUDPVotes, "reaches its agent over TCP only", "reach its agent over TCP only")
	add(j.leftVotes, "saw its agent shut down", "saw its agent shut down")
	add(j.suspectVotes, "suspects it", "suspect it")
	if len(j.aliveVotes) > 0 {
		l = append(l, fmt.Sprintf("%d of %d agents reach its agent", len(j.aliveVotes), j.reporterCount))
	}
	if len(l) == 0 {
		return fmt.Sprintf("none of the %d agents that watch it has sent a usable report", j.reporterCount)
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
	if j.sessions.hasProbablyStopped() {
		seen = timing.Earliest(seen, j.sessions.firstEndedAt)
	}
	if seen.IsZero() {
		return j.controller.Now
	}
	return seen
}
