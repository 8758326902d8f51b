package verdict

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// JudgeServers judges all servers of one Presence. prev and prevBrake are the results of the last judgement.
// For the first one, pass nil and the zero value.
//
// Each verdict depends on the server's own evidence, its last verdict, and how its peers do.
// The brake depends on all servers. If the time and the evidence are the same, a second judgement has the
// same result.
func JudgeServers(controller ControllerState, p ServerPolicy, ev []ServerEvidence, prev map[string]Verdict, prevBrake Brake) Judgement {
	if p.MaxAnswerTime <= 0 {
		p.MaxAnswerTime = DefaultMaxAnswerTime
	}
	if p.RecoveryPeriod <= 0 {
		p.RecoveryPeriod = DefaultRecoveryPeriod
	}
	if p.ObserversPerServer <= 0 {
		p.ObserversPerServer = DefaultObserverCount
	}

	j := Judgement{Verdicts: make(map[string]Verdict, len(ev))}
	c, failures := memberCounts{memberKind: "servers"}, []memberFailure(nil)
	var suspectedSince, unreachableSince []time.Time
	slow, hasUnresponsive := 0, false
	failedNodes := map[string]bool{} // failed nodes that have been counted already
	judge := serverJudge{controller: controller, policy: p, leasesAreReliable: controller.areStoreRecordsReliable(), mostUnderResourcePressure: mostServersUnderPressure(controller.Now, ev)}
	for i := range ev {
		judge.service.Add(podOf(&ev[i], prev[ev[i].Name]))
	}
	for i := range ev {
		e := &ev[i]
		last, known := prev[e.Name]
		v := judge.judge(e, last, known)
		j.Verdicts[e.Name] = v
		if !e.IsKernelOnly && countAgents(e.AssignedObservers) < p.ObserversPerServer {
			j.ServersLackingObservers = append(j.ServersLackingObservers, e.Name)
		}
		if until := v.RecoveringSince.Add(p.RecoveryPeriod); !v.RecoveringSince.IsZero() {
			j.RecheckAt = timing.Earliest(j.RecheckAt, until)
		}
		j.RecheckAt = timing.Earliest(j.RecheckAt, v.FlapSuppressedUntil, judge.recheckAt, v.penaltyDeferredUntil(controller.Now))
		if e.Starting || e.Terminating && !v.State.IsFailed() {
			continue
		}
		if e.NodeFailed && v.State != Alive {
			if failedNodes[e.Node] {
				continue
			}
			failedNodes[e.Node] = true
		}
		c.total++
		hasUnresponsive = hasUnresponsive || v.IsUnresponsive
		if v.isOnlySlow() {
			slow++
		}
		if v.State == Suspect && judge.failureCount() > 0 {
			suspectedSince = append(suspectedSince, v.DetectedAt)
		}
		if v.State == Suspect && judge.isUnreachable() {
			unreachableSince = append(unreachableSince, v.DetectedAt)
		}
		if !v.FailedAt.IsZero() {
			failures = append(failures, memberFailure{
				name: e.Name, failedAt: v.FailedAt, clientsMoved: e.ClientsMoved, unreachable: v.Reason == ReasonUnreachable,
				hasNoCapacity: v.IsUnresponsive,
			})
		} else if v.State == Alive || v.State == Suspect && len(judge.ok) >= judge.quorum() || v.Reason == ReasonCannotProbe || v.Reason == ReasonUsualStall {
			// A server that observers can't probe (ReasonCannotProbe) counts as healthy, because the problem
			// lies with the probe. A usual stall counts too, or it would stop the failover of a real hang.
			c.healthy++
		}
	}
	slices.Sort(j.ServersLackingObservers)

	c.maxFailed, c.minHealthy = p.FailureLimit(c.total), p.HealthyLimit(c.total)
	doHalfAnswer := 2*(c.healthy+slow) >= c.total
	c.countsOnlyCapacity = doHalfAnswer && p.MaxFailed == nil
	j.updateBrake(controller, prevBrake, &c, failures)
	if hasUnresponsive {
		j.Brake.applyToUnresponsive(p, doHalfAnswer)
	}
	// Delay failover while many servers are Suspect. If a whole zone fails, some of its servers are proven
	// Dead seconds before the others.
	j.Brake.DelayFailoverUntil = timing.Latest(c.failoverDelayedUntil(suspectedSince, c.failed, MassSuspectFailoverDelay), c.failoverDelayedUntil(unreachableSince, c.unreachableFailures(), MassUnreachableDelay))
	return j
}

