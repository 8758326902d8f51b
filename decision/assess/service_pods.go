package assess

import (
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// podAssessor assesses the pods of an application. Their clients know nothing of Rollcall and can't be redirected. To
// move them, Rollcall takes the pod out of its Services, and the severer closes the connections.
type podAssessor struct{ groupSteps }

func (a *podAssessor) assess(allFailovers []*v1alpha1.Failover) {
	stuck, failovers := splitStuckFailovers(allFailovers)
	all := a.gatherAllEvidence()

	a.reachVerdicts(verdict.JudgeServicePods, all)
	a.group.findHangs(a.explainHang)
	a.trackTurnover(all)
	a.findPinnedPods(all)

	a.inheritNodeFailoverDelay(all)
	a.group.PlanPodStates = a.describeAllForPlan(all)
	a.group.findHungProcesses(a.result.Controller.Now, stuck)
	a.planMoves(plan.DecideForPods, failovers)
	a.group.explainHungProcesses(a.result)
	a.planHandovers(allFailovers)
	a.group.listTroubledPods(all, a.describeTroubledPod)
}

// gatherAllEvidence returns the evidence on each pod of the group, in the order of Pods.
func (a *podAssessor) gatherAllEvidence() []verdict.PodEvidence {
	r := a.result
	all := make([]verdict.PodEvidence, len(a.group.Pods))
	for i := range all {
		p, e := &a.group.Pods[i], &all[i]
		var observers []verdict.Observer
		if a.spec.Probe.Kernel == nil {
			observers = a.assignObservers(p, true)
		}
		*e = a.gatherEvidence(p, observers)
		e.IsServicePod, e.Incarnation = true, string(p.UID)
		e.Revision, e.CreatedUnix = policy.Revision{OwnerKind: p.Owner.Kind, OwnerName: p.Owner.Name, Hash: p.TemplateRevision}, p.CreatedUnix
		// A node's pause doesn't cover heartbeat servers, because the agents of all other nodes need them.
		e.ExemptFromFailover = e.ExemptFromFailover || r.Inventory.Nodes[e.Node].HasPausedAnnotation
		e.Starting = e.Starting || a.isRestarting(*p)
		e.IsNodeCutOff = r.NodeJudgement.Verdicts[e.Node].Reason == verdict.ReasonCutOff
		e.IsOutOfService = a.cfg.Evidence.Directives()[p.Name].Drain || !a.group.Diversion.IsRoutable(*p)
		e.HasBeenAway = p.BecameReadyLate || slices.ContainsFunc(a.failoversByPod[p.Name], failover.DrainsPod)
		e.Callee = a.lastResult.calleeEvidence(e.Name)
		e.ClientsMoved = a.wereClientsMoved(p, e.Incarnation)
		// An agent with an outdated list may still report on an earlier pod of this name.
		e.Observations = slices.DeleteFunc(e.Observations, func(o verdict.Observation) bool {
			return o.Incarnation != "" && o.Incarnation != e.Incarnation
		})
		e.Observations = a.observers.markAnswered(p.Name, e.Incarnation, e.Observations)
		a.markHiddenSockets(r.Controller.Now, a.spec, *p, e)
	}
	a.recordProbeSettings(all)
	return all
}

// instanceOfPod counts each TCP connection to servers.port as a client. Rollcall doesn't rebalance those to other ports.
func instanceOfPod(p *cluster.Pod, k *verdict.KernelObservation) failover.Instance {
	return failover.Instance{Exists: true, Incarnation: string(p.UID), Clients: max(0, k.Connections), AcceptsClients: true, Address: p.ProbeAddress}
}

// inheritNodeFailoverDelay delays the failovers of a group that has a failed pod on a failed node. The delay
// applies while so many other nodes are Suspect that the brake of the nodes may soon stop all failover. The
// Failover of the node waits equally long.
//
// The group's own brake isn't enough for this. A small group has few other pods, and the reports on them may arrive
// late, so it can't see that the failures have a common cause.
func (a *podAssessor) inheritNodeFailoverDelay(all []verdict.PodEvidence) {
	judgement, nodes := &a.group.Judgement, a.result.NodeJudgement.Brake
	for i := range all {
		if all[i].NodeFailed && judgement.Verdicts[all[i].Name].State.IsFailed() {
			judgement.Brake.DelayFailoverUntil = timing.Latest(judgement.Brake.DelayFailoverUntil, nodes.DelayFailoverUntil)
			return
		}
	}
}

// describeAllForPlan returns what package plan needs to know about each pod. To the result of describeForPlan, it
// adds the state of the pod's Services and the severer's measurements.
func (a *podAssessor) describeAllForPlan(all []verdict.PodEvidence) (pods []plan.PodState) {
	group, diversion := a.group, &a.group.Diversion
	isLastEndpoint, isOutOfService := a.lastEndpoints(), diversion.OutOfServiceFunc(a.cfg.Endpoints)
	pods = slices.Grow(pods, len(all))
	for i := range all {
		p, e := &group.Pods[i], &all[i]
		pod := a.describeForPlan(p, instanceOfPod(p, &e.Kernel), e)
		pod.PinnedCallers, pod.HasAffinity = group.describePinnedCallers(p, isOutOfService), diversion.AffinityService != ""
		pod.KeepsSessionsUntil = group.keepsSessionsUntil(&pod, a.lastResult.OutagesByNode[e.Node])
		hang := group.Hangs[p.Name]
		pod.IsDependencyShared, pod.IsDependencyUndecided = hang.IsDependencyShared, hang.IsUndecided

		pod.ServiceLacksAcceptingLabel, pod.CannotReceive = !diversion.CanDivertFrom(*p), !diversion.IsRoutable(*p)
		pod.Move, pod.IsUnready, pod.IsIndispensable = a.moveOf(e), e.IsUnready, isLastEndpoint[p.Name]
		pod.HasMostlySessions = e.Kernel.HasMostlySessions
		pod.IsWithdrawing = (p.Terminating || !p.Ready) && !pod.Verdict.State.IsFailed() && !readsNothing(e.Kernel)
		// The label takes even the last pod out of its Service.
		if isLastEndpoint[p.Name] && !diversion.UsesAcceptingLabel() || pod.OutOfService && e.ClientsMoved {
			pod.IsLastEndpoint = !isOutOfService(*p)
		}

		pod.BlockingRequest = a.describeBlockingRequest(p, e, isOutOfService)
		pod.BusyConnections = e.Kernel.BusyConnections
		if k := &e.Kernel; k.ObserverOnline {
			pod.HasAnswers = k.Requests.Times.Count > 0
			pod.Clients, pod.AreWaitsMeasured = policy.ExperienceOf(k.Requests, k.WaitingConnections), k.MeasuresWaits()
		}
		// End a pending failback at once, because a Service can't send clients back to one particular pod.
		if _, isPending := a.cfg.Evidence.PendingFailbacks()[p.Name]; isPending {
			group.PodsDoneWithFailback = append(group.PodsDoneWithFailback, p.Name)
		}
		pods = append(pods, pod)
	}
	return pods
}
