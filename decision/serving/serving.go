// Package serving takes pods out of service and puts them back. It decides on the annotations of
// EndpointSlices, on the label that Services select, on the readiness gate, and on directives that are no
// longer needed. All decisions follow from etcd, the Failovers and those annotations, so any leader can continue.
// If several nodes fail, their pods leave before a Failover exists, and the annotation is the only record.
// If etcd stays away, there is no leader, and any controller puts the pods back: see PutBackAll.
package serving

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// WorkloadSelectors reports whether a workload's selector requires the label AcceptingLabel. The second
// result is false while that isn't known.
type WorkloadSelectors interface {
	RequiresLabel(uid types.UID) (requiresLabel, isKnown bool)
}

// Input holds the arguments of Reconciler.Decide.
type Input struct {
	Result *assess.Result
	// Directives are the directives that are stored in etcd, by pod. PendingDrains are the
	// directives that take a pod out of service and are still being written to etcd.
	Directives, PendingDrains map[string]record.Directive
	PendingFailovers          []plan.ActiveFailover
	Workloads                 WorkloadSelectors
	Endpoints                 *cluster.EndpointSlices
	// PodsOnFailedNodes lists, for each EndpointSlice, the pods that must be out of service because their
	// node has failed. It includes pods that no Presence selects.
	PodsOnFailedNodes map[*discoveryv1.EndpointSlice][]types.UID
	// InstallationNamespace is the namespace of this installation.
	InstallationNamespace string
	// CanSetReadinessGates is true if the controller may write the status of pods.
	CanSetReadinessGates bool
	// FailoverExists reports whether a Failover with the given name exists, even if it belongs to another
	// Rollcall installation.
	FailoverExists func(types.NamespacedName) bool
}

// Reconciler takes pods out of service and puts them back. It remembers which failed pods stay in service
// because their Service has no others.
type Reconciler struct {
	failedPodsKeptInService map[types.NamespacedName][]string // by Presence
}

// NeedsReadinessGates reports whether any Presence uses readiness gates. Pods can have the gate before failover.divert
// is set to ReadinessGate, and keep it afterwards.
func NeedsReadinessGates(r *assess.Result) bool {
	for _, group := range r.Groups {
		if group.Diversion.DivertMode == v1alpha1.DivertReadinessGate || group.HasReadinessGates() {
			return true
		}
	}
	return false
}

// Decide returns the effects that take failed pods out of service, put recovered pods back, and delete
// directives that are no longer needed.
func (rec *Reconciler) Decide(in Input) (effects []effect.Effect) {
	r := in.Result
	drained, aboutToDrain := in.drainedPods(), in.podsAboutToDrain()
	retainedByPresence := map[types.NamespacedName][]string{}
	effects, lastEndpoints := in.syncEndpointSlices(drained, aboutToDrain)
	for key, group := range r.Groups {
		if group.IsQuiet() && len(drained)+len(aboutToDrain)+len(lastEndpoints) == 0 {
			continue
		}
		effects = append(effects, syncAcceptingLabels(group, drained, aboutToDrain, in.Workloads)...)
		var changes []effect.Effect
		var retained []string
		if in.CanSetReadinessGates {
			changes, retained = syncReadinessGates(group.Diversion, group.Pods, drained, aboutToDrain)
		}
		effects = append(effects, changes...)
		for _, pod := range group.Pods {
			if lastEndpoints[pod.UID] && !group.Diversion.IsOutOfService(pod, in.Endpoints) {
				retained = append(retained, pod.Name)
			}
		}
		if len(retained) > 0 {
			retainedByPresence[key] = retained
			if !slices.Equal(retained, rec.failedPodsKeptInService[key]) {
				effects = append(effects, keptInServiceEvent(group.Presence, retained))
			}
		}
		for _, pod := range group.PlanDecision.PodsToReadmit {
			if d, ok := in.Directives[pod]; ok {
				effects = append(effects, effect.DeleteDirective{Pod: pod, FailoverName: d.Failover, Reason: "the server may serve again"})
			}
		}
		if pod, ok := r.Pod(group.PlanDecision.PodToRestart); ok {
			if group.PlanDecision.InServiceRestart.Pod == pod.Name || in.canEvict(group.Diversion, pod, drained[pod.Name]) {
				effects = append(effects, effect.EvictPod{Pod: pod.Name, UID: pod.UID, Presence: effect.RefOf("Presence", group.Presence), IsCounted: group.Evidence[pod.Name].IsServicePod})
			}
		}
	}
	rec.failedPodsKeptInService = retainedByPresence
	effects = append(effects, in.deleteStaleDirectives()...)
	return append(effects, in.syncLoadShedding()...)
}