// mostServersUnderPressure reports whether the pods of most servers are short of CPU or memory. In that case
// the cause is high overall load, and not a fault of one server.
func mostServersUnderPressure(now time.Time, ev []ServerEvidence) bool {
	underPressure := 0
	for i := range ev {
		if ev[i].Kernel.showsResourcePressure(now) {
			underPressure++
		}
	}
	return underPressure > 1 && 2*underPressure > len(ev)
}

// serverJudge computes the verdicts on servers, one server at a time. The embedded voteTally holds the
// reports on the current server.
type serverJudge struct {
	controller                ControllerState
	policy                    ServerPolicy
	leasesAreReliable         bool // a missing lease means that its server is gone
	mostUnderResourcePressure bool // most servers are under resource pressure
	service                   policy.Service
	pod                       policy.Evidence // the current server
	lastAnswering             answeringMessage
	voteTally
}

func (j *serverJudge) judge(e *ServerEvidence, last Verdict, known bool) Verdict {
	j.describePod(e, last)
	j.tallyEvidence(j.controller.Now, e, j.service.ExcusesLateProbes(&j.pod))
	unreadyResponse := j.excuseUnreadiness(e)
	j.dropOutdatedFailures(e)
	if k := e.Kernel; k.ObserverOnline && k.ObserverHealthy && isWarmingUp(j.controller.Now, k.ObserverStartedAt) {
		j.recheckAt = timing.Earliest(j.recheckAt, k.ObserverStartedAt.Add(ObserverWarmup))
	}
	v := Verdict{Incarnation: e.Incarnation}
	if v.Incarnation == "" {
		v.Incarnation = last.Incarnation
	}
	if v.Incarnation == "" && !j.controller.WarmedUp {
		v.Incarnation = e.StoredPenalty.Incarnation
	}
	j.weighDoubtfulStall(&v, e, last)
	v.HasAnsweredProbe = len(j.ok) > 0 || j.hasAnsweredBefore(e, v.Incarnation, last, known)

	prevState := last.State // the last state, or what it would have been without an exemption
	if last.StateWithoutExemption != "" && (e.Terminating || !last.FailedAt.IsZero()) {
		prevState = last.StateWithoutExemption
	}
	v.RefusalsContradicted = j.areRefusalsContradicted(e, last)
	j.describeProbes(&v, e, last)
	block := j.findBlock(&v, e, last)
	j.dropBlockedProbes(block)
	switch {
	case j.tryJudgeByPolicy(&v, e, prevState):
	case j.pod.Probes.AreOff:
		j.judgeByKernel(&v, e, prevState, last)
	case e.LacksProbe && len(j.ok) == 0:
		v.State, v.Reason = Unknown, ReasonCannotProbe
		v.Message = "It isn't one of Rollcall's heartbeat servers, so the probe mqtt can't judge it. Set servers.probe"
	case j.tryProveFailure(&v, e):
	case !prevState.IsFailed() || j.trackRecovery(&v, e, prevState, last):
		j.setNonFailedState(&v, e)
	}
	if !prevState.IsFailed() {
		j.excuseRepeatedStall(&v)
	}
	j.judgeByRequests(&v, last)
	v.PauseEndedAt = pauseEndedAt(&v, e, last)
	v.explainDoubtfulStall()
	v.explainUnreadiness(unreadyResponse)
	j.applyExemption(&v, e, prevState, last.State)
	j.explainBlock(&v, e, block)
	j.trackStall(&v, last)
	v.IsUnresponsive = j.isUnresponsive(&v, e, last)
	j.trackRestartEvidence(&v, e, last)
	v.updateFlapPenalty(j.controller, prevState, last, e)

	v.DetectedAt = j.detectionTime(&v, last)
	switch {
	case !v.State.IsFailed() && !v.StateWithoutExemption.IsFailed():
	case !last.FailedAt.IsZero():
		v.FailedAt = last.FailedAt
	case e.Terminating && !v.State.IsFailed():
		// The server is stopping only because its pod is being deleted. Leave FailedAt unset, so that the
		// replacement pod needs no recovery period.
	case v.State.IsFailed():
		v.FailedAt = v.PenaltyUpdatedAt // the penalty was updated when the failure began, possibly by the previous leader
	default:
		v.FailedAt = j.controller.Now
	}
	v.Since = j.controller.Now
	if known && v.State == last.State {
		v.Since = last.Since
	}
	return v
}

