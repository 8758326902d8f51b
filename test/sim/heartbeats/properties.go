package heartbeats

import (
	"fmt"
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// Invariant is a guarantee that Rollcall must keep under any fault.
type Invariant string

// These invariants are checked during the whole run.
const (
	InvariantTwoObserversAgree      Invariant = "a server is taken out of service only if two independent observers agree"
	InvariantNoActionWhileFrozen    Invariant = "nothing happens while failover is stopped"
	InvariantFewServersOutOfService Invariant = "at most 10 % of the servers are out of service, without old failures"
	InvariantHalfOfServersInService Invariant = "no Failover begins once half of the servers are out of service"
	InvariantServersBelowCapacity   Invariant = "no server gets more clients than it can take"
	InvariantNoClientMovedTwice     Invariant = "no client has to move twice within 30s without another fault"
	InvariantNoClientFalselyOffline Invariant = "no running client is marked offline"
)

// These invariants are checked once all faults have been over for a while.
const (
	InvariantFailoversFinish  Invariant = "every Failover ends"
	InvariantAllClientsOnline Invariant = "every client is online again"
	InvariantLoadBalanced     Invariant = "every server has about the same number of clients"
)

// Invariants lists every Invariant.
var Invariants = []Invariant{
	InvariantTwoObserversAgree,
	InvariantNoActionWhileFrozen,
	InvariantFewServersOutOfService,
	InvariantHalfOfServersInService,
	InvariantServersBelowCapacity,
	InvariantNoClientMovedTwice,
	InvariantNoClientFalselyOffline,
	InvariantFailoversFinish,
	InvariantAllClientsOnline,
	InvariantLoadBalanced,
}

// checkNewFailover checks a Failover that the controller is about to create.
func (o *runChecker) checkNewFailover(r *assess.Result, fo *v1alpha1.Failover) {
	server := o.cluster.serverIndexByName[fo.Namespace+"/"+fo.Spec.Server]
	label := map[v1alpha1.FailoverReason]string{v1alpha1.FailoverReturned: "clients return", v1alpha1.FailoverRebalance: "load balanced"}[fo.Spec.Reason]
	o.plot.addNote(label, "Failover of %s begins: %s", serverName(server), fo.Spec.Reason)
	pop := r.Group(installation.Namespace, serversPresenceName)
	if pop.FailoverBrake(r).FailoverStopped {
		o.noteViolation(InvariantNoActionWhileFrozen, "the controller creates a Failover")
	}
	if label != "" { // this Failover only balances the load, and the server stays in service
		return
	}
	if !o.hasRecentFault(kindServer, server) {
		o.unnecessaryFailovers++
	}
	if v := pop.Judgement.Verdicts[serverName(server)]; !o.cluster.hasTwoEvidenceSources(server, &v) {
		o.noteViolation(InvariantTwoObserversAgree, fmt.Sprintf("only %v do", v.EvidenceSources))
	}
	out, old := 1, 0 // out starts at 1 to count the server of the new Failover
	for i, x := range pop.PlanPodStates {
		switch {
		case x.OutOfService && x.Verdict.IsOldFailure:
			old++
		case x.OutOfService || i != server && slices.ContainsFunc(o.cluster.failovers,
			func(f *trackedFailover) bool { return f.server == i && !f.isFinished() && f.drainsServer() }):
			out++
		}
	}
	if allowed := max(1, len(o.cluster.servers)/10); out > allowed {
		o.noteViolation(InvariantFewServersOutOfService, fmt.Sprintf("%d are", out))
	}
	if out+old > max(1, len(o.cluster.servers)/2) {
		o.noteViolation(InvariantHalfOfServersInService, fmt.Sprintf("%d of %d would be", out+old, len(o.cluster.servers)))
	}
	if !o.targetsHaveRoom(pop, fo) {
		o.noteViolation(InvariantServersBelowCapacity, fmt.Sprintf("the Failover of %s moves too many", serverName(server)))
	}
}

// targetsHaveRoom reports whether the destination servers of a Failover can take its clients, in addition to
// the clients from Failovers in progress. Each destination must stay below its capacity, and below
// plan.MaxLoadRatio times the mean load.
func (o *runChecker) targetsHaveRoom(pop *assess.MemberGroup, fo *v1alpha1.Failover) bool {
	incoming, leaving := map[string]float64{}, map[string]bool{fo.Namespace + "/" + fo.Spec.Server: true}
	for _, a := range pop.ActiveFailovers {
		leaving[a.Pod] = leaving[a.Pod] || a.Reason != plan.ReasonServerReturned && a.Reason != plan.ReasonRebalance
		weights := 0
		for _, t := range a.Targets {
			weights += t.Weight
		}
		for _, t := range a.Targets {
			incoming[t.Pod] += float64(a.PendingClients*t.Weight) / float64(max(weights, 1))
		}
	}
	byName := map[string]*plan.PodState{}
	for i := range pop.PlanPodStates {
		byName[pop.PlanPodStates[i].Name] = &pop.PlanPodStates[i]
	}
	clients := float64(byName[fo.Namespace+"/"+fo.Spec.Server].Sessions) // clients that haven't left yet
	total, receivers := clients, 0.0
	for _, x := range byName {
		if x.Verdict.State == verdict.Alive && !x.OutOfService && !x.ExemptFromFailover && x.Address != "" &&
			max(x.QueueDelay, x.AnswerTime) < o.cluster.cfg.OverloadAnswerTime/2 && !leaving[x.Name] {
			total += float64(x.Sessions) + incoming[x.Name]
			receivers++
		}
	}
	weights := int32(0)
	for _, t := range fo.Spec.Targets {
		weights += t.Weight
	}
	for _, t := range fo.Spec.Targets {
		x := byName[fo.Namespace+"/"+t.Server]
		share := clients * float64(t.Weight) / float64(weights)
		after := float64(x.Sessions) + share + incoming[x.Name]
		if receivers == 0 || after > plan.MaxLoadRatio*total/receivers+2 && share > 1 || after > float64(o.cluster.cfg.MaxClientsPerServer)+2 {
			return false
		}
	}
	return true
}

// hasTwoEvidenceSources reports whether the controller's verdict on a server rests on two independent
// sources: either an agent and the severer on the server's node, or agents in two zones. If all agents that
// observe the server are in one zone, two different nodes are enough.
func (cl *simCluster) hasTwoEvidenceSources(server int, v *verdict.Verdict) bool {
	assigned, zones, names := map[string]bool{}, map[int]bool{}, 0
	for _, a := range cl.observersByServer[server] {
		assigned[a.Zone] = true
	}
	for _, x := range v.EvidenceSources {
		var n int
		if _, err := fmt.Sscanf(x, "node-%d", &n); err != nil { // this source isn't an observer
			return len(v.EvidenceSources) >= 2
		}
		zones[cl.net.zoneOf(n)] = true
		names++
	}
	return len(zones) >= 2 || names >= 2 && len(assigned) == 1
}
