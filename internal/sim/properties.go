package sim

import (
	"fmt"
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// Property is a promise that Rollcall must keep, whatever fails.
type Property string

// These are checked all the time.
const (
	TwoWitnesses   Property = "a server is taken out of service only if two independent observers agree"
	BrakeHolds     Property = "nothing happens while failover is stopped"
	FewOut         Property = "at most 10 % of the servers are out of service, without old failures"
	HalfServe      Property = "no Failover begins once half of the servers are out of service"
	BelowCap       Property = "no server gets more clients than it can take"
	NotMovedTwice  Property = "no client has to move twice within 30s without another fault"
	NoFalseOffline Property = "no running client is marked offline"
)

// These are checked once all faults have been over for a while.
const (
	FailoversEnd Property = "every Failover ends"
	AllOnline    Property = "every client is online again"
	LoadEven     Property = "every server has about the same number of clients"
)

// Properties lists every Property.
var Properties = []Property{TwoWitnesses, BrakeHolds, FewOut, HalfServe, BelowCap, NotMovedTwice, NoFalseOffline, FailoversEnd, AllOnline, LoadEven}

// settled checks what must hold once all faults have been over for a while.
func (o *outcome) settled() {
	lost, unfinished, _ := o.w.balance()
	if unfinished > 0 {
		o.breach(FailoversEnd, fmt.Sprintf("%d haven't", unfinished))
	}
	if lost > 0 {
		o.breach(AllOnline, fmt.Sprintf("%d aren't", lost))
	}
	loads, total := make([]int, len(o.w.servers)), 0
	for _, c := range o.w.clients {
		if c.state == clientOnline && !c.offline {
			loads[c.server]++
			total++
		}
	}
	// The controller doesn't move clients for a smaller difference.
	mean := float64(total) / float64(len(loads))
	if over := float64(slices.Max(loads)) - max(plan.MaxLoadRatioAfterFailure*mean, mean+plan.MinRebalanceExcess); over > 0 {
		o.breach(LoadEven, fmt.Sprintf("one has %.0f clients too many", over))
	}
}

// opened checks a Failover that the controller is about to create.
func (o *outcome) opened(r *judge.Result, fo *v1alpha1.Failover) {
	server := o.w.byName[fo.Namespace+"/"+fo.Spec.Server]
	word := map[v1alpha1.FailoverReason]string{v1alpha1.FailoverReturned: "clients return", v1alpha1.FailoverRebalance: "load balanced"}[fo.Spec.Reason]
	o.plot.note(word, "Failover of %s begins: %s", serverName(server), fo.Spec.Reason)
	pop := r.Group(installation.Namespace, serversName)
	if pop.Brake(r).Frozen {
		o.breach(BrakeHolds, "the controller creates a Failover")
	}
	if word != "" { // this Failover only balances the load, and the server stays in service
		return
	}
	if !o.broken(kindServer, server) {
		o.wrongFailovers++
	}
	if v := pop.Judgement.Verdicts[serverName(server)]; !o.w.witnessed(server, &v) {
		o.breach(TwoWitnesses, fmt.Sprintf("only %v do", v.EvidenceSources))
	}
	out, old := 1, 0 // out includes the server of this Failover
	for i, x := range pop.PlanServers {
		switch {
		case x.OutOfService && x.Verdict.IsOldFailure:
			old++
		case x.OutOfService || i != server && slices.ContainsFunc(o.w.failovers, func(f *failoverObject) bool { return f.server == i && !f.finished() && f.drains() }):
			out++
		}
	}
	if allowed := max(1, len(o.w.servers)/10); out > allowed {
		o.breach(FewOut, fmt.Sprintf("%d are", out))
	}
	if out+old > max(1, len(o.w.servers)/2) {
		o.breach(HalfServe, fmt.Sprintf("%d of %d would be", out+old, len(o.w.servers)))
	}
	if !o.fits(pop, fo) {
		o.breach(BelowCap, fmt.Sprintf("the Failover of %s moves too many", serverName(server)))
	}
}

// fits reports whether the targets of a Failover can take its clients, together with those of Failovers in
// progress. They must stay below their capacity and below MaxOver times the mean.
func (o *outcome) fits(pop *judge.MemberGroup, fo *v1alpha1.Failover) bool {
	coming, leaving := map[string]float64{}, map[string]bool{fo.Namespace + "/" + fo.Spec.Server: true}
	for _, a := range pop.ActiveMoves {
		leaving[a.Server] = leaving[a.Server] || a.Reason != plan.ReasonReturned && a.Reason != plan.ReasonRebalance
		weights := 0
		for _, t := range a.Targets {
			weights += t.Weight
		}
		for _, t := range a.Targets {
			coming[t.Server] += float64(a.PendingClients*t.Weight) / float64(max(weights, 1))
		}
	}
	byName := map[string]*plan.ServerState{}
	for i := range pop.PlanServers {
		byName[pop.PlanServers[i].Name] = &pop.PlanServers[i]
	}
	clients := float64(byName[fo.Namespace+"/"+fo.Spec.Server].Sessions) // clients that haven't left yet
	total, receivers := clients, 0.0
	for _, x := range byName {
		if x.Verdict.State == verdict.Alive && !x.OutOfService && !x.Exempt && x.Address != "" && max(x.QueueDelay, x.AnswerTime) < o.w.set.AnswerTime/2 && !leaving[x.Name] {
			total += float64(x.Sessions) + coming[x.Name]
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
		after := float64(x.Sessions) + share + coming[x.Name]
		if receivers == 0 || after > plan.MaxLoadRatio*total/receivers+2 && share > 1 || after > float64(o.w.set.Capacity)+2 {
			return false
		}
	}
	return true
}

// witnessed reports whether a verdict on a server has two independent witnesses. These are a severer and an
// observer, or observers in two zones. If all observers of the server are in one zone, two nodes are enough.
func (w *world) witnessed(server int, v *verdict.Verdict) bool {
	assigned, zones, names := map[string]bool{}, map[int]bool{}, 0
	for _, a := range w.observers[server] {
		assigned[a.Zone] = true
	}
	for _, x := range v.EvidenceSources {
		var n int
		if _, err := fmt.Sscanf(x, "node-%d", &n); err != nil { // this witness isn't an observer
			return len(v.EvidenceSources) >= 2
		}
		zones[w.net.zone(n)] = true
		names++
	}
	return len(zones) >= 2 || names >= 2 && len(assigned) == 1
}