// hasAnsweredBefore reports whether this incarnation has ever answered an observer.
//
// A controller that has just started can't know this, so it assumes that heartbeat servers have answered.
// Servers and incarnations that it finds later must answer first.
func (j *serverJudge) hasAnsweredBefore(e *ServerEvidence, incarnation string, last Verdict, known bool) bool {
	if e.IsApplicationServer && slices.ContainsFunc(e.Observations, func(o Observation) bool { return o.ServerHasAnswered }) {
		return true
	}
	if !known {
		return !j.controller.WarmedUp && !e.Starting && !e.IsApplicationServer
	}
	same := last.Incarnation == "" || last.Incarnation == incarnation
	return same && last.HasAnsweredProbe
}

// tryProveFailure sets v to Overloaded or Dead if the current evidence is enough. Otherwise it returns false.
func (j *serverJudge) tryProveFailure(v *Verdict, e *ServerEvidence) bool {
	leaseGone := j.leasesAreReliable && e.Lease == LeaseGone
	gone := leaseGone || e.NodeState == Dead
	conclude := func(state State, reason string, secondSource string, groups ...[]vote) bool {
		v.State, v.Reason, v.FailureProven = state, reason, true
		v.EvidenceSources = voterNames(groups...)
		v.Message = j.describeFailures(j.policy.MaxAnswerTime)
		if secondSource != "" {
			v.EvidenceSources = append(v.EvidenceSources, secondSource)
			v.Message += "; " + j.describeSource(secondSource, e)
		}
		if state == Overloaded && secondSource != sourcePressure && e.Kernel.showsResourcePressure(j.controller.Now) {
			v.Message += "; " + j.describeSource(sourcePressure, e) // the resource pressure may be the cause
		}
		return true
	}
	secondSource := func() string {
		if leaseGone {
			return sourceLease
		}
		return sourceNode
	}

	// If connections are refused, the process is gone. But a service that has never answered may
	// listen on another port. If all refused observers are in one failure domain, another kind of
	// evidence must confirm it.
	if len(j.refused) >= j.quorum() && (v.HasAnsweredProbe || !e.IsApplicationServer) && !v.RefusalsContradicted {
		if spansFailureDomains(j.multiZone, j.refused) {
			return conclude(Dead, ReasonRefused, "", j.refused)
		}
		if gone {
			return conclude(Dead, ReasonRefused, secondSource(), j.refused)
		}
		if isSignificantClientLoss(e.DisconnectedClients, e) {
			return conclude(Dead, ReasonRefused, sourceBrokenConnections, j.refused)
		}
		if j.localAgentIsOnlyObserver && e.Kernel.showsResult(j.controller.Now, wire.ProbePortClosed) {
			return conclude(Dead, ReasonRefused, sourceKernel, j.refused)
		}
	}

	// A hang that the kernel reports confirms the observers' failure reports, as long as no majority of
	// observers gets answers. If the server's accept queue is full, observers that can't connect also count
	// as evidence of overload.
	kernelConfirms := e.Kernel.showsHang(j.controller.Now) && len(j.ok) < j.quorum()
	if kernelConfirms && e.Kernel.Result == string(wire.ProbeAcceptQueueFull) && len(j.unreachable) > 0 && v.HasAnsweredProbe {
		return conclude(Overloaded, ReasonNotAnswering, sourceKernel, j.hung, j.slow, j.unreachable)
	}

	if late := j.slowOrHungCount(); late > 0 && v.HasAnsweredProbe {
		reason := ReasonAnswersLate
		switch {
		case j.reportsNoProgress():
			reason = ReasonStalled
		case len(j.hung) > 0 && !e.Kernel.ShowsBacklog():
			reason = ReasonNotAnswering
		case j.answersWithErrors():
			reason = ReasonAnswersErrors
		}
		if late >= j.quorum() && spansFailureDomains(j.multiZone, j.hung, j.slow) {
			return conclude(Overloaded, reason, "", j.hung, j.slow)
		}
		switch {
		case kernelConfirms, j.localAgentIsOnlyObserver && e.Kernel.showsResult(j.controller.Now, wire.ProbeUnanswered):
			return conclude(Overloaded, reason, sourceKernel, j.hung, j.slow)
		case j.localAgentIsOnlyObserver && j.reportsNoProgress() && e.Kernel.isUsable(j.controller.Now):
			return conclude(Overloaded, reason, sourceMetrics, j.hung, j.slow)
		case !j.mostUnderResourcePressure && e.Kernel.showsResourcePressure(j.controller.Now) && j.fastAnswerCount(j.policy.MaxAnswerTime) < j.quorum():
			// A throttled server runs for a moment and then stops for a while. So some observers still
			// get answers in time, but they need longer than usual.
			return conclude(Overloaded, reason, sourcePressure, j.hung, j.slow)
		case j.queueDelay > j.policy.MaxAnswerTime:
			return conclude(Overloaded, reason, sourceQueueDelay, j.hung, j.slow)
		case isSignificantClientLoss(e.TimedOutClients, e):
			return conclude(Overloaded, reason, sourceClientTimeouts, j.hung, j.slow)
		case leaseGone && len(j.ok) < j.quorum():
			// An expired lease counts only if no majority of observers gets answers, because the lease also
			// expires when a healthy server can't reach etcd.
			return conclude(Overloaded, reason, sourceLease, j.hung, j.slow)
		}
	}

	// If observers can't reach the server, the network may be the cause. So its lease or its node must
	// be gone, too, and no observer may get any answer.
	if j.isUnreachable() && gone {
		return conclude(Dead, ReasonUnreachable, secondSource(), j.unreachable, j.refused)
	}
	return false
}

