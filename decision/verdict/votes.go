package verdict

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// vote is one observer's report on a pod or a node that counts toward the verdict.
type vote struct {
	Observer
	firstSeenAt      time.Time
	detail           string
	answerTime       time.Duration // the median answer time. Zero: not known.
	errorResponse    string        // the error that the pod answers with, such as "503". Empty: none.
	metricsShowStall bool          // the pod's metrics show that it gets no work done
}

// voteTally groups the reports on one pod by their result. A majority means a majority of the assigned
// observers, even if some of them have no usable report.
type voteTally struct {
	assignedObserverCount int
	// localAgentIsOnlyObserver is true if the agent on the pod's own node is the only observer.
	localAgentIsOnlyObserver bool
	// multiZone is true if the observers are in more than one zone. Then the zones are the failure
	// domains. Otherwise the nodes are.
	multiZone bool

	ok, slow, hung, refused, unreachable []vote
	// slowButWorkingVoteCount is the number of observers that get late answers while the pod's metrics
	// show that it completes work. Their votes are counted as ok.
	slowButWorkingVoteCount int
	// neverAnsweredVotes are the observers that wait for an answer from a service that has never answered them.
	// Their reports aren't evidence, because their probe may be wrong.
	neverAnsweredVotes []vote
	// waitingForWorkerCount is how many observers wait while all workers of the pod are busy with clients.
	waitingForWorkerCount int
	// packetLossVoteCount is how many observers lose packets on the way to the pod.
	packetLossVoteCount int
	// cannotProbeVotes are from observers that lack something needed for the probe, or whose probe the pod
	// rejects.
	cannotProbeVotes []vote
	// rejectedCount is how many of the refused observers get no connection at all. onlyNewConnectionsFailCount
	// is how many of the unreachable ones still have an older connection. metricsUnreachableCount is how many
	// observers get nothing back from the port of the metrics.
	rejectedCount, onlyNewConnectionsFailCount, metricsUnreachableCount int

	queueDelay time.Duration // the longest delay that the server has reported about its work queue
}

// excuses are reasons why observers that wait for an answer don't count against a pod.
type excuses struct {
	// isBusy is true if the pod answers clients, while probes wait for their turn.
	isBusy bool
	// isJudgedByClients is true if the waits of the pod's clients decide whether it is slow, and not late probes.
	isJudgedByClients bool
	// mayBeWrongProbe is true if the probe may not suit the pod. An observer's wait then doesn't count unless the
	// pod has answered that observer before.
	mayBeWrongProbe bool
}

// countVotes begins the judgement of a pod: it replaces the voteTally.
func (j *voteJudge) countVotes(e *PodEvidence, excused excuses) {
	j.voteTally = voteTally{
		assignedObserverCount: len(e.AssignedObservers), multiZone: spansZones(e.AssignedObservers), queueDelay: e.QueueDelay,
		ok: j.ok[:0], // reuse the only list that a healthy pod needs
	}
	j.localAgentIsOnlyObserver = len(e.AssignedObservers) == 1 && e.isLocalAgent(e.AssignedObservers[0])
	for _, observer := range e.AssignedObservers {
		o := usableObservation(observer.Name, e)
		isUsable := o != nil && j.isDueElseRecheck(o.ObserverStartedAt.Add(ObserverWarmup)) && !j.mayPredateIncarnation(o, e)
		if e.isLocalAgent(observer) && !j.localAgentIsOnlyObserver && (!isUsable || e.NodeState == Dead) {
			// Don't count the agent on the pod's own node as an observer. That agent fails together with the node,
			// and its missing vote could keep the other observers from reaching a majority.
			j.assignedObserverCount--
		} else if isUsable {
			j.addVote(observer, o, excused)
		}
	}
	if k := &e.Kernel; k.ObserverOnline && k.ObserverHealthy {
		j.isDueElseRecheck(k.ObserverStartedAt.Add(ObserverWarmup)) // the severer's report becomes usable then
	}
}