// hasDrainOrder reports whether a pod has a directive that takes it out of service, or is getting one.
func (in Input) hasDrainOrder(pod string) bool {
	return in.Directives[pod].Drain || in.PendingDrains[pod].Drain
}

// drainedPods returns the pods that must be out of service. Only a directive takes a pod out, because it
// outlasts the leader. From then on, the planner says whether a pod gets clients.
func (in Input) drainedPods() map[string]bool {
	drained := map[string]bool{}
	for _, directives := range []map[string]record.Directive{in.Directives, in.PendingDrains} {
		for pod, d := range directives {
			if d.Drain && !in.Result.GetsClientsDespiteDirective(pod) {
				drained[pod] = true
			}
		}
	}
	return drained
}

// podsAboutToDrain returns the pods that a Failover is about to take out of service.
func (in Input) podsAboutToDrain() map[string]bool {
	aboutToDrain := map[string]bool{}
	add := func(pod string) {
		if !in.hasDrainOrder(pod) {
			aboutToDrain[pod] = true
		}
	}
	for _, fo := range in.Result.RecentFailovers {
		if failover.DrainsPod(fo) && !failover.IsFinished(fo) {
			add(fo.Namespace + "/" + fo.Spec.Server)
		}
	}
	for _, a := range in.PendingFailovers {
		add(a.Pod)
	}
	return aboutToDrain
}

// syncAcceptingLabels sets AcceptingLabel to "false" on pods that are out of service, and back to "true" on
// the other pods. It never adds the label to a pod that lacks it.
func syncAcceptingLabels(group *assess.MemberGroup, drained, aboutToDrain map[string]bool, workloads WorkloadSelectors) (effects []effect.Effect) {
	byLabel := group.Diversion.UsesAcceptingLabel()
	for _, pod := range group.Pods {
		switch {
		case !pod.HasAcceptingLabel || pod.Terminating && !pod.HasLongGracePeriod:
		case drained[pod.Name] && pod.AcceptingLabelValue != "false" && byLabel && canChangeLabel(pod, workloads):
			effects = append(effects, effect.SetAcceptingLabel{Pod: pod.Name, UID: pod.UID, Value: "false"})
		case !drained[pod.Name] && !aboutToDrain[pod.Name] && pod.AcceptingLabelValue == "false":
			effects = append(effects, effect.SetAcceptingLabel{Pod: pod.Name, UID: pod.UID, Value: "true"})
		}
	}
	return effects
}

// canChangeLabel reports whether AcceptingLabel can be set to "false" without removing the pod from its
// workload. If the workload's selector required the label, the workload would start another pod, and later
// delete a healthy one.
func canChangeLabel(pod cluster.Pod, workloads WorkloadSelectors) bool {
	if pod.Owner.UID == "" {
		return true
	}
	requiresLabel, known := workloads.RequiresLabel(pod.Owner.UID)
	return known && !requiresLabel
}

// syncReadinessGates sets the condition of Rollcall's readiness gate to False on pods that are out of
// service, and back to True on the other pods. retained are the failed pods that stay in service, because one
// of their Services has no other pod. Package controllers sets the initial condition of new pods.
func syncReadinessGates(d cluster.Diversion, pods []cluster.Pod, drained, aboutToDrain map[string]bool) (effects []effect.Effect, retained []string) {
	inService := map[string]bool{}
	for _, p := range pods {
		if p.Ready && !p.Terminating && p.ReadinessGateStatus != corev1.ConditionFalse && !drained[p.Name] {
			inService[p.Name] = true
		}
	}
	for _, p := range pods {
		switch {
		case !p.HasReadinessGate || p.Terminating && !p.HasLongGracePeriod:
		case drained[p.Name] && d.DivertMode == v1alpha1.DivertReadinessGate && p.ReadinessGateStatus != corev1.ConditionFalse:
			if !hasOtherEndpoints(d.PodsByService, p.Name, inService) {
				retained = append(retained, p.Name)
				continue
			}
			effects = append(effects, effect.SetReadinessGate{Pod: p.Name, UID: p.UID, Status: corev1.ConditionFalse})
		case !drained[p.Name] && !aboutToDrain[p.Name] && p.ReadinessGateStatus == corev1.ConditionFalse:
			effects = append(effects, effect.SetReadinessGate{Pod: p.Name, UID: p.UID, Status: corev1.ConditionTrue})
		}
	}
	return effects, retained
}