// trackRecovery reports whether a server that was Overloaded or Dead has recovered: most observers have had
// answers in time for ServerPolicy.RecoveryPeriod, without a break. Otherwise it sets v to prevState.
func (j *serverJudge) trackRecovery(v *Verdict, e *ServerEvidence, prevState State, last Verdict) bool {
	v.State = prevState
	healthy := j.ok
	if e.IsApplicationServer && j.failureCount() == 0 {
		healthy = slices.Concat(j.ok, j.cannotProbeVotes) // count observers that can't probe as healthy, or a server that rejects the probe would never recover
	}
	if prevState == Dead && v.RefusalsContradicted && j.failureCount() == j.rejectedCount {
		healthy = slices.Concat(j.ok, j.refused) // the process listens again, and a firewall must not keep it out of service
	}
	if prevState == Dead && !last.BlockedSince.IsZero() && j.service.ExcusesLostProbes(&j.pod) {
		healthy = slices.Concat(healthy, j.unreachable)
	}
	switch {
	case len(healthy) >= j.quorum():
		v.RecoveringSince = last.RecoveringSince
		if v.RecoveringSince.IsZero() {
			v.RecoveringSince = j.controller.Now
		}
		v.RecoveringSince = timing.Latest(v.RecoveringSince, j.nthVoteTime(healthy, j.quorum()))
		if !j.controller.Now.Before(v.RecoveringSince.Add(j.policy.RecoveryPeriod)) {
			v.RecoveringSince = time.Time{}
			return true
		}
		v.Reason = ReasonRecovering
		v.Message = fmt.Sprintf("%d of %d observers get answers in time again. It has recovered once they have done so for %v",
			len(healthy), j.assignedObserverCount, j.policy.RecoveryPeriod)
		if v.RefusalsContradicted && len(j.ok) < j.quorum() {
			v.Message = fmt.Sprintf("Its kernel shows that it listens again. It has recovered once it has done so for %v", j.policy.RecoveryPeriod)
		}
	case j.usableVoteCount() == 0:
		v.Reason = ReasonNoUsableReports
		v.Message = fmt.Sprintf("It was %s when last seen. No observer can tell now, so Rollcall takes no new action", prevState)
	default:
		v.Reason = ReasonNotRecovered
		v.Message = fmt.Sprintf("It was %s and has not recovered: %d of %d observers get answers in time. At least %d must, for %v",
			prevState, len(j.ok), j.assignedObserverCount, j.quorum(), j.policy.RecoveryPeriod)
		if failures := j.describeFailures(j.policy.MaxAnswerTime); failures != "" {
			v.Message += "; " + failures
		}
	}
	return false
}

