package judge

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// failbackWindow is how long after a server has returned to service Rollcall may still move clients back to
// it.
const failbackWindow = 10 * time.Minute

// planMoves decides which clients to move. failovers are the Failovers of the Presence.
func (j *Judge) planMoves(r *Result, group *MemberGroup, all []verdict.ServerEvidence, failovers []*v1alpha1.Failover) {
	newest, last := newestRevision(group.Pods), r.lastEndpoints(&group.Diversion)
	isOutOfService := group.Diversion.OutOfServiceFunc(j.cfg.Endpoints)
	group.PlanServerStates = slices.Grow(group.PlanServerStates, len(group.Pods))
	for i, p := range group.Pods {
		server := j.toPlanServer(r, group, p, all[i], failovers)
		server.IsNewestRevision = p.TemplateRevision == newest
		if all[i].IsApplicationServer && (last[p.Name] || server.OutOfService && all[i].ClientsMoved) {
			server.IsLastEndpoint = !isOutOfService(p)
		}
		group.PlanServerStates = append(group.PlanServerStates, server)
	}
	for _, a := range j.cfg.Failovers.PendingCreations() {
		if slices.ContainsFunc(group.Pods, func(p cluster.Pod) bool { return p.Name == a.Server }) {
			group.ActiveFailovers = append(group.ActiveFailovers, a)
		}
	}
	group.planPolicy = policyOf(group.Presence.Spec.Servers)
	group.planPolicy.ConnectionRebalance, group.planPolicy.History = group.rebalancePolicy(), j.planHistories[group.Key()]
	group.planPolicy.RecentRestarts, group.planPolicy.NodesStopFailover = restartTimes(group.RecentRestarts), r.nodeBrakeForClients().FailoverStopped
	group.planPolicy.MinHealthy = group.Policy.MinHealthy
	for _, fo := range failovers {
		seen := j.cfg.Failovers.FirstSeenAt(fo)
		if !failover.IsFinished(fo) {
			group.ActiveFailovers = append(group.ActiveFailovers, toActiveFailover(r, fo, seen))
		}
		if (fo.Spec.Reason == v1alpha1.FailoverRebalance || group.planPolicy.ConnectionRebalance.Mode != "" && hasSeveredConnections(fo)) && group.planPolicy.History.LastRebalanceAt.Before(seen) {
			group.planPolicy.History.LastRebalanceAt = seen
		}
	}
	group.PlanDecision = plan.Decide(r.Controller.Now, group.planPolicy, group.FailoverBrake(r), group.PlanServerStates, group.ActiveFailovers)
	j.planHistories[group.Key()] = group.PlanDecision.History
}

// hasSeveredConnections reports whether a Failover has closed connections.
func hasSeveredConnections(fo *v1alpha1.Failover) bool {
	return fo.Status.Severed != nil && fo.Status.Severed.Connections > 0
}

// policyOf converts the servers section of a Presence's spec to a plan.Policy.
func policyOf(spec *v1alpha1.ServersSpec) plan.Policy {
	p := plan.Policy{
		Mode:                  plan.FailoverMode(spec.Failover.Mode),
		MaxOutOfService:       limitOf(spec.Failover.MaxServers, false),
		Rate:                  float64(spec.Failover.ClientsPerSecond),
		MaxAnswerTime:         spec.Overload.AnswerTime.Duration,
		MaxLoadPercent:        int(spec.Failover.MaxLoad),
		CannotRedirectClients: !spec.Probe.Heartbeats(),
	}
	if r := spec.Failover.Restart; r != nil {
		p.RestartOverloadedAfter, p.MaxRestarts = r.After.Duration, int(r.MaxPerHour)
	}
	return p
}

// newestRevision is the template revision of the youngest pod.
func newestRevision(pods []cluster.Pod) string {
	var newest cluster.Pod
	for _, p := range pods {
		if p.CreatedUnix > newest.CreatedUnix || newest.Name == "" {
			newest = p
		}
	}
	return newest.TemplateRevision
}

