package verdict

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Servers judges all servers of one Presence. prev and prevBrake are the results of the last
// judgement. For the first one, pass nil and the zero value.
//
// Each verdict depends on the server's own evidence, its last verdict, and whether the pods of most
// servers are strained (see Kernel.Strain). The brake depends on all servers. If the time and the
// evidence are the same, a second judgement has the same result.
func Servers(w World, p ServerPolicy, ev []ServerEvidence, prev map[string]Verdict, prevBrake Brake) Judgement {
	if p.AnswerTime <= 0 {
		p.AnswerTime = DefaultAnswerTime
	}
	if p.Recovery <= 0 {
		p.Recovery = DefaultRecovery
	}
	if p.Observers <= 0 {
		p.Observers = DefaultObservers
	}
	if p.MaxLost == nil {
		p.MaxLost = lostShare
	}
	if p.MinHealthy == nil {
		p.MinHealthy = func(total int) int { return (total + 1) / 2 }
	}

	j := Judgement{Verdicts: make(map[string]Verdict, len(ev))}
	c, lost := census{what: "servers"}, []loss(nil)
	var suspected, missing []time.Time
	failedNodes := map[string]bool{} // those that have a server in the census
	judge := serverJudge{w: w, p: p, leases: w.storeTrusted(), common: common(w.Now, ev)}
	for i := range ev {
		e := &ev[i]
		last, known := prev[e.Name]
		v := judge.judge(e, last, known)
		j.Verdicts[e.Name] = v
		if agents(e.Assigned) < p.Observers {
			j.FewObservers = append(j.FewObservers, e.Name)
		}
		if until := v.Recovering.Add(p.Recovery); !v.Recovering.IsZero() {
			j.Next = timing.Earliest(j.Next, until)
		}
		j.Next = timing.Earliest(j.Next, v.Suppressed, judge.grown, v.excusedUntil(w.Now))
		if e.Starting || e.Terminating && !v.State.Bad() {
			continue
		}
		if e.NodeFailed && v.State != Alive {
			if failedNodes[e.Node] {
				continue
			}
			failedNodes[e.Node] = true
		}
		c.total++
		if v.State == Suspect && judge.against() > 0 {
			suspected = append(suspected, v.Detected)
		}
		if v.State == Suspect && judge.cutOff() {
			missing = append(missing, v.Detected)
		}
		if !v.Failed.IsZero() {
			lost = append(lost, loss{name: e.Name, began: v.Failed, moved: e.Moved, cutOff: v.Reason == ReasonUnreachable})
		} else if v.State == Alive || v.State == Suspect && len(judge.ok) >= judge.quorum() || v.Reason == ReasonUnasked {
			// ReasonUnasked means that the probe has a problem. So the server counts as healthy.
			c.healthy++
		}
	}
	slices.Sort(j.FewObservers)

	c.maxLost, c.minHealthy = p.MaxLost(c.total), p.MinHealthy(c.total)
	j.brake(w, prevBrake, &c, lost)
	// If a zone fails, some servers are proven to be Dead seconds before others.
	j.Brake.Doubt = timing.Latest(c.doubt(suspected, c.lost, DoubtFor), c.doubt(missing, c.cutOff(), ProofWithin))
	return j
}

// common returns true if the pods of most servers are strained. Then high load is the cause.
func common(now time.Time, ev []ServerEvidence) bool {
	strained := 0
	for i := range ev {
		if ev[i].Kernel.strained(now) {
			strained++
		}
	}
	return strained > 1 && 2*strained > len(ev)
}

// serverJudge judges one server after the other. votes are about the present server.
type serverJudge struct {
	w      World
	p      ServerPolicy
	leases bool // a missing lease means that its server is gone
	common bool // the pods of most servers are strained
	votes
}

func (j *serverJudge) judge(e *ServerEvidence, last Verdict, known bool) Verdict {
	j.count(j.w.Now, e)
	if k := e.Kernel; k.Online && k.Healthy && young(j.w.Now, k.Booted) {
		j.grown = timing.Earliest(j.grown, k.Booted.Add(AuthorWindow))
	}
	v := Verdict{Incarnation: e.Incarnation}
	if v.Incarnation == "" {
		v.Incarnation = last.Incarnation
	}
	if v.Incarnation == "" && !j.w.Warm {
		v.Incarnation = e.Past.Incarnation
	}
	v.Answered = len(j.ok) > 0 || j.answered(e, v.Incarnation, last, known)

	was := last.State // the last state, or what it would have been without an exemption
	if last.Held != "" && (e.Terminating || !last.Failed.IsZero()) {
		was = last.Held
	}
	if !j.proven(&v, e) {
		if !was.Bad() || j.recovered(&v, e, was, last) {
			j.unproven(&v, e)
		}
	}
	j.exempt(&v, e, was, last.State)
	j.trackStall(&v, e, last)
	v.flap(j.w, was, last, e)

	v.Detected = j.detected(&v, last)
	switch {
	case !v.State.Bad() && !v.Held.Bad():
	case !last.Failed.IsZero():
		v.Failed = last.Failed
	case e.Terminating && !v.State.Bad():
		// The server only stops because its pod is being deleted. That isn't a failure, so the next pod
		// needn't recover.
	case v.State.Bad():
		v.Failed = v.PenaltyAt // the previous leader may have stored this time
	default:
		v.Failed = j.w.Now
	}
	v.Since = j.w.Now
	if known && v.State == last.State {
		v.Since = last.Since
	}
	return v
}