// nthVoteTime sorts the votes by the time at which they were first seen, and returns the nth time, counting
// from 1.
func (j *serverJudge) nthVoteTime(g []vote, n int) time.Time {
	seen := make([]time.Time, len(g))
	for i := range g {
		seen[i] = g[i].firstSeenAt
	}
	slices.SortFunc(seen, time.Time.Compare)
	return seen[n-1]
}

// setNonFailedState sets v to Alive, Suspect or Unknown.
func (j *serverJudge) setNonFailedState(v *Verdict, e *ServerEvidence) {
	var sources []string
	if j.leasesAreReliable && e.Lease == LeaseGone {
		sources = append(sources, sourceLease)
	}
	// Ignore unread input while most observers get answers. The server then reads new connections and only
	// neglects old ones, which isn't evidence of a failure.
	if readsNewConns := len(j.ok) >= j.quorum() && j.failureCount() == 0 && e.Kernel.Result == string(wire.ProbeInputUnread); e.Kernel.showsHang(j.controller.Now) && (!readsNewConns || !j.areAnswersCurrent(e)) {
		sources = append(sources, sourceKernel)
	}
	if j.failureCount() > 0 && e.Kernel.showsResourcePressure(j.controller.Now) {
		sources = append(sources, sourcePressure)
	}
	if j.queueDelay > j.policy.MaxAnswerTime {
		sources = append(sources, sourceQueueDelay)
	}
	if isSignificantClientLoss(e.TimedOutClients, e) {
		sources = append(sources, sourceClientTimeouts)
	}

	switch {
	case j.usableVoteCount() == 0 && j.waitingForWorkerCount > 0 && len(sources) == 0:
		v.State, v.Reason = Alive, ReasonAnswering
		v.Message = fmt.Sprintf("%d of %d observers wait until a worker is free. Its kernel says that %s", j.waitingForWorkerCount, j.assignedObserverCount, e.Kernel.Detail)
	case j.usableVoteCount() == 0 && len(j.neverAnsweredVotes) > 0:
		v.State, v.Reason = Suspect, ReasonNeverAnswered
		v.EvidenceSources = append(voterNames(j.neverAnsweredVotes), sources...)
		v.Message = fmt.Sprintf("It has never answered the probe of %s in time. This doesn't count as overload: check servers.port and servers.probe, or raise servers.overload.answerTime",
			strings.TrimSpace(describeVoters(j.neverAnsweredVotes, j.assignedObserverCount, "observers", "", "")))
	case j.usableVoteCount() == 0 && j.packetLossVoteCount > 0:
		v.State, v.Reason = Unknown, ReasonPathLossy
		v.Message = fmt.Sprintf("%d of %d observers lose packets on the way to it, so they can't judge it", j.packetLossVoteCount, j.assignedObserverCount)
	case j.usableVoteCount() == 0 && len(j.cannotProbeVotes) > 0:
		v.State, v.Reason = Unknown, ReasonCannotProbe
		v.Message = fmt.Sprintf("%d of %d observers can't judge it: %s", len(j.cannotProbeVotes), j.assignedObserverCount, j.cannotProbeDetail)
	case j.usableVoteCount() == 0:
		v.State, v.Reason = Unknown, ReasonNoUsableReports
		v.Message = fmt.Sprintf("None of its %d observers has sent a usable report", j.assignedObserverCount)
	case j.failureCount() == 0 && len(sources) == 0:
		v.State, v.Reason = Alive, ReasonAnswering
		v.Message = j.lastAnswering.describe(len(j.ok)-j.slowButWorkingVoteCount, j.assignedObserverCount)
		if j.slowButWorkingVoteCount > 0 {
			v.Message += fmt.Sprintf(". The others (%d) get late answers, but its metrics show that it gets work done", j.slowButWorkingVoteCount)
		}
	default:
		v.State, v.Reason = Suspect, ReasonInsufficientEvidence
		v.EvidenceSources = append(voterNames(j.hung, j.slow, j.refused, j.unreachable), sources...)
		parts := make([]string, 0, len(sources)+2)
		if j.failureCount() > 0 {
			parts = append(parts, j.describeFailures(j.policy.MaxAnswerTime))
		}
		for _, s := range sources {
			parts = append(parts, j.describeSource(s, e))
		}
		switch {
		case j.slowOrHungCount() > 0 && !v.HasAnsweredProbe:
			v.Reason = ReasonNeverAnswered
			parts = append(parts, "but no observer has had a good answer since it started, so this doesn't count as overload")
		case len(j.refused) > 0 && !v.HasAnsweredProbe && e.IsApplicationServer:
			v.Reason = ReasonNeverAnswered
			advice := ". Check that it listens on servers.port, or on servers.probe.port if that is set"
			if v.RefusalsContradicted {
				advice = "" // explainBlock names the cause
			}
			parts = append(parts, "but it has not answered since it started"+advice)
		case j.localAgentIsOnlyObserver && !e.Kernel.ObserverOnline:
			parts = append(parts, "that is one source, and Rollcall needs two. Run the severer on its node (Helm value agent.sever.enabled=true)")
		default:
			parts = append(parts, fmt.Sprintf("that is not enough to act (%d of %d get answers in time)", len(j.ok), j.assignedObserverCount))
		}
		v.Message = strings.Join(parts, "; ")
	}
}

