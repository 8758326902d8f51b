package assess

import (
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// podJudge judges the pods of an application. Their clients know nothing of Rollcall, so it moves them through
// Services and the severers.
type podJudge struct{ groupSteps }

func (j *podJudge) judge(allFailovers []*v1alpha1.Failover) {
	stuck, failovers := splitStuckFailovers(allFailovers)
	all := j.gatherAllEvidence(failovers)

	j.reachVerdicts(verdict.JudgeServicePods, all)
	j.group.findHangs(j.explainHang)

	j.waitForOtherNodes(all)
	j.group.PlanServerStates = j.describeAllForPlan(all, failovers)
	j.planMoves(failovers)
	j.group.readmitServersWithSharedDependency()
	j.group.planStuckFailovers(j.result, stuck)
	j.planHandovers(j.result, j.group, allFailovers, j.input.IsLeader)
}

// gatherAllEvidence also adds the pods to the result's Servers.
func (j *podJudge) gatherAllEvidence(failovers []*v1alpha1.Failover) []verdict.ServerEvidence {
	r, presence := j.result, j.group.Key().String()
	all := make([]verdict.ServerEvidence, len(j.group.Pods))
	for i := range all {
		p, e := &j.group.Pods[i], &all[i]
		var observers []verdict.Observer
		if j.spec.Probe.Kernel == nil {
			observers = j.assignObservers(p, true)
		}
		*e = j.gatherEvidence(p, observers)
		e.IsApplicationServer, e.Incarnation = true, string(p.UID)
		e.Starting = e.Starting || j.isRestarting(*p)
		e.IsNodeCutOff = r.NodeJudgement.Verdicts[e.Node].Reason == verdict.ReasonCutOff
		e.ClientsMoved = j.wereClientsMoved(failovers, e.Name, e.Incarnation)
		// An agent with an outdated list may still report on an earlier pod of this name.
		e.Observations = slices.DeleteFunc(e.Observations, func(o verdict.Observation) bool {
			return o.Incarnation != "" && o.Incarnation != e.Incarnation
		})
		e.Observations = j.observers.markAnswered(p.Name, e.Incarnation, e.Observations)
		j.markHiddenSockets(r.Controller.Now, j.spec, *p, e)
		r.Servers[p.Name] = serverInfoFromConnections(presence, *p, e.Kernel)
	}
	j.markProbeLimits(all)
	return all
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

// waitForOtherNodes delays the failover of a pod on a failed node while so many other nodes seem to be gone that
// failover may stop. The Failover of the node waits as long. A small group can't see the common cause by itself,
// because the reports on its few other pods may be late.
func (j *podJudge) waitForOtherNodes(all []verdict.ServerEvidence) {
	judgement, nodes := &j.group.Judgement, j.result.NodeJudgement.Brake
	for i := range all {
		if all[i].NodeFailed && judgement.Verdicts[all[i].Name].State.IsFailed() {
			judgement.Brake.DelayFailoverUntil = timing.Latest(judgement.Brake.DelayFailoverUntil, nodes.DelayFailoverUntil)
			return
		}
	}
}

// describeAllForPlan adds what the pods' Services and kernels show.
func (j *podJudge) describeAllForPlan(all []verdict.ServerEvidence, failovers []*v1alpha1.Failover) (servers []plan.ServerState) {
	group, diversion := j.group, &j.group.Diversion
	isLastEndpoint, isOutOfService := j.result.lastEndpoints(diversion), diversion.OutOfServiceFunc(j.cfg.Endpoints)
	servers = slices.Grow(servers, len(all))
	for i := range all {
		p, e := &group.Pods[i], &all[i]
		server := j.describeForPlan(p, e, failovers)
		server.KeepsSessionsUntil = group.keepsSessionsUntil(&server.Verdict, e)
		if group.Hangs[p.Name].holdsClients() {
			server.Verdict.FailureProven = false // package plan acts only on proven failures
		}

		server.ServiceLacksAcceptingLabel = !diversion.CanDivertFrom(*p)
		if !diversion.IsRoutable(*p) {
			server.Address = ""
		}
		if isLastEndpoint[p.Name] || server.OutOfService && e.ClientsMoved {
			server.IsLastEndpoint = !isOutOfService(*p)
		}

		server.BusyConnections = e.Kernel.BusyConnections
		if k := &e.Kernel; k.ObserverOnline {
			server.Load, server.HasBacklog = k.CPULoadPercent, k.ShowsBacklog()
			server.WaitingClients, server.AreWaitsMeasured = k.WaitingConnections, k.MeasuresWaits()
		}
		if _, isPending := j.cfg.Evidence.PendingFailbacks()[p.Name]; isPending { // a Service can't send clients to one pod
			group.ServersDoneWithFailback = append(group.ServersDoneWithFailback, p.Name)
		}
		servers = append(servers, server)
	}
	return servers
}