// answered returns true if this incarnation has answered an observer before.
//
// A controller that has just started can't know this, so it assumes that heartbeat servers have
// answered. Servers and incarnations that it finds later must answer first.
func (j *serverJudge) answered(e *ServerEvidence, incarnation string, last Verdict, known bool) bool {
	if e.Service && slices.ContainsFunc(e.Observations, func(o Observation) bool { return o.Answered }) {
		return true
	}
	if !known {
		return !j.w.Warm && !e.Starting && !e.Service
	}
	same := last.Incarnation == "" || last.Incarnation == incarnation
	return same && last.Answered
}

// proven sets v to Overloaded or Dead if the present evidence is enough. Otherwise it returns false.
func (j *serverJudge) proven(v *Verdict, e *ServerEvidence) bool {
	leaseGone := j.leases && e.Lease == LeaseGone
	gone := leaseGone || e.NodeState == Dead
	say := func(state State, reason string, second string, groups ...[]vote) bool {
		v.State, v.Reason, v.Proven = state, reason, true
		v.Witnesses = names(groups...)
		v.Message = j.complaint(j.p.AnswerTime)
		if second != "" {
			v.Witnesses = append(v.Witnesses, second)
			v.Message += "; " + j.words(second, e)
		}
		if state == Overloaded && second != witnessStrain && e.Kernel.strained(j.w.Now) {
			v.Message += "; " + j.words(witnessStrain, e) // the strain may be the cause
		}
		return true
	}
	second := func() string {
		if leaseGone {
			return witnessLease
		}
		return witnessNode
	}

	// If connections are refused, the process is gone. But a service that has never answered may
	// listen on another port. If all refused observers are in one failure domain, another kind of
	// evidence must confirm it.
	if len(j.refused) >= j.quorum() && (v.Answered || !e.Service) {
		if independent(j.zoned, j.refused) {
			return say(Dead, ReasonRefused, "", j.refused)
		}
		if gone {
			return say(Dead, ReasonRefused, second(), j.refused)
		}
		if enough(e.LeftBroken, e) {
			return say(Dead, ReasonRefused, witnessBroken, j.refused)
		}
		if j.alone && e.Kernel.confirms(j.w.Now, wire.ProbePortClosed) {
			return say(Dead, ReasonRefused, witnessKernel, j.refused)
		}
	}

	// The kernel's report confirms observers, unless most of them get answers. If the server's queue
	// of new connections is full, observers that can't connect are evidence of overload, too.
	kernel := e.Kernel.hung(j.w.Now) && len(j.ok) < j.quorum()
	if kernel && e.Kernel.Band == string(wire.ProbeAcceptQueueFull) && len(j.unreachable) > 0 && v.Answered {
		return say(Overloaded, ReasonNotAnswering, witnessKernel, j.hung, j.slow, j.unreachable)
	}

	if late := j.late(); late > 0 && v.Answered {
		reason := ReasonAnswersLate
		switch {
		case j.stalled():
			reason = ReasonStalled
		case len(j.hung) > 0:
			reason = ReasonNotAnswering
		case j.failing():
			reason = ReasonAnswersErrors
		}
		if late >= j.quorum() && independent(j.zoned, j.hung, j.slow) {
			return say(Overloaded, reason, "", j.hung, j.slow)
		}
		switch {
		case kernel, j.alone && e.Kernel.confirms(j.w.Now, wire.ProbeUnanswered):
			return say(Overloaded, reason, witnessKernel, j.hung, j.slow)
		case j.alone && j.stalled() && e.Kernel.counts(j.w.Now):
			return say(Overloaded, reason, witnessMetrics, j.hung, j.slow)
		case !j.common && e.Kernel.strained(j.w.Now) && j.prompt(j.p.AnswerTime) < j.quorum():
			// A throttled server runs for a moment and then stops for a while. So some observers still
			// get answers in time, but they need longer than usual.
			return say(Overloaded, reason, witnessStrain, j.hung, j.slow)
		case j.queueDelay > j.p.AnswerTime:
			return say(Overloaded, reason, witnessVitals, j.hung, j.slow)
		case enough(e.LeftLate, e):
			return say(Overloaded, reason, witnessClients, j.hung, j.slow)
		case leaseGone && len(j.ok) < j.quorum():
			// The lease also expires if the server just can't reach etcd. Then most observers still get
			// answers.
			return say(Overloaded, reason, witnessLease, j.hung, j.slow)
		}
	}

	// If observers can't reach the server, the network may be the cause. So its lease or its node must
	// be gone, too, and no observer may get any answer.
	if j.cutOff() && gone {
		return say(Dead, ReasonUnreachable, second(), j.unreachable, j.refused)
	}
	return false
}

