package verdict

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// JudgeServers judges all servers of one Presence. prev and prevBrake are the results of the last judgement.
// For the first one, pass nil and the zero value.
//
// Each verdict depends on the server's own evidence, its last verdict, and whether most servers are under
// resource pressure (see KernelObservation.Pressure). The brake depends on all servers. If the time and the
// evidence are the same, a second judgement has the same result.
func JudgeServers(controller ControllerState, p ServerPolicy, ev []ServerEvidence, prev map[string]Verdict, prevBrake Brake) Judgement {
	if p.AnswerTime <= 0 {
		p.AnswerTime = DefaultAnswerTime
	}
	if p.RecoveryPeriod <= 0 {
		p.RecoveryPeriod = DefaultRecoveryPeriod
	}
	if p.Observers <= 0 {
		p.Observers = DefaultObservers
	}
	if p.MaxFailed == nil {
		p.MaxFailed = defaultMaxFailed
	}
	if p.MinHealthy == nil {
		p.MinHealthy = func(total int) int { return (total + 1) / 2 }
	}

	j := Judgement{Verdicts: make(map[string]Verdict, len(ev))}
	c, failures := memberCounts{memberKind: "servers"}, []memberFailure(nil)
	var suspectedSince, unreachableSince []time.Time
	failedNodes := map[string]bool{} // failed nodes that have been counted already
	judge := serverJudge{controller: controller, policy: p, trustLeases: controller.isStoreTrusted(), widespreadPressure: mostUnderPressure(controller.Now, ev)}
	for i := range ev {
		e := &ev[i]
		last, known := prev[e.Name]
		v := judge.judge(e, last, known)
		j.Verdicts[e.Name] = v
		if countAgents(e.AssignedObservers) < p.Observers {
			j.UnderObserved = append(j.UnderObserved, e.Name)
		}
		if until := v.RecoveringSince.Add(p.RecoveryPeriod); !v.RecoveringSince.IsZero() {
			j.RecheckAt = timing.Earliest(j.RecheckAt, until)
		}
		j.RecheckAt = timing.Earliest(j.RecheckAt, v.SuppressedUntil, judge.recheckAt, v.penaltyDeferredUntil(controller.Now))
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
		if v.State == Suspect && judge.failureCount() > 0 {
			suspectedSince = append(suspectedSince, v.DetectedAt)
		}
		if v.State == Suspect && judge.isUnreachable() {
			unreachableSince = append(unreachableSince, v.DetectedAt)
		}
		if !v.FailedAt.IsZero() {
			failures = append(failures, memberFailure{name: e.Name, failedAt: v.FailedAt, clientsMoved: e.ClientsMoved, unreachable: v.Reason == ReasonUnreachable})
		} else if v.State == Alive || v.State == Suspect && len(judge.ok) >= judge.quorum() || v.Reason == ReasonCannotProbe {
			// ReasonCannotProbe means that the probe has a problem. So the server counts as healthy.
			c.healthy++
		}
	}
	slices.Sort(j.UnderObserved)

	c.maxFailed, c.minHealthy = p.MaxFailed(c.total), p.MinHealthy(c.total)
	j.updateBrake(controller, prevBrake, &c, failures)
	// If a zone fails, some servers are proven to be Dead seconds before others.
	j.Brake.HoldUntil = timing.Latest(c.holdUntil(suspectedSince, c.failed, SuspectHoldTime), c.holdUntil(unreachableSince, c.unreachableFailures(), UnreachableHoldTime))
	return j
}

// mostUnderPressure reports whether the pods of most servers are under resource pressure. Then high load is
// the cause.
func mostUnderPressure(now time.Time, ev []ServerEvidence) bool {
	underPressure := 0
	for i := range ev {
		if ev[i].Kernel.showsPressure(now) {
			underPressure++
		}
	}
	return underPressure > 1 && 2*underPressure > len(ev)
}