// hasOtherEndpoints reports whether every Service that routes to a pod has another pod in service.
func hasOtherEndpoints(services map[string][]string, pod string, inService map[string]bool) bool {
	for _, pods := range services {
		if slices.Contains(pods, pod) && !slices.ContainsFunc(pods, func(p string) bool { return p != pod && inService[p] }) {
			return false
		}
	}
	return true
}

// keptInServiceEvent returns the Event that announces that failed pods stay in service.
func keptInServiceEvent(presence *v1alpha1.Presence, retained []string) effect.Event {
	return effect.Event{
		Regarding: effect.RefOf("Presence", presence), Type: corev1.EventTypeWarning, Reason: v1alpha1.EventServerStays, Action: "Divert",
		Note: "Failed, but still in service, because one of their Services or EndpointSlices has no other ready pod: " + strings.Join(retained[:min(len(retained), 5)], ", "),
	}
}

// canEvict reports whether a failed pod may be evicted after its Failover. It returns false while a Service
// still routes to the pod.
func (in Input) canEvict(d cluster.Diversion, pod cluster.Pod, drained bool) bool {
	switch {
	case pod.Terminating:
		return false
	case drained && d.DivertMode == v1alpha1.DivertEndpointSlice:
		return d.IsOutOfService(pod, in.Endpoints)
	case drained && d.DivertMode == v1alpha1.DivertReadinessGate:
		return pod.ReadinessGateStatus == corev1.ConditionFalse
	}
	return true
}

// deleteStaleDirectives returns effects that delete the directives that are no longer needed: their Failover was
// deleted, their pod is gone, or a finished Failover has left them behind. The first case is how a user cancels a
// Failover by deleting it.
func (in Input) deleteStaleDirectives() (effects []effect.Effect) {
	for podKey, d := range in.Directives {
		if d.RefuseNewClients {
			continue // skip directives that only refuse new clients, because they don't belong to a Failover
		}
		fo := in.Result.Failover(d.Failover)
		pod, selected := in.Result.Pod(podKey)
		switch {
		case fo == nil:
			namespace, name, _ := strings.Cut(d.Failover, "/")
			effects = append(effects, effect.DeleteDirective{
				Pod: podKey, FailoverName: d.Failover, Reason: "its Failover was deleted",
				VerifyFailoverGone: !in.FailoverExists(types.NamespacedName{Namespace: namespace, Name: name}),
			})
		case failover.IsFinished(fo) && (!selected || pod.IsOtherPodsIncarnation(d.Incarnation) && (pod.HasReadinessGate || in.usesEndpointSliceMode(fo))):
			// Delete the directive of a pod that was removed or replaced. A replacement with the readiness
			// gate can't become ready while the directive exists. In EndpointSlice mode, a replacement is in
			// service from the start, so the directive is obsolete.
			effects = append(effects, effect.DeleteDirective{Pod: podKey, FailoverName: d.Failover, Reason: "its pod is gone"})
		default:
			if late := failover.DeleteLateDirective(fo); late != nil {
				effects = append(effects, late)
			}
		}
	}
	return effects
}

// usesEndpointSliceMode reports whether the pod of a Failover is taken out of service in its EndpointSlices.
func (in Input) usesEndpointSliceMode(fo *v1alpha1.Failover) bool {
	group := in.Result.Group(fo.Namespace, fo.Spec.Presence)
	return group != nil && group.Diversion.DivertMode == v1alpha1.DivertEndpointSlice
}

// syncLoadShedding makes overloaded servers refuse new clients while no other server has room for their
// existing clients. No client is moved, so there is no Failover. Meanwhile, the condition Frozen has the
// reason NoHeadroom.
func (in Input) syncLoadShedding() (effects []effect.Effect) {
	wanted := map[string]bool{}
	for _, group := range in.Result.Groups {
		for _, shed := range group.PlanDecision.ShedOrders {
			wanted[shed.Server] = true
			d, exists := in.Directives[shed.Server]
			want := record.Directive{Incarnation: shed.Incarnation, RefuseNewClients: true, RetryAfterMillis: int(shed.RetryAfter.Milliseconds())}
			if exists && (!d.RefuseNewClients || d.Incarnation == want.Incarnation && d.RetryAfterMillis == want.RetryAfterMillis) {
				continue
			}
			effects = append(effects, effect.PutDirective{Pod: shed.Server, Directive: want})
		}
	}
	for pod, d := range in.Directives {
		if d.RefuseNewClients && !wanted[pod] {
			effects = append(effects, effect.DeleteDirective{Pod: pod, Reason: "the server accepts new clients again"})
		}
	}
	return effects
}
