package assess

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// planFunc is plan.DecideForHeartbeatServers or plan.DecideForPods.
type planFunc func(time.Time, plan.Policy, verdict.Brake, []plan.PodState, []plan.ActiveFailover) plan.Decision

// planMoves applies the limits to the group's PlanPodStates, and decides which clients to move.
func (s *groupSteps) planMoves(decide planFunc, failovers []*v1alpha1.Failover) {
	r, group := s.result, s.group
	newest := newestRevision(group.Pods)
	for i := range group.Pods {
		group.PlanPodStates[i].IsNewestRevision = group.Pods[i].TemplateRevision == newest
	}
	for _, name := range group.Members {
		if a, isPending := s.cfg.Failovers.PendingCreation(name); isPending {
			group.ActiveFailovers = append(group.ActiveFailovers, a)
		}
	}
	group.planPolicy = policyOf(group.Presence.Spec.Servers)
	group.planPolicy.ConnectionRebalance, group.planPolicy.History = group.rebalancePolicy(), s.planHistories[group.Key()]
	group.planPolicy.RecentRestarts, group.planPolicy.NodesStopFailover = restartTimes(group.RecentRestarts), r.nodeBrakeForClients().FailoverStopped
	group.planPolicy.MinHealthy, group.planPolicy.Relief = group.Policy.MinHealthy, group.reliefPolicy(s.input.IsLeader)
	group.planPolicy.HungProcesses, group.planPolicy.IsPaused = group.hungProcessPolicy(), group.ControllerState.FailoverPaused
	for _, fo := range failovers {
		seen := s.cfg.Failovers.FirstSeenAt(fo)
		if !failover.IsFinished(fo) {
			group.ActiveFailovers = append(group.ActiveFailovers, toActiveFailover(fo, seen))
		}
		hasRebalanced := fo.Spec.Reason == v1alpha1.FailoverRebalance || group.planPolicy.ConnectionRebalance.Mode != "" && hasSeveredConnections(fo)
		if hasRebalanced && group.planPolicy.History.LastRebalanceAt.Before(seen) {
			group.planPolicy.History.LastRebalanceAt = seen
		}
	}
	group.PlanDecision = decide(r.Controller.Now, group.planPolicy, group.FailoverBrake(r), group.PlanPodStates, group.ActiveFailovers)
	s.planHistories[group.Key()] = group.PlanDecision.History
}

func hasSeveredConnections(fo *v1alpha1.Failover) bool {
	return fo.Status.Severed != nil && fo.Status.Severed.Connections > 0
}

func policyOf(spec *v1alpha1.ServersSpec) plan.Policy {
	p := plan.Policy{
		Mode:            plan.FailoverMode(spec.Failover.Mode),
		MaxOutOfService: limitOf(spec.Failover.MaxServers, false),
		Rate:            float64(spec.Failover.ClientsPerSecond),
		MaxAnswerTime:   spec.Overload.AnswerTime.Duration,
		MaxLoadPercent:  int(spec.Failover.MaxLoad),
	}
	if r := spec.Failover.Restart; r != nil {
		p.RestartOverloadedAfter, p.MaxRestarts = r.After.Duration, int(r.MaxPerHour)
	}
	return p
}

// newestRevision is the template revision of the youngest pod.
func newestRevision(pods []cluster.Pod) string {
	if len(pods) == 0 {
		return ""
	}
	return slices.MaxFunc(pods, func(a, b cluster.Pod) int { return cmp.Compare(a.CreatedUnix, b.CreatedUnix) }).TemplateRevision
}

// describeForPlan returns what package plan needs to know about a pod of either kind.
func (s *groupSteps) describeForPlan(p *cluster.Pod, instance failover.Instance, e *verdict.PodEvidence) plan.PodState {
	r, group := s.result, s.group
	v, directive := group.Judgement.Verdicts[p.Name], s.cfg.Evidence.Directives()[p.Name]
	restartsWhenAlive, wasAlive := s.restartCountWhenLastAlive[p.Name]
	pod := plan.PodState{
		Name:        p.Name,
		Incarnation: instance.Incarnation,
		Verdict:     v,

		Address:    instance.Address,
		Sessions:   instance.Clients,
		AnswerTime: medianAnswerTime(e.Observations),

		ExemptFromFailover:  e.Starting || e.Terminating && !v.State.IsFailed() || e.ExemptFromFailover,
		IsPaused:            e.ExemptFromFailover,
		WasPutBack:          directive.Drain && s.WasPutBack(r, r.Failover(directive.Failover)),
		BeingReplaced:       e.Starting || e.Terminating && !e.HasLongTerminationGrace,
		Terminating:         p.Terminating,
		WhyNotReplaced:      whyNotReplaced(*p),
		ProcessNotRestarted: p.Running && wasAlive && p.Restarts == restartsWhenAlive,
		MayRejectOnlyProbes: v.State == verdict.Dead && p.Ready && !e.Kernel.ShowsPortClosed(r.Controller.Now),

		RefusingNewClients:  directive.RefuseNewClients,
		OutOfService:        directive.Drain,
		Drained:             directive.Drain && directive.Incarnation == instance.Incarnation && group.isManualDrain(r.Failover(directive.Failover)),
		HasAdvisoryFailover: s.lastFailoverOnlyAdvised(p.Name, instance.Incarnation),
	}
	if group.Diversion.PrefersSameNode {
		pod.RoutingNode = p.Node
	}
	if group.Diversion.TopologyAwareService != "" {
		pod.RoutingZone = r.Inventory.Nodes[p.Node].Zone
	}
	if e.NodeFailed {
		pod.FailedNode = e.Node
	}
	return pod
}

