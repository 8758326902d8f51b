package assess

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// assessPods gathers the evidence on the pods of one Presence. It asks package verdict for their states, and
// package plan for what to do, and writes both into the group. failovers are those of the Presence.
func (j *Judge) assessPods(r *Result, in Input, group *MemberGroup, failovers []*v1alpha1.Failover) {
	if group.Diversion.DivertMode == v1alpha1.DivertReadinessGate {
		group.Diversion.ModeUnavailable = in.PodStatusWriteForbidden
	}
	group.Diversion.AdmissionProblem = in.AdmissionProblem
	group.Diversion.SetPodsWithPinnedLabel(in.WorkloadsRequiringLabel)
	group.Members = slices.Grow(group.Members, len(group.Pods))
	for _, pod := range group.Pods {
		group.Members = append(group.Members, pod.Name)
	}
	steps := groupSteps{Judge: j, result: r, input: in, group: group, spec: group.Presence.Spec.Servers, failoversByPod: groupByPod(failovers)}
	if steps.spec.Probe.Heartbeats() {
		(&heartbeatAssessor{steps}).assess(failovers)
	} else {
		(&podAssessor{steps}).assess(failovers)
	}
	j.podJudgements[group.Key()] = group.Judgement
}

// groupSteps has the steps that heartbeatAssessor and podAssessor share.
type groupSteps struct {
	*Judge
	result *Result
	input  Input
	group  *MemberGroup
	spec   *v1alpha1.ServersSpec
	// failoversByPod has the Presence's Failovers, without those that only close stuck connections.
	failoversByPod map[string][]*v1alpha1.Failover
}

// nodeOf returns the node of a pod.
func (s *groupSteps) nodeOf(p *cluster.Pod) string {
	return cmp.Or(p.Node, s.result.Servers[p.Name].Record.Node)
}

// assignObservers returns the observers of a pod. If too few agents can observe it, it adds fallback observers.
func (s *groupSteps) assignObservers(p *cluster.Pod, mayUseLocalAgent bool) []verdict.Observer {
	wanted := int(s.spec.Overload.Observers)
	agents := s.observers.forPod(p.Name, s.nodeOf(p), wanted, mayUseLocalAgent)
	if len(agents) >= wanted {
		return agents
	}
	s.result.FallbackAssignments[p.Name] = s.chooseFallbackObservers(s.result, *p, s.spec, agents)
	return s.withFallbackObservers(p.Name, agents, wanted)
}

// gatherEvidence collects what is known about a pod of either kind.
func (s *groupSteps) gatherEvidence(p *cluster.Pod, observers []verdict.Observer) verdict.PodEvidence {
	r, cache, node := s.result, s.cfg.Evidence, s.nodeOf(p)
	now, server, diversion := r.Controller.Now, r.Servers[p.Name], &s.group.Diversion
	return verdict.PodEvidence{
		Name:         p.Name,
		Incarnation:  server.Record.Incarnation,
		RegisteredAt: server.RegisteredAt,

		Node:       node,
		Zone:       cmp.Or(s.inventory.Nodes[node].Zone, server.Record.Zone),
		NodeState:  r.NodeJudgement.Verdicts[node].StateForClients(),
		NodeFailed: s.hasNodeFailed(r, node),

		IsUnready:               !p.Ready,
		Starting:                !s.hasPodStarted(*p, server),
		Terminating:             p.Terminating,
		HasLongTerminationGrace: p.HasLongGracePeriod,
		ExemptFromFailover:      p.HasPausedAnnotation,
		IsBehindService:         len(diversion.DivertableServices)+len(diversion.UndivertableServices) > 0,

		AssignedObservers: observers,
		Observations:      s.markUnreliableFallbacks(cache.Observations(now, p.Name, observers, s.isPodFailing), s.input.IsLeader),
		Kernel:            cache.KernelReport(now, p.Name, node, string(p.UID)),

		Lease:                   server.LeaseState(),
		QueueDelay:              queueDelay(server),
		TimedOutClients:         server.ClientsLeftOnTimeout,
		DisconnectedClients:     server.ClientsLeftOnDisconnect,
		SessionsWhenLastHealthy: server.ClientsWhenLastHealthy.ClientCount,
		StoredPenalty:           s.storedFlapPenalty(p.Name),
	}
}

