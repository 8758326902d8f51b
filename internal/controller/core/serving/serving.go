// Package serving takes servers out of service and puts them back. It decides on the annotations of
// EndpointSlices, on the label that Services select, on the readiness gate, and on directives that are no
// longer needed. All of it follows from what is in etcd and from the Failovers, so any leader can go on.
package serving

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// Workloads say whether a workload's selector requires the label AcceptingLabel. read is false
// while that isn't known.
type Workloads interface {
	Binds(uid types.UID) (binds, read bool)
}

// State is what a decision depends on.
type State struct {
	Result *judge.Result
	// Directives are the directives in etcd. Draining are those that are being written there.
	Directives, Draining map[string]record.Directive
	Creating             []plan.ActiveFailover
	Workloads            Workloads
	Endpoints            *cluster.EndpointSlices
	// OnFailedNodes are more pods that each slice must name, whether or not a Presence selects them.
	OnFailedNodes map[*discoveryv1.EndpointSlice][]types.UID
	// Installation is the namespace of this installation.
	Installation string
	// MayGate tells that the controller may write the status of pods.
	MayGate bool
	// Exists tells whether there is a Failover, of this installation or another.
	Exists func(types.NamespacedName) bool
}

// Keeper remembers which pods stay in service because their Service has no others.
type Keeper struct {
	stay map[types.NamespacedName][]string `snapshot:"stay"` // by Presence
}

// NeedsGates tells whether any Presence uses readiness gates. Pods can have the gate before
// failover.divert says so, and keep it afterwards.
func NeedsGates(r *judge.Result) bool {
	for _, pop := range r.Groups {
		if pop.Diversion.Mode == v1alpha1.DivertReadinessGate || slices.ContainsFunc(pop.Pods, func(p cluster.Pod) bool { return p.HasGate }) {
			return true
		}
	}
	return false
}

// Decide returns what to change now.
func (k *Keeper) Decide(s State) (effects []effect.Effect) {
	r := s.Result
	out, leaving := s.out(), s.leaving()
	for _, pop := range r.Groups {
		for _, server := range pop.Decision.ReliefServers {
			delete(out, server)
			delete(leaving, server)
		}
	}
	stay := map[types.NamespacedName][]string{}
	effects, last := s.endpoints(out, leaving)
	for key, pop := range r.Groups {
		effects = append(effects, labels(pop, out, leaving, s.Workloads)...)
		var changes []effect.Effect
		var kept []string
		if s.MayGate {
			changes, kept = gates(pop.Diversion, pop.Pods, out, leaving)
		}
		effects = append(effects, changes...)
		for _, pod := range pop.Pods {
			if last[pod.UID] && !pop.Diversion.IsOutOfService(pod, s.Endpoints) {
				kept = append(kept, pod.Name)
			}
		}
		if len(kept) > 0 {
			if stay[key] = kept; !slices.Equal(kept, k.stay[key]) {
				effects = append(effects, stays(pop.Presence, kept))
			}
		}
		for _, server := range pop.Decision.ReadmitServers {
			if d, ok := s.Directives[server]; ok {
				effects = append(effects, effect.DeleteDirective{Server: server, Failover: d.Failover, Reason: "the server may serve again"})
			}
		}
		if pod, ok := r.Pod(pop.Decision.RestartServer); ok && s.evictable(pop.Diversion, pod, out[pod.Name]) {
			effects = append(effects, effect.EvictPod{Server: pod.Name, UID: pod.UID, Presence: effect.RefOf("Presence", pop.Presence)})
		}
	}
	k.stay = stay
	effects = append(effects, s.ended()...)
	return append(effects, s.shed()...)
}

// out are the servers that a directive takes out of service.
func (s State) out() map[string]bool {
	out := map[string]bool{}
	for server, d := range s.Directives {
		if d.Drain {
			out[server] = true
		}
	}
	for server := range s.Draining {
		out[server] = true
	}
	return out
}