// applyExemption changes the state of a failed server to Suspect if the server is exempt from failover. It
// keeps the real state in StateWithoutExemption, so that the server must recover later.
//
// A starting pod refuses connections until it listens. That isn't a failure, so it only gets an StateWithoutExemption
// if the previous pod with the same name had failed.
//
// A pod that is being deleted may refuse connections and answer with errors, so it is exempt, unless it hangs
// and has a ServerEvidence.HasLongTerminationGrace.
func (j *serverJudge) applyExemption(v *Verdict, e *ServerEvidence, prevState, last State) {
	if !v.State.IsFailed() {
		return
	}
	var why string
	switch {
	case e.Starting:
		v.Reason, why = ReasonStarting, "Its pod hasn't been ready since it started"
	case e.ExemptFromFailover:
		v.Reason, why = ReasonExempt, "It is exempt by annotation"
	case e.Terminating && (!e.HasLongTerminationGrace || v.Reason != ReasonNotAnswering && !last.IsFailed()):
		v.Reason, why = ReasonTerminating, "Its pod is being deleted"
	default:
		return
	}
	if !e.Starting || prevState.IsFailed() {
		v.StateWithoutExemption = v.State
	}
	v.State, v.FailureProven = Suspect, false
	v.Message = why + ", so Rollcall takes no action: " + v.Message
}

// detectionTime returns when the first evidence of the present failure was seen.
func (j *serverJudge) detectionTime(v *Verdict, last Verdict) time.Time {
	if v.State != Suspect && !v.State.IsFailed() {
		return time.Time{}
	}
	if !last.DetectedAt.IsZero() && (v.State == last.State || !v.FailureProven) {
		return last.DetectedAt
	}
	seen := earliestVoteTime(j.hung, j.slow, j.refused, j.unreachable)
	if seen.IsZero() {
		seen = j.controller.Now
	}
	if !last.DetectedAt.IsZero() {
		seen = timing.Earliest(seen, last.DetectedAt)
	}
	return seen
}