// wereClientsMoved reports whether a Failover has taken a pod out of service, and has moved all clients that it may
// move. In Advise mode, a Failover that only reported what it would do also counts.
func (s *groupSteps) wereClientsMoved(p *cluster.Pod, incarnation string) bool {
	if !s.cfg.Evidence.Directives()[p.Name].Drain {
		return s.lastFailoverOnlyAdvised(p.Name, incarnation)
	}
	return !slices.ContainsFunc(s.failoversByPod[p.Name], func(fo *v1alpha1.Failover) bool {
		// A Failover that spares connections lasts as long as the hang.
		isDone := failover.IsFinished(fo) || failover.SparesAllRemaining(failover.SeveringReason(fo)) && s.group.Diversion.IsOutOfService(*p, s.cfg.Endpoints)
		return !isDone
	})
}

// NotePutBack records in the last Result that the pods are back in service for lack of etcd and a leader.
func (j *Judge) NotePutBack() { j.lastResult.PutBackAt = j.lastResult.Controller.Now }

// WasPutBack reports whether the pods of a Failover have returned to service while etcd was away. They are judged afresh
// then, because they may have recovered long ago. fo can be nil.
func (j *Judge) WasPutBack(r *Result, fo *v1alpha1.Failover) bool {
	return fo != nil && fo.Spec.Reason != v1alpha1.FailoverDrain && !r.PutBackAt.IsZero() && !j.cfg.Failovers.FirstSeenAt(fo).After(r.PutBackAt)
}

// isManualDrain reports whether a Failover is a drain that a user has created for the group. fo can be nil.
func (g *MemberGroup) isManualDrain(fo *v1alpha1.Failover) bool {
	return g.owns(fo) && fo.Spec.Reason == v1alpha1.FailoverDrain
}

// isTakingOver reports whether a Failover is a user's drain that takes its pod out of service now, and doesn't wait for
// receivers.
func (g *MemberGroup) isTakingOver(fo *v1alpha1.Failover) bool {
	return g.isManualDrain(fo) && failover.DrainsPod(fo) && (failover.ProcessingReason(fo) == "" || failover.IsMovingClients(fo))
}

// owns reports whether a Failover names the group's Presence. fo can be nil.
func (g *MemberGroup) owns(fo *v1alpha1.Failover) bool {
	return fo != nil && fo.Namespace == g.Presence.Namespace && fo.Spec.Presence == g.Presence.Name
}

// lastFailoverOnlyAdvised reports whether the last Failover of a pod moved no clients because the mode was
// Advise, and the pod hasn't recovered since.
func (s *groupSteps) lastFailoverOnlyAdvised(pod, incarnation string) bool {
	var newest *v1alpha1.Failover
	for _, fo := range s.failoversByPod[pod] {
		if fo.Spec.Incarnation == incarnation && (newest == nil || s.isNewer(fo, newest)) {
			newest = fo
		}
	}
	return newest != nil && failover.ProcessingReason(newest) == v1alpha1.ReasonAdvised && s.cfg.Failovers.FirstSeenAt(newest).After(s.lastAliveAt[pod])
}

// groupByPod leaves out the Failovers with the reason Stuck.
func groupByPod(failovers []*v1alpha1.Failover) map[string][]*v1alpha1.Failover {
	if len(failovers) == 0 {
		return nil
	}
	byPod := make(map[string][]*v1alpha1.Failover, len(failovers))
	for _, fo := range failovers {
		if pod := fo.Namespace + "/" + fo.Spec.Server; !fo.ClosesStuckConnections() {
			byPod[pod] = append(byPod[pod], fo)
		}
	}
	return byPod
}

// isNewer reports whether Failover a was created after b. CreationTimestamp has only whole seconds.
func (j *Judge) isNewer(a, b *v1alpha1.Failover) bool {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), j.cfg.Failovers.FirstSeenAt(a).Compare(j.cfg.Failovers.FirstSeenAt(b))) > 0
}

func toActiveFailover(fo *v1alpha1.Failover, firstSeenAt time.Time) plan.ActiveFailover {
	a := plan.ActiveFailover{
		Name: fo.Name, Pod: fo.Namespace + "/" + fo.Spec.Server,
		Reason: string(fo.Spec.Reason), StartedAt: firstSeenAt,
		PendingClients: int(fo.Status.Pending), HasOnlyBegunRequests: failover.SparesAllRemaining(failover.SeveringReason(fo)),
	}
	switch failover.ProcessingReason(fo) {
	case "":
		a.PendingClients = int(fo.Spec.Clients)
	case v1alpha1.ReasonPending, v1alpha1.ReasonNoHeadroom:
		a.WaitingToStart = true
	}
	for _, t := range fo.Spec.Targets {
		a.Targets = append(a.Targets, plan.MoveTarget{Pod: fo.Namespace + "/" + t.Server, Weight: int(t.Weight)})
	}
	return a
}