// leaving are the servers that a Failover is about to take out of service.
func (s State) leaving() map[string]bool {
	leaving := map[string]bool{}
	for _, fo := range s.Result.Failovers {
		if failover.Drains(fo) && !failover.Finished(fo) {
			leaving[fo.Namespace+"/"+fo.Spec.Server] = true
		}
	}
	for _, a := range s.Creating {
		leaving[a.Server] = true
	}
	return leaving
}

// labels sets the label of each pod to "false" while the pod is out of service, and otherwise to
// "true". A pod that was created without the label never gets it.
func labels(pop *judge.MemberGroup, out, leaving map[string]bool, workloads Workloads) (effects []effect.Effect) {
	byLabel := pop.Diversion.UsesLabel()
	for _, pod := range pop.Pods {
		switch {
		case !pod.HasAcceptingLabel || pod.Terminating && !pod.HasLongGracePeriod:
		case out[pod.Name] && pod.AcceptingValue != "false" && byLabel && detachable(pod, workloads):
			effects = append(effects, effect.SetAcceptingLabel{Server: pod.Name, UID: pod.UID, Value: "false"})
		case !out[pod.Name] && !leaving[pod.Name] && pod.AcceptingValue == "false":
			effects = append(effects, effect.SetAcceptingLabel{Server: pod.Name, UID: pod.UID, Value: "true"})
		}
	}
	return effects
}

// detachable tells whether the workload of a pod keeps the pod when the label becomes "false".
// Otherwise the workload would start another pod, and delete a healthy one later.
func detachable(pod cluster.Pod, workloads Workloads) bool {
	if pod.Owner.UID == "" {
		return true
	}
	binds, read := workloads.Binds(pod.Owner.UID)
	return read && !binds
}

// gates sets the condition of each pod with the readiness gate. It is False while the pod is out
// of service. kept are the pods that stay in service, because one of their Services would have no
// other pod. New pods get the condition from the controller's Starter.
func gates(d cluster.Diversion, pods []cluster.Pod, out, leaving map[string]bool) (effects []effect.Effect, kept []string) {
	in := map[string]bool{}
	for _, p := range pods {
		if p.Ready && !p.Terminating && p.GateStatus != corev1.ConditionFalse && !out[p.Name] {
			in[p.Name] = true
		}
	}
	for _, p := range pods {
		switch {
		case !p.HasGate || p.Terminating && !p.HasLongGracePeriod:
		case out[p.Name] && d.Mode == v1alpha1.DivertReadinessGate && p.GateStatus != corev1.ConditionFalse:
			if !spared(d.PodsByService, p.Name, in) {
				kept = append(kept, p.Name)
				continue
			}
			effects = append(effects, effect.SetReadinessGate{Server: p.Name, UID: p.UID, Status: corev1.ConditionFalse})
		case !out[p.Name] && !leaving[p.Name] && p.GateStatus == corev1.ConditionFalse:
			effects = append(effects, effect.SetReadinessGate{Server: p.Name, UID: p.UID, Status: corev1.ConditionTrue})
		}
	}
	return effects, kept
}

// spared tells whether a pod can be taken out of service: every Service that routes to it has
// another pod in service.
func spared(services map[string][]string, pod string, in map[string]bool) bool {
	for _, pods := range services {
		if slices.Contains(pods, pod) && !slices.ContainsFunc(pods, func(p string) bool { return p != pod && in[p] }) {
			return false
		}
	}
	return true
}

// stays announces that pods stay in service.
func stays(presence *v1alpha1.Presence, kept []string) effect.Event {
	return effect.Event{
		Regarding: effect.RefOf("Presence", presence), Type: corev1.EventTypeWarning, Reason: "ServerStays", Action: "Divert",
		Note: "Failed, but still in service, because one of their Services or EndpointSlices has no other ready pod: " + strings.Join(kept[:min(len(kept), 5)], ", "),
	}
}

