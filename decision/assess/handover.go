package assess

import (
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// planHandovers chooses the pod that receives the unread requests of hung pods, and stores the choice in
// group.Handovers. failovers are all Failovers of the Presence.
func (a *podAssessor) planHandovers(failovers []*v1alpha1.Failover) {
	r, group := a.result, a.group
	// Only the leader chooses a receiver, because a standby could choose a different one.
	if !group.HandsOver() || !a.input.IsLeader {
		return
	}
	last := a.lastHandovers()
	if last.Receiver.UID == "" {
		last = group.storedHandovers(r, failovers)
	}
	group.Handovers = last.Next(r.Controller.Now, group.handoverPods(r, failovers), policy.HandoverPeers(group.HandsOverToLastPod()))
	group.Judgement.RecheckAt = timing.Earliest(group.Judgement.RecheckAt, group.Handovers.EndsAt)
}

func (a *podAssessor) lastHandovers() policy.Handovers {
	if before := a.lastResult.Groups[a.group.Key()]; before != nil {
		return before.Handovers
	}
	return policy.Handovers{}
}

// HandsOver reports whether the Presence asks for handovers.
func (g *MemberGroup) HandsOver() bool {
	spec := g.Presence.Spec.Servers
	return spec != nil && spec.Failover.HandsOver() && !spec.Probe.Heartbeats()
}

// HandsOverToLastPod reports whether the last pod that works may be the receiver.
func (g *MemberGroup) HandsOverToLastPod() bool {
	return g.HandsOver() && g.Presence.Spec.Servers.Failover.HandoverToLastPod
}

// storedHandovers rebuilds the state of the handovers from status.handover of the Failovers. A new leader thus
// keeps the receiver that an earlier leader has chosen, and knows whether that receiver has failed.
func (g *MemberGroup) storedHandovers(r *Result, failovers []*v1alpha1.Failover) (h policy.Handovers) {
	for _, fo := range failovers {
		stored := fo.Status.Handover
		if stored.Receiver == "" {
			continue
		}
		pod := fo.Namespace + "/" + fo.Spec.Server
		isRecent := fo.Status.CompletedAt == nil || r.Controller.Now.Sub(fo.Status.CompletedAt.Time) < policy.ReceiverWatch
		isStillFailed := r.Directives[pod].Failover == fo.Namespace+"/"+fo.Name && g.Judgement.Verdicts[pod].State.IsFailed()
		receiver := policy.PodRun{PodName: stored.Receiver, UID: string(stored.ReceiverUID), Restarts: stored.ReceiverRestarts}
		if stored.ReceiverFailed && (isRecent || isStillFailed) {
			return policy.Handovers{Receiver: receiver, Obstacle: policy.ReceiverFailed}
		}
		if isRecent {
			h.Receiver = receiver
		}
	}
	return h
}

// handoverPods describes each pod of the group for the choice of a receiver. A source is a pod whose requests need
// a receiver, because it has a running Failover that may hand them over.
func (g *MemberGroup) handoverPods(r *Result, failovers []*v1alpha1.Failover) []policy.HandoverPod {
	isSource := map[string]bool{}
	for _, fo := range failovers {
		if g.mayHandOver(fo) && !failover.IsFinished(fo) {
			isSource[fo.Namespace+"/"+fo.Spec.Server] = true
		}
	}
	sharedServices := map[string]int{}
	for _, members := range g.Diversion.PodsByService {
		if slices.ContainsFunc(members, func(name string) bool { return isSource[name] }) {
			for _, name := range members {
				sharedServices[name]++
			}
		}
	}
	zoneOf := func(p cluster.Pod) string { return r.Inventory.Nodes[p.Node].Zone }
	sourcesByZone, sourcesByNode := map[string]int{}, map[string]int{}
	isKeyOfSource, isAccountOfSource := map[uint64]bool{}, map[string]bool{}
	for _, p := range g.Pods {
		if isSource[p.Name] {
			sourcesByZone[zoneOf(p)]++
			sourcesByNode[p.Node]++
			isKeyOfSource[p.PolicyKey], isAccountOfSource[p.ServiceAccount] = true, true
		}
	}
	all := make([]policy.HandoverPod, 0, len(g.Pods))
	for _, p := range g.Pods {
		v, kernel := g.Judgement.Verdicts[p.Name], g.Evidence[p.Name].Kernel
		_, name, _ := strings.Cut(p.Name, "/")
		isInService := p.Ready && !p.Terminating && !r.Directives[p.Name].Drain
		hasHungProcess := kernel.StuckConnections(r.Controller.Now).Process != ""
		all = append(all, policy.HandoverPod{
			PodName: name, UID: string(p.UID), Restarts: p.Restarts,
			Works:                v.State == verdict.Alive && isInService && !readsNothing(kernel) && !failsMostRequests(kernel) && v.LooksBrokenSinceMillis == 0,
			HasFailed:            v.State.IsFailed() || v.StateWithoutExemption.IsFailed() || hasHungProcess,
			IsSource:             isSource[p.Name],
			HasOtherAccount:      !isAccountOfSource[p.ServiceAccount],
			MayHaveOtherPolicies: !isKeyOfSource[p.PolicyKey],
			SharedServices:       sharedServices[p.Name],
			SharedZones:          sourcesByZone[zoneOf(p)],
			SharedNodes:          sourcesByNode[p.Node],
			Locality:             g.locality(),
			Connections:          kernel.Connections,
		})
	}
	return all
}

func (g *MemberGroup) locality() policy.Locality {
	switch d := &g.Diversion; {
	case d.LocalPolicyService != "":
		return policy.OnlyNode
	case d.PrefersSameNode:
		return policy.PrefersNode
	case d.TopologyAwareService != "":
		return policy.PrefersZone
	}
	return policy.AnyNode
}

// failsMostRequests needs less evidence than a verdict does, because the pod only loses its place as a receiver. A
// limit for one client says nothing about the requests of the others.
func failsMostRequests(k verdict.KernelObservation) bool {
	const minFailed = 3
	r := &k.Requests
	failed := r.Failed() - r.EmptyCalls() - r.ShedOfOneClient
	return failed >= minFailed && 2*failed > r.Ended-r.ShedOfOneClient
}

func readsNothing(k verdict.KernelObservation) bool {
	return k.Result == string(wire.ProbeInputUnread) || k.Result == string(wire.ProbeAcceptQueueFull)
}

// mayHandOver reports whether a Failover may hand the unread requests of its pod to a receiver. That is the case
// for the Failover of a hang. It can also be the case for another Failover, such as a drain, if the pod begins to
// hang while that Failover runs.
func (g *MemberGroup) mayHandOver(fo *v1alpha1.Failover) bool {
	switch {
	case !g.HandsOver(), fo.Trims(), failover.IsTrial(fo):
		return false
	case fo.Spec.Reason != v1alpha1.FailoverDrain && g.Presence.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic:
		return false
	case g.Diversion.AffinityService != "":
		// With session affinity, a handover sends a request to a pod that lacks the client's session. So it must wait
		// for the deadline, servers.failover.sever.after. A Failover with the reason Overloaded has already waited
		// that long: see keepsSessionsUntil. A user's drain can begin at any time.
		return fo.Spec.Reason == v1alpha1.FailoverOverloaded || g.isManualDrain(fo) && g.isOverloadedPastDeadline(fo.Namespace+"/"+fo.Spec.Server)
	case g.serviceWithAffinity() != "":
		// The pod has a Service with session affinity that keeps routing to it during a Failover. In that case,
		// Failovers start without waiting for the deadline, so none may hand requests over.
		return false
	}
	return failover.IsForHang(fo) || g.Judgement.Verdicts[fo.Namespace+"/"+fo.Spec.Server].State == verdict.Overloaded
}

// mayDrain reports whether a Failover may drain HTTP connections, which tells their clients to send the next
// requests elsewhere. Each Failover that may hand requests over may also do this.
//
// The Failovers of pods that work may drain connections too, if the Presence asks for handovers and no Service has
// session affinity. The clients of such a Service have their sessions in the pod, and would lose them.
func (g *MemberGroup) mayDrain(fo *v1alpha1.Failover) bool {
	return g.mayHandOver(fo) || g.HandsOver() && g.serviceWithAffinity() == "" && (fo.Trims() || fo.Spec.Reason == v1alpha1.FailoverDrain || failover.IsTrial(fo))
}

// serviceWithAffinity returns a Service that binds each client to one pod, or "".
func (g *MemberGroup) serviceWithAffinity() string {
	if d := &g.Diversion; d.AffinityService == "" && len(d.SessionAffinityServices) > 0 {
		return d.SessionAffinityServices[0]
	}
	return g.Diversion.AffinityService
}

// handoverStatus returns status.handover for a running Failover.
func (g *MemberGroup) handoverStatus(fo *v1alpha1.Failover) v1alpha1.HandoverStatus {
	if service := g.serviceWithAffinity(); service != "" && g.HandsOver() && fo.ClosesStuckConnections() {
		return v1alpha1.HandoverStatus{Message: "Service " + g.Diversion.DescribeAffinity(service) + ", so the requests stay with their pod."}
	}
	if !g.mayHandOver(fo) {
		return v1alpha1.HandoverStatus{}
	}
	receiver := g.Handovers.Receiver
	return v1alpha1.HandoverStatus{
		Receiver: receiver.PodName, ReceiverUID: types.UID(receiver.UID), ReceiverRestarts: receiver.Restarts,
		ReceiverFailed: g.Handovers.Obstacle == policy.ReceiverFailed, Message: g.ExplainHandoverObstacle(),
	}
}

// ExplainHandoverObstacle says why no request is handed over now, or returns "".
func (g *MemberGroup) ExplainHandoverObstacle() string {
	switch receiver := g.Handovers.Receiver.PodName; g.Handovers.Obstacle {
	case policy.ReceiverFailed:
		return "Pod " + receiver + " was the receiver of a hung pod's requests, and has stalled or ended, too. " +
			"The requests may be the cause, so Rollcall hands none over until all pods have recovered or are replaced."
	case policy.ReceiverInDoubt:
		return "Handovers wait until their receiver, pod " + receiver + ", is ready and answers."
	case policy.NoLocalPod:
		return "Service " + g.Diversion.LocalPolicyService + " has a traffic policy Local, and no other pod works on the hung pod's node. So Rollcall hands no request over."
	case policy.NoPodWithSameAccount:
		return "No pod that works has the ServiceAccount of the hung pod, so their network policies may differ. Rollcall hands no request over."
	case policy.NoSparePod:
		if g.HandsOverToLastPod() {
			return "No other pod works, so Rollcall hands no request over."
		}
		return "Fewer than two pods work. Rollcall hands no request to the last one without servers.failover.handoverToLastPod."
	}
	return ""
}
