package judge

import (
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// Facts are what the next step of a Failover depends on. There are none while the controller
// warms up or etcd doesn't answer.
func (j *Judge) Facts(r *Result, fo *v1alpha1.Failover) (f failover.Facts, known bool) {
	if !r.World.WarmedUp || r.World.StoreUnavailableFor >= verdict.StoreOutageLimit {
		return f, false
	}
	server := fo.Namespace + "/" + fo.Spec.Server
	f = failover.Facts{
		Now: r.World.Now, Server: r.Servers[server], TakenOver: j.cfg.Evidence.Takeovers, State: verdict.Unknown, Severed: fo.Status.Severed,
	}
	if d, ok := j.cfg.Evidence.Directives()[server]; ok && !d.RefuseNewClients {
		f.Directive = &d
	}
	pop := r.Of(fo.Namespace, fo.Spec.Presence)
	if pop == nil || pop.Subject != v1alpha1.SubjectServers || pop.RejectReason != "" {
		f.Forbidden = fmt.Sprintf("Namespace %s has no Presence %q for servers, or Rollcall doesn't apply it.", fo.Namespace, fo.Spec.Presence)
		return f, true
	}
	policy := pop.Presence.Spec.Servers.Failover
	f.Mode, f.Rate = policy.Mode, float64(policy.ClientsPerSecond)
	v := pop.Judgement.Verdicts[server]
	f.State, f.Proven = v.State, v.Proven
	rebalance := pop.Presence.Spec.Servers.Rebalance
	if fo.Trims() {
		f.Mode, f.Surplus = v1alpha1.ModeAutomatic, pop.surplus(r, j.cfg.Failovers.Creating())
		if rebalance != nil {
			f.Rate = float64(rebalance.ClientsPerSecond)
		}
	}
	f.Plan = failover.Plan{Policy: pop.plans, Brake: pop.Brake(r), Fleet: pop.Fleet, Active: pop.Active}
	pod, exists := r.Pod(server)
	diverted, out := true, pod.AcceptingValue == "false"
	if !pop.Presence.Spec.Servers.Probe.Heartbeats() {
		f.Service, f.NodeSweep = pop.service(server), j.cfg.Failovers.SweepOf(r.NodeFailovers, types.UID(fo.Spec.Incarnation))
		diverted, out = pop.Diversion.CanDivertFrom(pod), pop.Diversion.IsOutOfService(pod, j.cfg.Endpoints)
	}
	if exists && (!pod.Terminating || pod.HasLongGracePeriod) {
		f.Sever = failover.Severing{
			Policy: policy.Sever, Installation: j.cfg.Installation.Namespace, Port: pop.Presence.Spec.Servers.Port,
			Node: pod.Node, PodUID: pod.UID, Divert: pop.Diversion.Mode, Out: out,
			After: pop.SeverAfter(v), Stalled: v.StalledSince, ByMetrics: v.Reason == verdict.ReasonStalled, Restarts: policy.Restart != nil,
			Progresses: failover.Progresses(fo), NodeFailed: r.Outages[pod.Node].Cause != "",
		}
	}
	_, paused := pop.Presence.Annotations[v1alpha1.PausedAnnotation]
	begun := failover.Begun(fo)
	switch {
	case r.Pause != nil:
		f.Forbidden = strings.TrimSuffix(fmt.Sprintf("Rollcall is paused by %s: %s", r.Pause.PausedBy, r.Pause.Reason), ": ") + "."
	case paused:
		f.Forbidden = "The Presence is paused. To end this, run: kubectl presence resume " + pop.Presence.Name + " -n " + pop.Presence.Namespace
	case exists && pod.Paused:
		f.Forbidden = "The server is paused. To end this, run: kubectl presence resume pod/" + fo.Spec.Server + " -n " + fo.Namespace
	case !exists && !begun:
		f.Forbidden = "The Presence selects no pod of this name."
	case fo.Trims() && f.Service == nil:
		f.Forbidden = "spec.keep doesn't work for heartbeat servers. Remove it."
	case fo.Trims() && fo.Spec.Reason == v1alpha1.FailoverRebalance && (rebalance == nil || rebalance.Mode != v1alpha1.ModeAutomatic):
		f.Forbidden = "The Presence no longer has servers.rebalance.mode Automatic."
	case !diverted && !begun && !fo.Trims():
		_, _, f.Forbidden = pop.Diversion.Condition()
	case failover.Drains(fo) && !begun:
		if o := older(r.Failovers, fo); o != "" {
			f.Forbidden = "Failover " + o + " is moving the clients of this server already."
		}
	}
	// Before a Failover has begun, the directive may belong to an earlier Failover with the same
	// name.
	if f.Forbidden == "" && (f.Directive == nil || f.Directive.Failover != fo.Namespace+"/"+fo.Name || !begun) {
		f.Choice = choose(r, pop, fo)
	}
	return f, true
}

// older returns the name of an earlier Failover that is taking the same server out of service, or
// "".
func older(all []*v1alpha1.Failover, fo *v1alpha1.Failover) string {
	for _, o := range all {
		if o.Namespace != fo.Namespace || o.Spec.Server != fo.Spec.Server || o.UID == fo.UID || failover.Finished(o) || !failover.Drains(o) {
			continue
		}
		before := o.CreationTimestamp.Compare(fo.CreationTimestamp.Time)
		if failover.Begun(o) || before < 0 || before == 0 && o.Name < fo.Name {
			return o.Name
		}
	}
	return ""
}

// choose returns the servers that receive the clients of a Failover now. These are the targets in
// its spec or, if none of them can receive any, the servers that the plan finds.
func choose(r *Result, pop *Population, fo *v1alpha1.Failover) failover.Choice {
	server := fo.Namespace + "/" + fo.Spec.Server
	clients := int(fo.Spec.Clients)
	if clients == 0 {
		clients = r.Servers[server].Record.TotalSessions()
	}
	if fo.Spec.Count != nil {
		clients = int(*fo.Spec.Count)
	}
	named := failover.Choice{
		Rate:      pop.plans.InitialRate(string(fo.Spec.Reason)),
		FirstWave: max(1, clients*plan.FirstWavePercent/100),
	}
	for _, t := range fo.Spec.Targets {
		name := fo.Namespace + "/" + t.Server
		if s := r.Servers[name]; s.AcceptsClients() && t.Weight > 0 {
			named.Targets = append(named.Targets, plan.MoveTarget{Server: name, Address: s.Record.Address, Weight: int(t.Weight)})
		}
	}
	if len(named.Targets) > 0 {
		return named
	}
	fleet := slices.Clone(pop.Fleet)
	for i := range fleet {
		if fleet[i].Name == server {
			fleet[i].Sessions = clients
		}
	}
	m, blocked := plan.DrainMove(pop.plans, server, fleet, pop.Active)
	return failover.Choice{Targets: m.Targets, Rate: m.Rate, FirstWave: m.FirstWaveSize, Blocked: blocked}
}

// service counts the connections of a server and of the others of its Presence.
func (p *Population) service(server string) *failover.Service {
	s := &failover.Service{Left: -1}
	for name, e := range p.Evidence {
		switch {
		case name == server && e.Kernel.Online:
			s.Left = e.Kernel.Connections
		case name != server && e.Kernel.Connections > 0:
			s.Elsewhere += e.Kernel.Connections
		}
	}
	return s
}
