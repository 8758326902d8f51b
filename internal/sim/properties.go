package sim

import (
	"fmt"
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// Property is a guarantee that Rollcall must keep under any fault.
type Property string

// These properties are checked during the whole run.
const (
	PropertyTwoSources      Property = "a server is taken out of service only if two independent observers agree"
	PropertyBrakeHolds      Property = "nothing happens while failover is stopped"
	PropertyFewOutOfService Property = "at most 10 % of the servers are out of service, without old failures"
	PropertyHalfInService   Property = "no Failover begins once half of the servers are out of service"
	PropertyBelowCapacity   Property = "no server gets more clients than it can take"
	PropertyNotMovedTwice   Property = "no client has to move twice within 30s without another fault"
	PropertyNoFalseOffline  Property = "no running client is marked offline"
)

// These properties are checked once all faults have been over for a while.
const (
	PropertyFailoversEnd Property = "every Failover ends"
	PropertyAllOnline    Property = "every client is online again"
	PropertyLoadEven     Property = "every server has about the same number of clients"
)

// Properties lists every Property.
var Properties = []Property{PropertyTwoSources, PropertyBrakeHolds, PropertyFewOutOfService, PropertyHalfInService, PropertyBelowCapacity, PropertyNotMovedTwice, PropertyNoFalseOffline, PropertyFailoversEnd, PropertyAllOnline, PropertyLoadEven}

// checkFinalState checks what must hold once all faults have been over for a while.
func (o *runChecker) checkFinalState() {
	lost, unfinished, _ := o.cluster.finalCounts()
	if unfinished > 0 {
		o.noteViolation(PropertyFailoversEnd, fmt.Sprintf("%d haven't", unfinished))
	}
	if lost > 0 {
		o.noteViolation(PropertyAllOnline, fmt.Sprintf("%d aren't", lost))
	}
	loads, total := make([]int, len(o.cluster.servers)), 0
	for _, c := range o.cluster.clients {
		if c.state == clientOnline && !c.offline {
			loads[c.server]++
			total++
		}
	}
	// The controller doesn't rebalance small differences in load, so they are tolerated here.
	mean := float64(total) / float64(len(loads))
	if over := float64(slices.Max(loads)) - max(plan.MaxLoadRatioAfterFailure*mean, mean+plan.MinRebalanceExcess); over > 0 {
		o.noteViolation(PropertyLoadEven, fmt.Sprintf("one has %.0f clients too many", over))
	}
}

// checkNewFailover checks a Failover that the controller is about to create.
func (o *runChecker) checkNewFailover(r *judge.Result, fo *v1alpha1.Failover) {
	server := o.cluster.serverIndex[fo.Namespace+"/"+fo.Spec.Server]
	label := map[v1alpha1.FailoverReason]string{v1alpha1.FailoverReturned: "clients return", v1alpha1.FailoverRebalance: "load balanced"}[fo.Spec.Reason]
	o.plot.addNote(label, "Failover of %s begins: %s", serverName(server), fo.Spec.Reason)
	pop := r.Group(installation.Namespace, serversPresence)
	if pop.FailoverBrake(r).FailoverStopped {
		o.noteViolation(PropertyBrakeHolds, "the controller creates a Failover")
	}
	if label != "" { // this Failover only balances the load, and the server stays in service
		return
	}
	if !o.hasRecentFault(kindServer, server) {
		o.falseFailovers++
	}
	if v := pop.Judgement.Verdicts[serverName(server)]; !o.cluster.hasTwoSources(server, &v) {
		o.noteViolation(PropertyTwoSources, fmt.Sprintf("only %v do", v.EvidenceSources))
	}
	out, old := 1, 0 // out includes the server of this Failover
	for i, x := range pop.PlanServerStates {
		switch {
		case x.OutOfService && x.Verdict.IsOldFailure:
			old++
		case x.OutOfService || i != server && slices.ContainsFunc(o.cluster.failovers, func(f *trackedFailover) bool { return f.server == i && !f.isFinished() && f.drainsServer() }):
			out++
		}
	}
	if allowed := max(1, len(o.cluster.servers)/10); out > allowed {
		o.noteViolation(PropertyFewOutOfService, fmt.Sprintf("%d are", out))
	}
	if out+old > max(1, len(o.cluster.servers)/2) {
		o.noteViolation(PropertyHalfInService, fmt.Sprintf("%d of %d would be", out+old, len(o.cluster.servers)))
	}
	if !o.targetsHaveRoom(pop, fo) {
		o.noteViolation(PropertyBelowCapacity, fmt.Sprintf("the Failover of %s moves too many", serverName(server)))
	}
}

// targetsHaveRoom reports whether the targets of a Failover can take its clients, together with those of
// Failovers in progress. They must stay below their capacity and below plan.MaxLoadRatio times the mean.
func (o *runChecker) targetsHaveRoom(pop *judge.MemberGroup, fo *v1alpha1.Failover) bool {
	incoming, leaving := map[string]float64{}, map[string]bool{fo.Namespace + "/" + fo.Spec.Server: true}
	for _, a := range pop.ActiveFailovers {
		leaving[a.Server] = leaving[a.Server] || a.Reason != plan.ReasonReturned && a.Reason != plan.ReasonRebalance
		weights := 0
		for _, t := range a.Targets {
			weights += t.Weight
		}
		for _, t := range a.Targets {
			incoming[t.Server] += float64(a.PendingClients*t.Weight) / float64(max(weights, 1))
		}
	}
	byName := map[string]*plan.ServerState{}
	for i := range pop.PlanServerStates {
		byName[pop.PlanServerStates[i].Name] = &pop.PlanServerStates[i]
	}
	clients := float64(byName[fo.Namespace+"/"+fo.Spec.Server].Sessions) // clients that haven't left yet
	total, receivers := clients, 0.0
	for _, x := range byName {
		if x.Verdict.State == verdict.Alive && !x.OutOfService && !x.Exempt && x.Address != "" && max(x.QueueDelay, x.AnswerTime) < o.cluster.cfg.AnswerTime/2 && !leaving[x.Name] {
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
		if receivers == 0 || after > plan.MaxLoadRatio*total/receivers+2 && share > 1 || after > float64(o.cluster.cfg.Capacity)+2 {
			return false
		}
	}
	return true
}

// hasTwoSources reports whether a verdict on a server has two independent sources of evidence. These are a
// severer and an observer, or observers in two zones. If all observers of the server are in one zone, two
// nodes are enough.
func (cl *simCluster) hasTwoSources(server int, v *verdict.Verdict) bool {
	assigned, zones, names := map[string]bool{}, map[int]bool{}, 0
	for _, a := range cl.observers[server] {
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