// addVote adds an observer's report to the group for its result.
func (v *voteTally) addVote(observer Observer, o *Observation, excused excuses) {
	v.queueDelay = max(v.queueDelay, o.QueueDelay)
	result := wire.ProbeResult(o.Result)
	cast := vote{
		Observer: observer, firstSeenAt: o.FirstSeenAt, detail: o.Detail, answerTime: o.AnswerTime,
		errorResponse: wire.ErrorResponseOf(result, o.Detail), metricsShowStall: result == wire.ProbeHung && o.Progress.State == wire.ProgressStalled,
	}
	// An observer that gets a prompt error response doesn't count as waiting for an answer.
	waits := cast.errorResponse == "" && (result == wire.ProbeSlow || result == wire.ProbeHung)
	waitsForWorker := excused.isBusy && !cast.metricsShowStall && (waits || result == wire.ProbeUnreachable)
	if waitsForWorker || excused.isJudgedByClients && waits && result == wire.ProbeSlow {
		v.waitingForWorkerCount++
		return
	}
	if waits && excused.mayBeWrongProbe && !o.PodHasAnswered {
		v.neverAnsweredVotes = append(v.neverAnsweredVotes, cast)
		return
	}
	v.countConnectFailure(o)
	switch result {
	case wire.ProbeOK:
		v.ok = append(v.ok, cast)
		if o.Progress.State == wire.ProgressBusy {
			v.slowButWorkingVoteCount++
		}
	case wire.ProbeSlow:
		v.slow = append(v.slow, cast)
	case wire.ProbeHung:
		v.hung = append(v.hung, cast)
	case wire.ProbeRefused:
		v.refused = append(v.refused, cast)
	case wire.ProbeUnreachable:
		v.unreachable = append(v.unreachable, cast)
	case wire.ProbePacketLoss:
		v.packetLossVoteCount++
	case wire.ProbeMisconfigured:
		v.cannotProbeVotes = append(v.cannotProbeVotes, cast)
	}
}

// isLocalAgent reports whether an observer is the agent on the pod's own node.
func (e *PodEvidence) isLocalAgent(o Observer) bool {
	return o.IsAgent() && e.Node != "" && o.Name == e.Node
}

// usableObservation returns the observation of one observer. It returns nil if there is none, if the observer
// isn't online and healthy, or if the observation is about another incarnation.
func usableObservation(name string, e *PodEvidence) *Observation {
	for i := range e.Observations {
		o := &e.Observations[i]
		isOfIncarnation := o.Incarnation == "" || e.Incarnation == "" || o.Incarnation == e.Incarnation
		if o.Observer.Name == name && o.ObserverOnline && o.ObserverHealthy && isOfIncarnation {
			return o
		}
	}
	return nil
}

// mayPredateIncarnation reports whether an observation may date from before the pod's current process
// began to listen. Until then, a new pod refuses connections although it hasn't failed.
func (j *voteJudge) mayPredateIncarnation(o *Observation, e *PodEvidence) bool {
	return o.Incarnation == "" && o.FirstSeenAt.Before(e.RegisteredAt) && !j.isDueElseRecheck(e.RegisteredAt.Add(ObserverWarmup))
}

func spansZones(all []Observer) bool {
	return slices.ContainsFunc(all, func(o Observer) bool { return o.Zone != all[0].Zone })
}

// quorum returns how many observers are a majority.
func (v *voteTally) quorum() int { return v.assignedObserverCount/2 + 1 }

// slowOrHungCount counts the observers that get late answers, errors or no answers, although the pod's kernel
// acknowledges their requests.
func (v *voteTally) slowOrHungCount() int { return len(v.slow) + len(v.hung) }

// failureCount counts the observers that report a failure.
func (v *voteTally) failureCount() int {
	return v.slowOrHungCount() + len(v.refused) + len(v.unreachable)
}

// isUnreachable reports whether most observers can't reach the pod, and none gets any answer.
func (v *voteTally) isUnreachable() bool {
	return len(v.unreachable)+len(v.refused) >= v.quorum() && len(v.unreachable) > 0 && len(v.ok) == 0 && v.slowOrHungCount() == 0
}

// fastAnswerCount returns the number of observers that get answers in less than half of limit. Observers that
// report no answer time are included, because only very short times go unreported.
func (v *voteTally) fastAnswerCount(limit time.Duration) int {
	n := 0
	for i := range v.ok {
		if v.ok[i].answerTime < limit/2 {
			n++
		}
	}
	return n
}