// Evidence that confirms observers. Verdict.Witnesses contains these names.
const (
	witnessKernel  = "kernel"
	witnessStrain  = "cgroup"
	witnessMetrics = "metrics"
	witnessVitals  = "vitals"
	witnessClients = "clients"
	witnessBroken  = "clients' connections"
	witnessLease   = "lease"
	witnessNode    = "node"
)

// words describes the evidence of a witness.
func (j *serverJudge) words(witness string, e *ServerEvidence) string {
	switch witness {
	case witnessKernel:
		return "its kernel says that " + e.Kernel.Detail
	case witnessStrain:
		return "its pod was " + e.Kernel.StrainDetail
	case witnessMetrics:
		return "its own metrics say so"
	case witnessVitals:
		return fmt.Sprintf("its own work queue delays requests by more than %v", j.p.AnswerTime)
	case witnessClients:
		return "clients leave it because its answers are late"
	case witnessBroken:
		return "clients leave it because their connection broke"
	case witnessLease:
		return "its record in etcd has expired"
	}
	return "its node " + e.Node + " is dead or cut off"
}

// enough returns true if so many clients have left a server that this counts as evidence.
func enough(clients int, e *ServerEvidence) bool {
	return clients >= max(LeftLateMin, (e.Sessions*LeftLateShare+99)/100)
}

// recovered returns true if a server that was Overloaded or Dead has recovered: most observers have had
// answers in time for ServerPolicy.Recovery, without a break. Otherwise it sets v to the old state.
func (j *serverJudge) recovered(v *Verdict, e *ServerEvidence, was State, last Verdict) bool {
	v.State = was
	well := j.ok
	if e.Service && j.against() == 0 {
		well = slices.Concat(j.ok, j.unasked) // otherwise a service that rejects the probe never recovers
	}
	switch {
	case len(well) >= j.quorum():
		v.Recovering = last.Recovering
		if v.Recovering.IsZero() {
			v.Recovering = j.w.Now
		}
		v.Recovering = timing.Latest(v.Recovering, j.since(well, j.quorum()))
		if !j.w.Now.Before(v.Recovering.Add(j.p.Recovery)) {
			v.Recovering = time.Time{}
			return true
		}
		v.Reason = ReasonRecovering
		v.Message = fmt.Sprintf("%d of %d observers get answers in time again. It has recovered once they have done so for %v",
			len(well), j.assigned, j.p.Recovery)
	case j.counted() == 0:
		v.Reason = ReasonNobodyWatches
		v.Message = fmt.Sprintf("It was %s when last seen. No observer can tell now, so Rollcall takes no new action", was)
	default:
		v.Reason = ReasonNotRecovered
		v.Message = fmt.Sprintf("It was %s and has not recovered: %d of %d observers get answers in time. At least %d must, for %v",
			was, len(j.ok), j.assigned, j.quorum(), j.p.Recovery)
		if against := j.complaint(j.p.AnswerTime); against != "" {
			v.Message += "; " + against
		}
	}
	return false
}

// since returns when the number of these votes reached n.
func (j *serverJudge) since(g []vote, n int) time.Time {
	seen := make([]time.Time, len(g))
	for i := range g {
		seen[i] = g[i].seen
	}
	slices.SortFunc(seen, time.Time.Compare)
	return seen[n-1]
}

