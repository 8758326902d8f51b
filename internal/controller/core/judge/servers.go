package judge

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// judgeServers computes the states of the servers of one Presence, and plans which clients to move. failovers
// are the existing Failovers of that Presence.
func (j *Judge) judgeServers(r *Result, in Input, group *MemberGroup, failovers []*v1alpha1.Failover) {
	w, spec := r.Controller, group.Presence.Spec.Servers
	if _, paused := group.Presence.Annotations[v1alpha1.PausedAnnotation]; paused {
		w.FailoverPaused = true
	}
	all, presence := make([]verdict.ServerEvidence, 0, len(group.Pods)), group.Key().String()
	for _, p := range group.Pods {
		all = append(all, j.gatherEvidence(r, in, spec, p))
		e := &all[len(all)-1]
		if e.IsApplicationServer {
			r.Servers[p.Name] = serverInfoFromConnections(presence, p, e.Kernel)
		}
		e.ClientsMoved = j.wereClientsMoved(failovers, p.Name, e.Incarnation)
		e.IsBehindService = len(group.Diversion.DivertableServices)+len(group.Diversion.UndivertableServices) > 0
	}
	j.markProbeLimits(w.Now, group, all)
	last := j.serverJudgements[group.Key()]
	policy := verdict.ServerPolicy{
		MaxAnswerTime:      spec.Overload.AnswerTime.Duration,
		RecoveryPeriod:     spec.Overload.Recovery.Duration,
		HandsOver:          spec.Failover.HandsOver(),
		ActsOnErrors:       spec.Failover.OnErrors,
		ObserversPerServer: int(spec.Overload.Observers),
		MinHealthy:         limitOf(spec.Failover.MinHealthy, true),
		MaxFailed:          limitOf(spec.Failover.MaxFailed, false),
	}
	group.Judgement = verdict.JudgeServers(w, policy, all, last.Verdicts, last.Brake)
	group.waitForOtherNodes(r.NodeJudgement.Brake, all)
	group.ControllerState, group.Policy, group.Evidence = w, policy, make(map[string]verdict.ServerEvidence, len(all))
	for _, e := range all {
		group.Evidence[e.Name] = e
	}
	for name, v := range group.Judgement.Verdicts {
		if v.State == verdict.Alive {
			j.lastAliveAt[name], j.restartCountWhenLastAlive[name] = w.Now, r.pods[name].Restarts
			if v.DetectedAt.IsZero() {
				j.cfg.Evidence.UpdateClientBaseline(w.Now, name)
			}
		}
	}
	j.updateAnswerTimeBaseline(group, all, w.Now)
	j.explainHangs(in, group)
	j.planMoves(r, group, all, failovers)
	group.readmitServersWithSharedPeer()
}

// waitForOtherNodes delays the failover of a pod on a failed node while so many other nodes seem to be gone that
// failover may stop. The Failover of the node waits as long. A small group can't see the common cause by itself,
// because the reports on its few other pods may be late.
func (g *MemberGroup) waitForOtherNodes(nodes verdict.Brake, all []verdict.ServerEvidence) {
	for i := range all {
		if e := &all[i]; e.IsApplicationServer && e.NodeFailed && g.Judgement.Verdicts[e.Name].State.IsFailed() {
			g.Judgement.Brake.DelayFailoverUntil = timing.Latest(g.Judgement.Brake.DelayFailoverUntil, nodes.DelayFailoverUntil)
			return
		}
	}
}

