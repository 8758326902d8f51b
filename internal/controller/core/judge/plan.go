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

// returnWithin is how long after its return to service a server can still get clients back.
const returnWithin = 10 * time.Minute

// plan decides which clients to move. mine are the Failovers of the Presence.
func (j *Judge) plan(r *Result, pop *Population, all []verdict.ServerEvidence, mine []*v1alpha1.Failover) {
	newest := newestRevision(pop.Pods)
	for i, p := range pop.Pods {
		server := j.planned(r, pop, p, all[i], mine)
		server.IsNewestRevision = p.Revision == newest
		pop.Fleet = append(pop.Fleet, server)
	}
	for _, a := range j.cfg.Failovers.Creating() {
		if slices.ContainsFunc(pop.Pods, func(p cluster.Pod) bool { return p.Name == a.Server }) {
			pop.Active = append(pop.Active, a)
		}
	}
	pop.plans = policyOf(pop.Presence.Spec.Servers)
	pop.plans.SurplusClosing, pop.plans.History = pop.spread(), j.memory[pop.Key()]
	for _, fo := range mine {
		seen := j.cfg.Failovers.Seen(fo)
		if !failover.Finished(fo) {
			pop.Active = append(pop.Active, inProgress(r, fo, seen))
		}
		if (fo.Spec.Reason == v1alpha1.FailoverRebalance || pop.plans.SurplusClosing.Mode != "" && severed(fo)) && pop.plans.History.LastRebalanceAt.Before(seen) {
			pop.plans.History.LastRebalanceAt = seen
		}
	}
	pop.Decision = plan.Decide(r.World.Now, pop.plans, pop.Brake(r), pop.Fleet, pop.Active)
	j.memory[pop.Key()] = pop.Decision.History
}

// severed tells whether a Failover has closed connections.
func severed(fo *v1alpha1.Failover) bool {
	return fo.Status.Severed != nil && fo.Status.Severed.Connections > 0
}