// evictable tells whether a pod may be evicted. A pod that should be out of service may not while it is
// the last endpoint of a Service.
func (s State) evictable(d cluster.Diversion, pod cluster.Pod, out bool) bool {
	switch {
	case pod.Terminating:
		return false
	case out && d.Mode == v1alpha1.DivertEndpointSlice:
		return d.IsOutOfService(pod, s.Endpoints)
	case out && d.Mode == v1alpha1.DivertReadinessGate:
		return pod.GateStatus == corev1.ConditionFalse
	}
	return true
}

// ended withdraws directives whose Failover was deleted, which cancels it, and directives whose
// pod is gone.
func (s State) ended() (effects []effect.Effect) {
	ours := map[string]*v1alpha1.Failover{}
	for _, fo := range s.Result.Failovers {
		ours[fo.Namespace+"/"+fo.Name] = fo
	}
	for server, d := range s.Directives {
		if d.RefuseNewClients {
			continue // no Failover belongs to it
		}
		fo := ours[d.Failover]
		pod, selected := s.Result.Pod(server)
		switch {
		case fo == nil:
			namespace, name, _ := strings.Cut(d.Failover, "/")
			effects = append(effects, effect.DeleteDirective{
				Server: server, Failover: d.Failover, Reason: "its Failover was deleted",
				VerifyFailoverGone: !s.Exists(types.NamespacedName{Namespace: namespace, Name: name}),
			})
		case failover.Finished(fo) && (!selected || pod.IsForeignIncarnation(d.Incarnation) && (pod.HasGate || s.inSlices(fo))):
			// A new pod with the readiness gate can't become ready before the directive is gone. In
			// EndpointSlices, a new pod is in service from the start.
			effects = append(effects, effect.DeleteDirective{Server: server, Failover: d.Failover, Reason: "its pod is gone"})
		}
	}
	return effects
}

// inSlices tells whether the server of a Failover is taken out of service in its EndpointSlices.
func (s State) inSlices(fo *v1alpha1.Failover) bool {
	pop := s.Result.Group(fo.Namespace, fo.Spec.Presence)
	return pop != nil && pop.Diversion.Mode == v1alpha1.DivertEndpointSlice
}

// shed makes overloaded servers refuse new clients while no other server has room for the
// clients that they have. No client is moved, so there is no Failover. Meanwhile, the condition
// Frozen has the reason NoHeadroom.
func (s State) shed() (effects []effect.Effect) {
	wanted := map[string]bool{}
	for _, pop := range s.Result.Groups {
		for _, shed := range pop.Decision.ShedOrders {
			wanted[shed.Server] = true
			d, exists := s.Directives[shed.Server]
			want := record.Directive{Incarnation: shed.Incarnation, RefuseNewClients: true, RetryAfter: int(shed.RetryAfter.Milliseconds())}
			if exists && (!d.RefuseNewClients || d.Incarnation == want.Incarnation && d.RetryAfter == want.RetryAfter) {
				continue
			}
			effects = append(effects, effect.PutDirective{Server: shed.Server, Directive: want})
		}
	}
	for server, d := range s.Directives {
		if d.RefuseNewClients && !wanted[server] {
			effects = append(effects, effect.DeleteDirective{Server: server, Reason: "the server accepts new clients again"})
		}
	}
	return effects
}

// Evicted returns the Event that announces an eviction.
func Evicted(e effect.EvictPod) effect.Event {
	namespace, name, _ := strings.Cut(e.Server, "/")
	return effect.Event{
		Regarding: e.Presence, Related: effect.ObjectRef{Kind: "Pod", Namespace: namespace, Name: name, UID: e.UID},
		Type: corev1.EventTypeWarning, Reason: "ServerEvicted", Action: "Restart",
		Note: name + " was evicted: it hung for failover.restart.after",
	}
}