// unproven sets v to Alive, Suspect or Unknown.
func (j *serverJudge) unproven(v *Verdict, e *ServerEvidence) {
	var signs []string
	if j.leases && e.Lease == LeaseGone {
		signs = append(signs, witnessLease)
	}
	// If most observers get answers, the server reads new connections, and only old ones have unread
	// input. That isn't evidence of a failure.
	if read := len(j.ok) >= j.quorum() && j.against() == 0 && e.Kernel.Band == string(wire.ProbeInputUnread); e.Kernel.hung(j.w.Now) && !read {
		signs = append(signs, witnessKernel)
	}
	if j.against() > 0 && e.Kernel.strained(j.w.Now) {
		signs = append(signs, witnessStrain)
	}
	if j.queueDelay > j.p.AnswerTime {
		signs = append(signs, witnessVitals)
	}
	if enough(e.LeftLate, e) {
		signs = append(signs, witnessClients)
	}

	switch {
	case j.counted() == 0 && j.queued > 0 && len(signs) == 0:
		v.State, v.Reason = Alive, ReasonAnswering
		v.Message = fmt.Sprintf("%d of %d observers wait until a worker is free. Its kernel says that %s", j.queued, j.assigned, e.Kernel.Detail)
	case j.counted() == 0 && len(j.strangers) > 0:
		v.State, v.Reason = Suspect, ReasonNeverAnswered
		v.Witnesses = append(names(j.strangers), signs...)
		v.Message = fmt.Sprintf("It has never answered the probe of %s in time. This doesn't count as overload: check servers.port and servers.probe, or raise servers.overload.answerTime",
			strings.TrimSpace(share(j.strangers, j.assigned, "observers", "", "")))
	case j.counted() == 0 && j.lossy > 0:
		v.State, v.Reason = Unknown, ReasonPathLossy
		v.Message = fmt.Sprintf("%d of %d observers lose packets on the way to it, so they can't judge it", j.lossy, j.assigned)
	case j.counted() == 0 && len(j.unasked) > 0:
		v.State, v.Reason = Unknown, ReasonUnasked
		v.Message = fmt.Sprintf("%d of %d observers can't judge it: %s", len(j.unasked), j.assigned, j.want)
	case j.counted() == 0:
		v.State, v.Reason = Unknown, ReasonNobodyWatches
		v.Message = fmt.Sprintf("None of its %d observers has sent a usable report", j.assigned)
	case j.against() == 0 && len(signs) == 0:
		v.State, v.Reason = Alive, ReasonAnswering
		v.Message = fmt.Sprintf("%d of %d observers get answers in time", len(j.ok)-j.working, j.assigned)
		if j.working > 0 {
			v.Message += fmt.Sprintf(". The others (%d) get late answers, but its metrics show that it gets work done", j.working)
		}
	default:
		v.State, v.Reason = Suspect, ReasonFewWitnesses
		v.Witnesses = append(names(j.hung, j.slow, j.refused, j.unreachable), signs...)
		said := make([]string, 0, len(signs)+2)
		if j.against() > 0 {
			said = append(said, j.complaint(j.p.AnswerTime))
		}
		for _, s := range signs {
			said = append(said, j.words(s, e))
		}
		switch {
		case j.late() > 0 && !v.Answered:
			v.Reason = ReasonNeverAnswered
			said = append(said, "but no observer has had a good answer since it started, so this doesn't count as overload")
		case len(j.refused) > 0 && !v.Answered && e.Service:
			v.Reason = ReasonNeverAnswered
			said = append(said, "but it has not answered since it started. Check that it listens on servers.port")
		case j.alone && !e.Kernel.Online:
			said = append(said, "that is one source, and Rollcall needs two. Run the severer on its node (Helm value agent.sever.enabled=true)")
		default:
			said = append(said, fmt.Sprintf("that is not enough to act (%d of %d get answers in time)", len(j.ok), j.assigned))
		}
		v.Message = strings.Join(said, "; ")
	}
}

// exempt changes the state of a failed server to Suspect if the server is exempt from failover. It keeps the
// real state in Held, so that the server must recover later.
//
// A starting pod refuses connections until it listens. That isn't a failure, so exempt only sets Held for it
// if the pod before it, with the same name, had failed.
//
// A pod that is being deleted may refuse connections and answer with errors, so it is exempt. But if it
// lingers (ServerEvidence.Lingers) and hangs, it isn't exempt.
func (j *serverJudge) exempt(v *Verdict, e *ServerEvidence, was, last State) {
	if !v.State.Bad() {
		return
	}
	var why string
	switch {
	case e.Starting:
		v.Reason, why = ReasonStarting, "Its pod has never been ready"
	case e.Paused:
		v.Reason, why = ReasonExempt, "It is exempt by annotation"
	case e.Terminating && (!e.Lingers || v.Reason != ReasonNotAnswering && !last.Bad()):
		v.Reason, why = ReasonTerminating, "Its pod is being deleted"
	default:
		return
	}
	if !e.Starting || was.Bad() {
		v.Held = v.State
	}
	v.State, v.Proven = Suspect, false
	v.Message = why + ", so Rollcall takes no action: " + v.Message
}

// detected returns when the first evidence of the present failure was seen.
func (j *serverJudge) detected(v *Verdict, last Verdict) time.Time {
	if v.State != Suspect && !v.State.Bad() {
		return time.Time{}
	}
	if !last.Detected.IsZero() && (v.State == last.State || !v.Proven) {
		return last.Detected
	}
	seen := firstSeen(j.hung, j.slow, j.refused, j.unreachable)
	if seen.IsZero() {
		seen = j.w.Now
	}
	if !last.Detected.IsZero() {
		seen = timing.Earliest(seen, last.Detected)
	}
	return seen
}