// policyOf reads the policy of a Presence.
func policyOf(spec *v1alpha1.ServersSpec) plan.Policy {
	p := plan.Policy{
		Mode:            plan.Mode(spec.Failover.Mode),
		MaxOutOfService: func(total int) int { return scaled(spec.Failover.MaxServers, total, false) },
		Rate:            float64(spec.Failover.ClientsPerSecond),
		AnswerTime:      spec.Overload.AnswerTime.Duration,
		MaxLoad:         int(spec.Failover.MaxLoad),
		CannotRedirect:  !spec.Probe.Heartbeats(),
	}
	if r := spec.Failover.Restart; r != nil {
		p.RestartAfter = r.After.Duration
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
	return newest.Revision
}

// planned describes one server for package plan.
func (j *Judge) planned(r *Result, pop *Population, p cluster.Pod, e verdict.ServerEvidence, mine []*v1alpha1.Failover) plan.ServerState {
	s, v := r.Servers[p.Name], pop.Judgement.Verdicts[p.Name]
	one := plan.ServerState{
		Name: p.Name, Incarnation: s.Record.Incarnation,
		Sessions: s.Record.TotalSessions(), Capacity: s.Record.Capacity,
		Verdict: v, Exempt: e.Starting || e.Terminating && !v.State.IsFailed() || e.Exempt, BeingReplaced: e.Starting || e.Terminating && !e.LongGracePeriod,
		ServiceIgnoresLabel: e.IsService && !pop.Diversion.CanDivertFrom(p),
		QueueDelay:          queueDelay(s), AnswerTime: answer(e.Observations), Load: load(&e),
	}
	if e.NodeFailed {
		one.FailedNode = e.Node
	}
	if s.AcceptsClients() && (!e.IsService || pop.Diversion.IsRoutable(p)) {
		one.Address = s.Record.Address
	}
	if !s.Live || v.State.IsFailed() {
		one.Sessions = max(0, one.Sessions-s.TakenOverSinceWrite)
	}
	d := j.cfg.Evidence.Directives()[p.Name]
	one.Shedding = d.RefuseNewClients
	before, known := j.runs[p.Name]
	one.SameProcessRunning = p.Running && known && p.Restarts == before
	if d.Drain {
		one.OutOfService = true
		one.Drained = d.Incarnation == s.Record.Incarnation && drained(mine, d.Failover)
	}
	if due, ok := j.cfg.Evidence.PendingFailbacks()[p.Name]; ok {
		if one.FailbackPending = !e.IsService && j.returned(mine, p.Name, due.RecoveredAt, r.World.Now); !one.FailbackPending {
			pop.Paid = append(pop.Paid, p.Name)
		}
	}
	one.AlreadyAdvised = j.advisedOnly(mine, p.Name, s.Record.Incarnation)
	return one
}

// moved tells whether Rollcall has moved the clients of a server: a Failover has taken the server out
// of service and has ended. In mode Advise, a Failover that only advises is enough.
func (j *Judge) moved(mine []*v1alpha1.Failover, server, incarnation string) bool {
	if !j.cfg.Evidence.Directives()[server].Drain {
		return j.advisedOnly(mine, server, incarnation)
	}
	return !slices.ContainsFunc(mine, func(fo *v1alpha1.Failover) bool {
		return fo.Namespace+"/"+fo.Spec.Server == server && !failover.Finished(fo)
	})
}

// drained tells whether a person's Failover has taken a server out of service.
func drained(mine []*v1alpha1.Failover, name string) bool {
	return slices.ContainsFunc(mine, func(fo *v1alpha1.Failover) bool {
		return fo.Namespace+"/"+fo.Name == name && fo.Spec.Reason == v1alpha1.FailoverDrain
	})
}

// returned tells whether a server should still get clients back. It shouldn't if a Failover has sent
// it some since it was put back in service. A finished Failover that existed before this controller
// started may be from an earlier time, so it doesn't count.
func (j *Judge) returned(mine []*v1alpha1.Failover, server string, admitted, now time.Time) bool {
	if now.Sub(admitted) > returnWithin {
		return false
	}
	_, pod, _ := strings.Cut(server, "/")
	return !slices.ContainsFunc(mine, func(fo *v1alpha1.Failover) bool {
		if fo.Spec.Reason != v1alpha1.FailoverReturned ||
			!slices.ContainsFunc(fo.Spec.Targets, func(t v1alpha1.FailoverTarget) bool { return t.Server == pod }) {
			return false
		}
		seen := j.cfg.Failovers.Seen(fo)
		return !failover.Finished(fo) || seen.After(j.started) && !seen.Before(admitted)
	})
}

// advisedOnly tells whether the last Failover of a server only advised, and the server has failed
// ever since.
func (j *Judge) advisedOnly(mine []*v1alpha1.Failover, server, incarnation string) bool {
	var newest *v1alpha1.Failover
	for _, fo := range mine {
		if fo.Spec.Incarnation == incarnation && fo.Namespace+"/"+fo.Spec.Server == server &&
			(newest == nil || fo.CreationTimestamp.After(newest.CreationTimestamp.Time)) {
			newest = fo
		}
	}
	return newest != nil && failover.Outcome(newest) == v1alpha1.ReasonAdvised && j.cfg.Failovers.Seen(newest).After(j.alive[server])
}

// inProgress describes a Failover for package plan.
func inProgress(r *Result, fo *v1alpha1.Failover, seen time.Time) plan.ActiveFailover {
	a := plan.ActiveFailover{
		Name: fo.Name, Server: fo.Namespace + "/" + fo.Spec.Server,
		Reason: string(fo.Spec.Reason), StartedAt: seen,
		PendingClients: int(fo.Status.Pending),
	}
	switch failover.Outcome(fo) {
	case "":
		a.PendingClients = int(fo.Spec.Clients)
	case v1alpha1.ReasonPending, v1alpha1.ReasonNoHeadroom:
		a.Waiting = true
	}
	for _, t := range fo.Spec.Targets {
		name := fo.Namespace + "/" + t.Server
		a.Targets = append(a.Targets, plan.MoveTarget{Server: name, Address: r.Servers[name].Record.Address, Weight: int(t.Weight)})
	}
	return a
}