// usableVoteCount counts the observers that can judge the pod.
func (v *voteTally) usableVoteCount() int { return len(v.ok) + v.failureCount() }

// spansFailureDomains reports whether the votes come from at least two zones or, without multiZone, two
// nodes.
func spansFailureDomains(multiZone bool, groups ...[]vote) bool {
	var first *vote
	for _, g := range groups {
		for i := range g {
			switch {
			case first == nil:
				first = &g[i]
			case multiZone && g[i].Zone != first.Zone, !multiZone && g[i].nodeName() != first.nodeName():
				return true
			}
		}
	}
	return false
}

// earliestVoteTime returns when the first of the votes was seen, and zero if there are no votes.
func earliestVoteTime(groups ...[]vote) time.Time {
	var t time.Time
	for _, g := range groups {
		for i := range g {
			t = timing.Earliest(t, g[i].firstSeenAt)
		}
	}
	return t
}

func voterNames(groups ...[]vote) []string {
	var l []string
	for _, g := range groups {
		for _, o := range g {
			l = append(l, o.Name)
		}
	}
	return l
}

// listVoters names a group of votes for a message, as in "2 of 3 observers (node-4 in zone-1, controller on node-5)".
func listVoters(g []vote, total int, noun string) string {
	names := voterNames(g)
	for i, o := range g {
		if o.Zone != "" {
			names[i] += " in " + o.Zone
		}
		if !o.IsAgent() {
			names[i] += " on " + o.Node
		}
	}
	return fmt.Sprintf("%d of %d %s (%s)", len(g), total, noun, strings.Join(names, ", "))
}

// describeVoters returns listVoters, followed by what the voters do.
func describeVoters(g []vote, total int, noun, singularVerb, pluralVerb string) string {
	if len(g) == 1 {
		return listVoters(g, total, noun) + " " + singularVerb
	}
	return listVoters(g, total, noun) + " " + pluralVerb
}

// reportsNoProgress reports whether an observer reads in the pod's metrics that the pod gets no work
// done.
func (v *voteTally) reportsNoProgress() bool {
	return slices.ContainsFunc(v.hung, func(h vote) bool { return h.metricsShowStall })
}

// answersWithErrors reports whether all slow or hung votes are caused by error responses, and none by a late
// or missing answer.
func (v *voteTally) answersWithErrors() bool {
	return len(v.hung) == 0 && len(v.slow) > 0 && !slices.ContainsFunc(v.slow, func(s vote) bool { return s.errorResponse == "" })
}

// describeFailures describes all failures of the pod that observers report.
func (v *voteTally) describeFailures(p PodPolicy) string {
	var l []string
	add := func(g []vote, one, many string) {
		if len(g) > 0 {
			l = append(l, describeVoters(g, v.assignedObserverCount, "observers", one, many))
		}
	}
	var stalled, waiting []vote
	for _, h := range v.hung {
		if h.metricsShowStall {
			stalled = append(stalled, h)
		} else {
			waiting = append(waiting, h)
		}
	}
	const idle = " in the server's metrics that requests wait and no work gets done"
	add(stalled, "reads"+idle, "read"+idle)
	hung := "more than " + p.hungAfter().String() + " for an answer, although the kernel has the request"
	add(waiting, "waits "+hung, "wait "+hung)
	slow := map[string][]vote{} // keyed by the error response; the key "" holds late answers
	for _, s := range v.slow {
		slow[s.errorResponse] = append(slow[s.errorResponse], s)
	}
	add(slow[""], "gets its answers later than "+p.MaxAnswerTime.String(), "get their answers later than "+p.MaxAnswerTime.String())
	delete(slow, "")
	for _, what := range slices.Sorted(maps.Keys(slow)) {
		l = append(l, wire.ErrorAnswerPrefix+what+" to "+listVoters(slow[what], v.assignedObserverCount, "observers"))
	}
	add(v.refused, "is refused a connection", "are refused a connection")
	add(v.unreachable, "gets nothing back, not even from the kernel", "get nothing back, not even from the kernel")
	return strings.Join(l, "; ")
}
