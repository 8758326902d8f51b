package assess

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// failbackWindow is how long after a server has returned to service Rollcall may still move clients back to
// it.
const failbackWindow = 10 * time.Minute

// heartbeatAssessor assesses Rollcall's own servers. They record their clients in etcd, and can send them elsewhere.
type heartbeatAssessor struct{ groupSteps }

func (a *heartbeatAssessor) assess(failovers []*v1alpha1.Failover) {
	_, failovers = splitStuckFailovers(failovers)
	all := a.gatherAllEvidence()

	a.reachVerdicts(verdict.JudgeHeartbeatServers, all)
	a.group.findHangs(func(string) Hang {
		return Hang{Cause: unknownCause("the severer doesn't look into heartbeat servers")}
	})

	a.group.PlanPodStates = a.describeAllForPlan(all, failovers)
	a.planMoves(plan.DecideForHeartbeatServers, failovers)
	a.group.listTroubledPods(all, a.describeTroubledPod)
}

func (a *heartbeatAssessor) gatherAllEvidence() []verdict.PodEvidence {
	pods := a.group.Pods
	lacksProbe := !a.hasHeartbeatServer(a.result.Controller.Now, pods)
	all := make([]verdict.PodEvidence, len(pods))
	for i := range pods {
		e := a.gatherEvidence(&pods[i], a.assignObservers(&pods[i], false))
		e.LacksProbe = lacksProbe && !e.Starting
		e.ClientsMoved = a.wereClientsMoved(&pods[i], e.Incarnation)
		all[i] = e
	}
	return all
}

// hasHeartbeatServer reports whether at least one of the pods is a heartbeat server. The caller then treats all of
// them as heartbeat servers. It can't check each pod, because the record of a hung server may have expired before
// this controller started.
func (j *Judge) hasHeartbeatServer(now time.Time, pods []cluster.Pod) bool {
	return slices.ContainsFunc(pods, func(p cluster.Pod) bool { return j.isHeartbeatServer(now, p.Name) })
}

// isHeartbeatServer reports whether a pod with the probe mqtt is one of Rollcall's heartbeat servers. The probe
// alone doesn't prove that, because mqtt is the default and any user can set it. The pod must also be in Rollcall's
// namespace, or have had a record in etcd.
func (j *Judge) isHeartbeatServer(now time.Time, server string) bool {
	return strings.HasPrefix(server, j.cfg.Installation.Namespace+"/") || j.cfg.Evidence.Server(now, server).RecordEverSeen
}

func (a *heartbeatAssessor) describeAllForPlan(all []verdict.PodEvidence, failovers []*v1alpha1.Failover) (servers []plan.PodState) {
	for i := range all {
		server := a.describeServer(&a.group.Pods[i], &all[i])
		if failback, isPending := a.cfg.Evidence.PendingFailbacks()[server.Name]; isPending {
			server.FailbackPending = a.needsFailback(failovers, server.Name, failback.RecoveredAt, a.result.Controller.Now)
			if !server.FailbackPending {
				a.group.PodsDoneWithFailback = append(a.group.PodsDoneWithFailback, server.Name)
			}
		}
		servers = append(servers, server)
	}
	return servers
}

// describeServer adds to the result of describeForPlan what the server's record in etcd says.
func (a *heartbeatAssessor) describeServer(p *cluster.Pod, e *verdict.PodEvidence) plan.PodState {
	info := a.result.Servers[p.Name]
	server := a.describeForPlan(p, failover.InstanceOf(&info), e)
	server.Capacity, server.QueueDelay = info.Record.Capacity, queueDelay(info)
	server.CannotReceive = !info.AcceptsClients() || server.Address == ""
	if !info.HasLiveRecord || server.Verdict.State.IsFailed() {
		server.Sessions = max(0, server.Sessions-info.TakeoversSinceRecordWrite)
	}
	return server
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