// toPlanServer builds the plan.ServerState of one server, which package plan uses to decide on moves.
func (j *Judge) toPlanServer(r *Result, group *MemberGroup, p cluster.Pod, e verdict.ServerEvidence, failovers []*v1alpha1.Failover) plan.ServerState {
	s, v := r.Servers[p.Name], group.Judgement.Verdicts[p.Name]
	server := plan.ServerState{
		Name: p.Name, Incarnation: s.Record.Incarnation,
		Sessions: s.Record.TotalSessions(), Capacity: s.Record.Capacity, BusyConnections: e.Kernel.BusyConnections,
		Verdict: v, ExemptFromFailover: e.Starting || e.Terminating && !v.State.IsFailed() || e.ExemptFromFailover, BeingReplaced: e.Starting || e.Terminating && !e.HasLongTerminationGrace,
		ServiceLacksAcceptingLabel: e.IsApplicationServer && !group.Diversion.CanDivertFrom(p),
		QueueDelay:                 queueDelay(s), AnswerTime: medianAnswerTime(e.Observations),
	}
	if k := &e.Kernel; k.ObserverOnline {
		server.Load, server.WaitingClients, server.AreWaitsMeasured = k.CPULoadPercent, k.WaitingConnections, k.MeasuresWaits()
		server.HasBacklog = k.ShowsBacklog()
	}
	server.Verdict.FailureProven = v.FailureProven && !group.Hangs[p.Name].holdsClients() // package plan acts only on proven failures
	server.Terminating, server.WhyNotReplaced = p.Terminating, whyNotReplaced(p)
	server.MayRejectOnlyProbes = v.State == verdict.Dead && p.Ready && !e.Kernel.ShowsPortClosed(r.Controller.Now)
	server.KeepsSessionsUntil = group.keepsSessionsUntil(&v, &e)
	if group.Diversion.PrefersSameNode {
		server.RoutingNode = p.Node
	}
	if group.Diversion.TopologyAwareService != "" {
		server.RoutingZone = r.Inventory.Nodes[p.Node].Zone
	}
	if e.NodeFailed {
		server.FailedNode = e.Node
	}
	if s.AcceptsClients() && (!e.IsApplicationServer || group.Diversion.IsRoutable(p)) {
		server.Address = s.Record.Address
	}
	if !s.HasLiveRecord || v.State.IsFailed() {
		server.Sessions = max(0, server.Sessions-s.TakeoversSinceRecordWrite)
	}
	d := j.cfg.Evidence.Directives()[p.Name]
	server.RefusingNewClients = d.RefuseNewClients
	before, known := j.restartCountWhenLastAlive[p.Name]
	server.ProcessNotRestarted = p.Running && known && p.Restarts == before
	if d.Drain {
		server.OutOfService = true
		server.Drained = d.Incarnation == s.Record.Incarnation && isManualDrain(failovers, d.Failover)
	}
	if failback, ok := j.cfg.Evidence.PendingFailbacks()[p.Name]; ok {
		if server.FailbackPending = !e.IsApplicationServer && j.needsFailback(failovers, p.Name, failback.RecoveredAt, r.Controller.Now); !server.FailbackPending {
			group.ServersDoneWithFailback = append(group.ServersDoneWithFailback, p.Name)
		}
	}
	server.HasAdvisoryFailover = j.lastFailoverOnlyAdvised(failovers, p.Name, s.Record.Incarnation)
	return server
}

// wereClientsMoved reports whether a Failover has taken a server out of service and has finished. In Advise
// mode, a Failover that only reported what it would do also counts.
func (j *Judge) wereClientsMoved(failovers []*v1alpha1.Failover, server, incarnation string) bool {
	if !j.cfg.Evidence.Directives()[server].Drain {
		return j.lastFailoverOnlyAdvised(failovers, server, incarnation)
	}
	return !slices.ContainsFunc(failovers, func(fo *v1alpha1.Failover) bool {
		return fo.Namespace+"/"+fo.Spec.Server == server && !failover.IsFinished(fo)
	})
}

// isManualDrain reports whether the Failover with the given name is a drain that a user has created.
func isManualDrain(failovers []*v1alpha1.Failover, name string) bool {
	return slices.ContainsFunc(failovers, func(fo *v1alpha1.Failover) bool {
		return fo.Namespace+"/"+fo.Name == name && fo.Spec.Reason == v1alpha1.FailoverDrain
	})
}

// needsFailback reports whether clients should still be moved back to a recovered server. It returns false if
// a Failover has already sent clients to the server since its return to service. It ignores finished
// Failovers from before this controller started, because they may belong to an earlier failure.
func (j *Judge) needsFailback(failovers []*v1alpha1.Failover, server string, readmittedAt, now time.Time) bool {
	if now.Sub(readmittedAt) > failbackWindow {
		return false
	}
	_, pod, _ := strings.Cut(server, "/")
	return !slices.ContainsFunc(failovers, func(fo *v1alpha1.Failover) bool {
		if fo.Spec.Reason != v1alpha1.FailoverReturned ||
			!slices.ContainsFunc(fo.Spec.Targets, func(t v1alpha1.FailoverTarget) bool { return t.Server == pod }) {
			return false
		}
		seen := j.cfg.Failovers.FirstSeenAt(fo)
		return !failover.IsFinished(fo) || seen.After(j.startedAt) && !seen.Before(readmittedAt)
	})
}

// lastFailoverOnlyAdvised reports whether the last Failover of a server moved no clients because the mode was
// Advise, and the server hasn't recovered since.
func (j *Judge) lastFailoverOnlyAdvised(failovers []*v1alpha1.Failover, server, incarnation string) bool {
	var newest *v1alpha1.Failover
	for _, fo := range failovers {
		if fo.Spec.Incarnation == incarnation && fo.Namespace+"/"+fo.Spec.Server == server &&
			(newest == nil || fo.CreationTimestamp.After(newest.CreationTimestamp.Time)) {
			newest = fo
		}
	}
	return newest != nil && failover.ProcessingReason(newest) == v1alpha1.ReasonAdvised && j.cfg.Failovers.FirstSeenAt(newest).After(j.lastAliveAt[server])
}

// toActiveFailover converts a running Failover to the form that package plan uses.
func toActiveFailover(r *Result, fo *v1alpha1.Failover, firstSeenAt time.Time) plan.ActiveFailover {
	a := plan.ActiveFailover{
		Name: fo.Name, Server: fo.Namespace + "/" + fo.Spec.Server,
		Reason: string(fo.Spec.Reason), StartedAt: firstSeenAt,
		PendingClients: int(fo.Status.Pending), HasOnlyBegunRequests: failover.SeveringReason(fo) == v1alpha1.ReasonRequestsRunning,
	}
	switch failover.ProcessingReason(fo) {
	case "":
		a.PendingClients = int(fo.Spec.Clients)
	case v1alpha1.ReasonPending, v1alpha1.ReasonNoHeadroom:
		a.WaitingToStart = true
	}
	for _, t := range fo.Spec.Targets {
		name := fo.Namespace + "/" + t.Server
		a.Targets = append(a.Targets, plan.MoveTarget{Server: name, Address: r.Servers[name].Record.Address, Weight: int(t.Weight)})
	}
	return a
}