// gatherEvidence collects everything that is known about one server.
func (j *Judge) gatherEvidence(r *Result, in Input, spec *v1alpha1.ServersSpec, p cluster.Pod) verdict.ServerEvidence {
	cache, server, service := j.cfg.Evidence, r.Servers[p.Name], !spec.Probe.Heartbeats()
	node, wanted := p.Node, int(spec.Overload.Observers)
	if node == "" {
		node = server.Record.Node
	}
	zone := j.inventory.Nodes[node].Zone
	if zone == "" {
		zone = server.Record.Zone
	}
	var assigned []verdict.Observer
	if spec.Probe.Kernel == nil {
		assigned = j.observers.forServer(p.Name, node, wanted, service)
	}
	if spec.Probe.Kernel == nil && len(assigned) < wanted {
		r.FallbackAssignments[p.Name] = j.chooseFallbackObservers(r, p, spec, assigned)
		assigned = j.withFallbackObservers(p.Name, assigned, wanted)
	}
	e := verdict.ServerEvidence{
		Name: p.Name, Incarnation: server.Record.Incarnation, RegisteredAt: server.RegisteredAt, Zone: zone, Node: node,
		IsApplicationServer: service, IsUnready: !p.Ready,
		Starting: !j.hasPodStarted(p, server), Terminating: p.Terminating, HasLongTerminationGrace: p.HasLongGracePeriod, ExemptFromFailover: p.HasPausedAnnotation,
		AssignedObservers: assigned, Observations: j.markUnreliableFallbacks(cache.Observations(r.Controller.Now, p.Name, assigned, j.isServerFailing), in.IsLeader),
		Lease: server.LeaseState(), NodeState: r.NodeJudgement.Verdicts[node].StateForClients(), NodeFailed: j.hasNodeFailed(r, node),
		TimedOutClients: server.ClientsLeftOnTimeout, DisconnectedClients: server.ClientsLeftOnDisconnect, SessionsWhenLastHealthy: server.ClientsWhenLastHealthy.ClientCount,
		QueueDelay: queueDelay(server), StoredPenalty: j.storedFlapPenalty(p.Name),
		Kernel: cache.KernelReport(r.Controller.Now, p.Name, node, string(p.UID)),
	}
	if service {
		e.Incarnation = string(p.UID)
		e.Starting = e.Starting || j.isRestarting(p)
		e.IsNodeCutOff = r.NodeJudgement.Verdicts[node].Reason == verdict.ReasonCutOff
		// An agent with an outdated list may still report on an earlier pod of this name.
		e.Observations = slices.DeleteFunc(e.Observations, func(o verdict.Observation) bool { return o.Incarnation != "" && o.Incarnation != e.Incarnation })
		e.Observations = j.observers.markAnswered(p.Name, e.Incarnation, e.Observations)
		j.markHiddenSockets(r.Controller.Now, spec, p, &e)
	}
	return e
}

// storedFlapPenalty returns what etcd has recorded about earlier failures of a server.
func (j *Judge) storedFlapPenalty(server string) verdict.PenaltyCheckpoint {
	p := j.cfg.Evidence.FlapPenalties()[server]
	return verdict.PenaltyCheckpoint{Incarnation: p.Incarnation, Penalty: p.Value, PenaltyUpdatedAt: p.FailedAt, SuppressedUntil: p.SuppressedUntil}
}

// serverInfoFromConnections builds a ServerInfo for a pod behind a Service, which has no record in etcd. It
// uses the pod's UID as the server's incarnation, and counts each TCP connection as a client. Sessions has only
// those of the main port, because Rollcall rebalances no others.
func serverInfoFromConnections(presence string, p cluster.Pod, k verdict.KernelObservation) evidence.ServerInfo {
	s := evidence.ServerInfo{
		IsServiceBackend: true, RecordEverSeen: true, HasLiveRecord: true,
		Record: record.Server{Incarnation: string(p.UID), Address: p.ProbeAddress, Node: p.Node},
	}
	if s.Record.Address == "" {
		s.Record.Address = p.Name // a placeholder: clients use the Service, but package plan needs an address for each receiver
	}
	if k.Connections > 0 {
		s.Record.Sessions = map[string]int{presence: k.Connections}
	}
	s.ClientsWhenLastHealthy.ClientCount = max(0, k.AllConnections())
	return s
}

// updateAnswerTimeBaseline measures how long healthy servers take to answer.
func (j *Judge) updateAnswerTimeBaseline(group *MemberGroup, all []verdict.ServerEvidence, now time.Time) {
	var slowest time.Duration
	for _, e := range all {
		if group.Judgement.Verdicts[e.Name].State == verdict.Alive {
			slowest = max(slowest, medianAnswerTime(e.Observations))
		}
	}
	c, next := j.answerTimeBaselines[group.Key()].Observe(now, slowest)
	j.answerTimeBaselines[group.Key()], group.AnswerTimeBaseline = c, c
	group.Judgement.RecheckAt = timing.Earliest(group.Judgement.RecheckAt, next)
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

// limitOf returns a function that turns a number or a percentage into a number of servers. It returns nil if the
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