// verdictFunc is verdict.JudgeHeartbeatServers or verdict.JudgeServicePods.
type verdictFunc func(verdict.ControllerState, verdict.PodPolicy, []verdict.PodEvidence, verdict.Judgement) verdict.Judgement

// reachVerdicts sets the group's Judgement. It also stores the inputs of the judgement in the group: the
// controller's state, the policy and the evidence.
func (s *groupSteps) reachVerdicts(judgeAll verdictFunc, all []verdict.PodEvidence) {
	group, spec := s.group, s.spec
	group.ControllerState = s.result.Controller
	if _, isPaused := group.Presence.Annotations[v1alpha1.PausedAnnotation]; isPaused {
		group.ControllerState.FailoverPaused = true
	}
	history := s.planHistories[group.Key()]
	group.Policy = verdict.PodPolicy{
		MaxAnswerTime:       spec.Overload.AnswerTime.Duration,
		RecoveryPeriod:      spec.Overload.Recovery.Duration,
		HandsOver:           spec.Failover.HandsOver(),
		ActsOnErrors:        spec.Failover.OnErrors,
		ActsOnSlowAnswers:   spec.Failover.OnSlowAnswers,
		MayExperiment:       group.mayDrainClients() && !history.AreExperimentsHeld(group.ControllerState.Now),
		HasExperimentFailed: history.HasTroubleStayed(group.ControllerState.Now),
		ObserversPerPod:     int(spec.Overload.Observers),
		MinHealthy:          limitOf(spec.Failover.MinHealthy, true),
		MaxFailed:           limitOf(spec.Failover.MaxFailed, false),
	}
	group.Judgement = judgeAll(group.ControllerState, group.Policy, all, s.podJudgements[group.Key()])
	group.Evidence = make(map[string]verdict.PodEvidence, len(all))
	for _, e := range all {
		group.Evidence[e.Name] = e
	}
	s.rememberAlivePods(all)
}

// rememberAlivePods records what is normal for the pods that are Alive: their restart counts, their clients,
// and how long they take to answer. all is the evidence in the order of Pods.
func (s *groupSteps) rememberAlivePods(all []verdict.PodEvidence) {
	group, now := s.group, s.result.Controller.Now
	var slowest time.Duration
	for i, name := range group.Members {
		v := group.Judgement.Verdicts[name]
		if v.State != verdict.Alive {
			continue
		}
		s.lastAliveAt[name], s.restartCountWhenLastAlive[name] = now, group.Pods[i].Restarts
		if v.DetectedAt.IsZero() {
			s.cfg.Evidence.UpdateClientBaseline(now, name)
		}
		slowest = max(slowest, medianAnswerTime(all[i].Observations))
	}
	baseline, next := s.answerTimeBaselines[group.Key()].Observe(now, slowest)
	s.answerTimeBaselines[group.Key()], group.AnswerTimeBaseline = baseline, baseline
	group.Judgement.RecheckAt = timing.Earliest(group.Judgement.RecheckAt, next)
}

// storedFlapPenalty returns what etcd has recorded about earlier failures of a pod.
func (j *Judge) storedFlapPenalty(pod string) verdict.PenaltyCheckpoint {
	p := j.cfg.Evidence.FlapPenalties()[pod]
	return verdict.PenaltyCheckpoint{Incarnation: p.Incarnation, Penalty: p.Value, PenaltyUpdatedAt: p.FailedAt, SuppressedUntil: p.SuppressedUntil}
}

// medianAnswerTime is the median of the answer times that healthy observers report. It is zero if none does.
func medianAnswerTime(all []verdict.Observation) time.Duration {
	times := make([]time.Duration, 0, verdict.DefaultObserverCount) // a constant size keeps it on the stack
	for _, o := range all {
		if o.ObserverOnline && o.ObserverHealthy && o.AnswerTime > 0 {
			times = append(times, o.AnswerTime)
		}
	}
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return times[len(times)/2]
}

func queueDelay(s evidence.ServerInfo) time.Duration {
	return time.Duration(s.Record.QueueDelayMillis) * time.Millisecond
}

// limitOf returns a function that turns a number or a percentage into a number of pods. It returns nil if the
// Presence doesn't set the limit.
func limitOf(limit intstr.IntOrString, roundUp bool) func(total int) int {
	if limit == (intstr.IntOrString{}) {
		return nil
	}
	return func(total int) int {
		n, _ := intstr.GetScaledValueFromIntOrPercent(new(limit), total, roundUp) // the API server has validated it
		return n
	}
}