// serverJudge judges one server after the other. Its voteTally describes the server that is being judged.
type serverJudge struct {
	controller         ControllerState
	policy             ServerPolicy
	trustLeases        bool // a missing lease means that its server is gone
	widespreadPressure bool // most servers are under resource pressure
	voteTally
}

func (j *serverJudge) judge(e *ServerEvidence, last Verdict, known bool) Verdict {
	j.tally(j.controller.Now, e)
	if k := e.Kernel; k.Online && k.Healthy && isWarmingUp(j.controller.Now, k.ObserverStartedAt) {
		j.recheckAt = timing.Earliest(j.recheckAt, k.ObserverStartedAt.Add(ObserverWarmup))
	}
	v := Verdict{Incarnation: e.Incarnation}
	if v.Incarnation == "" {
		v.Incarnation = last.Incarnation
	}
	if v.Incarnation == "" && !j.controller.WarmedUp {
		v.Incarnation = e.StoredPenalty.Incarnation
	}
	v.HasAnswered = len(j.ok) > 0 || j.hasAnsweredBefore(e, v.Incarnation, last, known)

	prevState := last.State // the last state, or what it would have been without an exemption
	if last.ExemptedState != "" && (e.Terminating || !last.FailedAt.IsZero()) {
		prevState = last.ExemptedState
	}
	if !j.tryProveFailure(&v, e) {
		if !prevState.IsFailed() || j.trackRecovery(&v, e, prevState, last) {
			j.setUnprovenState(&v, e)
		}
	}
	j.applyExemption(&v, e, prevState, last.State)
	j.trackStall(&v, e, last)
	v.updateFlapPenalty(j.controller, prevState, last, e)

	v.DetectedAt = j.detectionTime(&v, last)
	switch {
	case !v.State.IsFailed() && !v.ExemptedState.IsFailed():
	case !last.FailedAt.IsZero():
		v.FailedAt = last.FailedAt
	case e.Terminating && !v.State.IsFailed():
		// The server only stops because its pod is being deleted. That isn't a failure, so the next pod
		// needn't recover.
	case v.State.IsFailed():
		v.FailedAt = v.PenaltyAt // PenaltyAt is the start of the failure, possibly from the previous leader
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
	if e.IsService && slices.ContainsFunc(e.Observations, func(o Observation) bool { return o.HasAnswered }) {
		return true
	}
	if !known {
		return !j.controller.WarmedUp && !e.Starting && !e.IsService
	}
	same := last.Incarnation == "" || last.Incarnation == incarnation
	return same && last.HasAnswered
}

// tryProveFailure sets v to Overloaded or Dead if the current evidence is enough. Otherwise it returns false.
func (j *serverJudge) tryProveFailure(v *Verdict, e *ServerEvidence) bool {
	leaseGone := j.trustLeases && e.Lease == LeaseGone
	gone := leaseGone || e.NodeState == Dead
	conclude := func(state State, reason string, secondSource string, groups ...[]vote) bool {
		v.State, v.Reason, v.Proven = state, reason, true
		v.EvidenceSources = voterNames(groups...)
		v.Message = j.describeFailures(j.policy.AnswerTime)
		if secondSource != "" {
			v.EvidenceSources = append(v.EvidenceSources, secondSource)
			v.Message += "; " + j.describeSource(secondSource, e)
		}
		if state == Overloaded && secondSource != sourcePressure && e.Kernel.showsPressure(j.controller.Now) {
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
	if len(j.refused) >= j.quorum() && (v.HasAnswered || !e.IsService) {
		if spansFailureDomains(j.multiZone, j.refused) {
			return conclude(Dead, ReasonRefused, "", j.refused)
		}
		if gone {
			return conclude(Dead, ReasonRefused, secondSource(), j.refused)
		}
		if enoughClientsLeft(e.DisconnectedClients, e) {
			return conclude(Dead, ReasonRefused, sourceBrokenConnections, j.refused)
		}
		if j.onlyLocalAgent && e.Kernel.showsResult(j.controller.Now, wire.ProbePortClosed) {
			return conclude(Dead, ReasonRefused, sourceKernel, j.refused)
		}
	}

	// The kernel's report confirms observers, unless most of them get answers. If the server's queue
	// of new connections is full, observers that can't connect are evidence of overload, too.
	kernelConfirms := e.Kernel.showsHang(j.controller.Now) && len(j.ok) < j.quorum()
	if kernelConfirms && e.Kernel.Result == string(wire.ProbeAcceptQueueFull) && len(j.unreachable) > 0 && v.HasAnswered {
		return conclude(Overloaded, ReasonNotAnswering, sourceKernel, j.hung, j.slow, j.unreachable)
	}

	if late := j.lateCount(); late > 0 && v.HasAnswered {
		reason := ReasonAnswersLate
		switch {
		case j.reportsNoProgress():
			reason = ReasonStalled
		case len(j.hung) > 0:
			reason = ReasonNotAnswering
		case j.answersWithErrors():
			reason = ReasonAnswersErrors
		}
		if late >= j.quorum() && spansFailureDomains(j.multiZone, j.hung, j.slow) {
			return conclude(Overloaded, reason, "", j.hung, j.slow)
		}
		switch {
		case kernelConfirms, j.onlyLocalAgent && e.Kernel.showsResult(j.controller.Now, wire.ProbeUnanswered):
			return conclude(Overloaded, reason, sourceKernel, j.hung, j.slow)
		case j.onlyLocalAgent && j.reportsNoProgress() && e.Kernel.isUsable(j.controller.Now):
			return conclude(Overloaded, reason, sourceMetrics, j.hung, j.slow)
		case !j.widespreadPressure && e.Kernel.showsPressure(j.controller.Now) && j.fastCount(j.policy.AnswerTime) < j.quorum():
			// A throttled server runs for a moment and then stops for a while. So some observers still
			// get answers in time, but they need longer than usual.
			return conclude(Overloaded, reason, sourcePressure, j.hung, j.slow)
		case j.queueDelay > j.policy.AnswerTime:
			return conclude(Overloaded, reason, sourceQueueDelay, j.hung, j.slow)
		case enoughClientsLeft(e.TimedOutClients, e):
			return conclude(Overloaded, reason, sourceClientTimeouts, j.hung, j.slow)
		case leaseGone && len(j.ok) < j.quorum():
			// The lease also expires if the server just can't reach etcd. Then most observers still get
			// answers.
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

// Sources of evidence that confirm observers. Verdict.EvidenceSources contains these names.
const (
	sourceKernel            = "kernel"
	sourcePressure          = "cgroup"
	sourceMetrics           = "metrics"
	sourceQueueDelay        = "vitals"
	sourceClientTimeouts    = "clients"
	sourceBrokenConnections = "clients' connections"
	sourceLease             = "lease"
	sourceNode              = "node"
)

// describeSource describes the evidence from a source, for a message.
func (j *serverJudge) describeSource(source string, e *ServerEvidence) string {
	switch source {
	case sourceKernel:
		return "its kernel says that " + e.Kernel.Detail
	case sourcePressure:
		return "its pod was " + e.Kernel.PressureDetail
	case sourceMetrics:
		return "its own metrics say so"
	case sourceQueueDelay:
		return fmt.Sprintf("its own work queue delays requests by more than %v", j.policy.AnswerTime)
	case sourceClientTimeouts:
		return "clients leave it because its answers are late"
	case sourceBrokenConnections:
		return "clients leave it because their connection broke"
	case sourceLease:
		return "its record in etcd has expired"
	}
	return "its node " + e.Node + " is dead or cut off"
}

// enoughClientsLeft reports whether so many clients have left a server that this counts as evidence.
func enoughClientsLeft(clients int, e *ServerEvidence) bool {
	return clients >= max(MinLeavingClients, (e.LastHealthySessions*MinLeavingPercent+99)/100)
}

// trackRecovery reports whether a server that was Overloaded or Dead has recovered: most observers have had
// answers in time for ServerPolicy.RecoveryPeriod, without a break. Otherwise it sets v to prevState.
func (j *serverJudge) trackRecovery(v *Verdict, e *ServerEvidence, prevState State, last Verdict) bool {
	v.State = prevState
	healthy := j.ok
	if e.IsService && j.failureCount() == 0 {
		healthy = slices.Concat(j.ok, j.cannotProbe) // otherwise a service that rejects the probe never recovers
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
			len(healthy), j.assignedCount, j.policy.RecoveryPeriod)
	case j.usableCount() == 0:
		v.Reason = ReasonNoUsableReports
		v.Message = fmt.Sprintf("It was %s when last seen. No observer can tell now, so Rollcall takes no new action", prevState)
	default:
		v.Reason = ReasonNotRecovered
		v.Message = fmt.Sprintf("It was %s and has not recovered: %d of %d observers get answers in time. At least %d must, for %v",
			prevState, len(j.ok), j.assignedCount, j.quorum(), j.policy.RecoveryPeriod)
		if failures := j.describeFailures(j.policy.AnswerTime); failures != "" {
			v.Message += "; " + failures
		}
	}
	return false
}

// nthVoteTime returns when the nth of the given votes was first seen.
func (j *serverJudge) nthVoteTime(g []vote, n int) time.Time {
	seen := make([]time.Time, len(g))
	for i := range g {
		seen[i] = g[i].firstSeenAt
	}
	slices.SortFunc(seen, time.Time.Compare)
	return seen[n-1]
}

// setUnprovenState sets v to Alive, Suspect or Unknown.
func (j *serverJudge) setUnprovenState(v *Verdict, e *ServerEvidence) {
	var sources []string
	if j.trustLeases && e.Lease == LeaseGone {
		sources = append(sources, sourceLease)
	}
	// If most observers get answers, the server reads new connections, and only old ones have unread
	// input. That isn't evidence of a failure.
	if readsNewConns := len(j.ok) >= j.quorum() && j.failureCount() == 0 && e.Kernel.Result == string(wire.ProbeInputUnread); e.Kernel.showsHang(j.controller.Now) && !readsNewConns {
		sources = append(sources, sourceKernel)
	}
	if j.failureCount() > 0 && e.Kernel.showsPressure(j.controller.Now) {
		sources = append(sources, sourcePressure)
	}
	if j.queueDelay > j.policy.AnswerTime {
		sources = append(sources, sourceQueueDelay)
	}
	if enoughClientsLeft(e.TimedOutClients, e) {
		sources = append(sources, sourceClientTimeouts)
	}

	switch {
	case j.usableCount() == 0 && j.queuedCount > 0 && len(sources) == 0:
		v.State, v.Reason = Alive, ReasonAnswering
		v.Message = fmt.Sprintf("%d of %d observers wait until a worker is free. Its kernel says that %s", j.queuedCount, j.assignedCount, e.Kernel.Detail)
	case j.usableCount() == 0 && len(j.neverAnswered) > 0:
		v.State, v.Reason = Suspect, ReasonNeverAnswered
		v.EvidenceSources = append(voterNames(j.neverAnswered), sources...)
		v.Message = fmt.Sprintf("It has never answered the probe of %s in time. This doesn't count as overload: check servers.port and servers.probe, or raise servers.overload.answerTime",
			strings.TrimSpace(describeVoters(j.neverAnswered, j.assignedCount, "observers", "", "")))
	case j.usableCount() == 0 && j.lossyCount > 0:
		v.State, v.Reason = Unknown, ReasonPathLossy
		v.Message = fmt.Sprintf("%d of %d observers lose packets on the way to it, so they can't judge it", j.lossyCount, j.assignedCount)
	case j.usableCount() == 0 && len(j.cannotProbe) > 0:
		v.State, v.Reason = Unknown, ReasonCannotProbe
		v.Message = fmt.Sprintf("%d of %d observers can't judge it: %s", len(j.cannotProbe), j.assignedCount, j.cannotProbeDetail)
	case j.usableCount() == 0:
		v.State, v.Reason = Unknown, ReasonNoUsableReports
		v.Message = fmt.Sprintf("None of its %d observers has sent a usable report", j.assignedCount)
	case j.failureCount() == 0 && len(sources) == 0:
		v.State, v.Reason = Alive, ReasonAnswering
		v.Message = fmt.Sprintf("%d of %d observers get answers in time", len(j.ok)-j.progressingCount, j.assignedCount)
		if j.progressingCount > 0 {
			v.Message += fmt.Sprintf(". The others (%d) get late answers, but its metrics show that it gets work done", j.progressingCount)
		}
	default:
		v.State, v.Reason = Suspect, ReasonInsufficientEvidence
		v.EvidenceSources = append(voterNames(j.hung, j.slow, j.refused, j.unreachable), sources...)
		parts := make([]string, 0, len(sources)+2)
		if j.failureCount() > 0 {
			parts = append(parts, j.describeFailures(j.policy.AnswerTime))
		}
		for _, s := range sources {
			parts = append(parts, j.describeSource(s, e))
		}
		switch {
		case j.lateCount() > 0 && !v.HasAnswered:
			v.Reason = ReasonNeverAnswered
			parts = append(parts, "but no observer has had a good answer since it started, so this doesn't count as overload")
		case len(j.refused) > 0 && !v.HasAnswered && e.IsService:
			v.Reason = ReasonNeverAnswered
			parts = append(parts, "but it has not answered since it started. Check that it listens on servers.port")
		case j.onlyLocalAgent && !e.Kernel.Online:
			parts = append(parts, "that is one source, and Rollcall needs two. Run the severer on its node (Helm value agent.sever.enabled=true)")
		default:
			parts = append(parts, fmt.Sprintf("that is not enough to act (%d of %d get answers in time)", len(j.ok), j.assignedCount))
		}
		v.Message = strings.Join(parts, "; ")
	}
}

// applyExemption changes the state of a failed server to Suspect if the server is exempt from failover. It
// keeps the real state in ExemptedState, so that the server must recover later.
//
// A starting pod refuses connections until it listens. That isn't a failure, so it only gets an ExemptedState
// if the previous pod with the same name had failed.
//
// A pod that is being deleted may refuse connections and answer with errors, so it is exempt, unless it hangs
// and has a ServerEvidence.LongGracePeriod.
func (j *serverJudge) applyExemption(v *Verdict, e *ServerEvidence, prevState, last State) {
	if !v.State.IsFailed() {
		return
	}
	var why string
	switch {
	case e.Starting:
		v.Reason, why = ReasonStarting, "Its pod has never been ready"
	case e.Exempt:
		v.Reason, why = ReasonExempt, "It is exempt by annotation"
	case e.Terminating && (!e.LongGracePeriod || v.Reason != ReasonNotAnswering && !last.IsFailed()):
		v.Reason, why = ReasonTerminating, "Its pod is being deleted"
	default:
		return
	}
	if !e.Starting || prevState.IsFailed() {
		v.ExemptedState = v.State
	}
	v.State, v.Proven = Suspect, false
	v.Message = why + ", so Rollcall takes no action: " + v.Message
}

// detectionTime returns when the first evidence of the present failure was seen.
func (j *serverJudge) detectionTime(v *Verdict, last Verdict) time.Time {
	if v.State != Suspect && !v.State.IsFailed() {
		return time.Time{}
	}
	if !last.DetectedAt.IsZero() && (v.State == last.State || !v.Proven) {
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
