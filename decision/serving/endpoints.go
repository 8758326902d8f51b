package serving

import (
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

// sliceAnnotation holds an EndpointSlice and the pods that its out-of-service annotation should list.
type sliceAnnotation struct {
	slice *discoveryv1.EndpointSlice
	pods  []types.UID
}

// syncEndpointSlices returns the effects that make the annotation of each EndpointSlice list exactly the pods
// that are out of service. It keeps no state, so it also cleans up after a Presence is deleted or etcd loses
// its data. lastEndpoints are the pods that stay in service despite the annotation, because their slice has
// no other ready endpoint.
func (in Input) syncEndpointSlices(drained, aboutToDrain map[string]bool) (effects []effect.Effect, lastEndpoints map[types.UID]bool) {
	lastEndpoints = map[types.UID]bool{}
	for key, a := range in.desiredAnnotations(drained, aboutToDrain) {
		slices.Sort(a.pods)
		a.pods = slices.Compact(a.pods)
		annotated := cluster.OutOfServicePods(a.slice, in.InstallationNamespace)
		ready := cluster.ReadyPods(a.slice)
		inService := slices.DeleteFunc(slices.Clone(a.pods), func(pod types.UID) bool { return !slices.Contains(ready, pod) })
		hasOtherReady := slices.ContainsFunc(ready, func(pod types.UID) bool { return !slices.Contains(a.pods, pod) })
		// Rewrite even an unchanged annotation if a listed pod is still ready. That happens if the webhook
		// was down when Kubernetes last wrote the slice.
		if !slices.Equal(annotated, a.pods) || hasOtherReady && len(inService) > 0 {
			podReturns := slices.ContainsFunc(annotated, func(pod types.UID) bool { return !slices.Contains(a.pods, pod) })
			effects = append(effects, effect.SetOutOfService{Slice: key, Pods: a.pods, ForceSliceResync: podReturns})
		}
		for _, pod := range inService {
			lastEndpoints[pod] = lastEndpoints[pod] || !hasOtherReady
		}
	}
	return effects, lastEndpoints
}

// desiredAnnotations returns the pods that each EndpointSlice's out-of-service annotation should list. It
// covers the slices that need the annotation, and those that currently have it.
func (in Input) desiredAnnotations(drained, aboutToDrain map[string]bool) map[types.NamespacedName]sliceAnnotation {
	all := map[types.NamespacedName]sliceAnnotation{}
	for key, slice := range in.Endpoints.WithOutOfServicePods() {
		all[key] = sliceAnnotation{slice: slice}
	}
	for slice, pods := range in.PodsOnFailedNodes {
		all[cluster.KeyOf(slice)] = sliceAnnotation{slice, pods}
	}
	for _, group := range in.Result.Groups {
		if group.IsQuiet() && len(drained)+len(aboutToDrain) == 0 {
			continue
		}
		if d := &group.Diversion; d.DivertMode == v1alpha1.DivertEndpointSlice && !d.ModeUnavailable {
			in.addToAnnotations(all, d, in.leavingPods(group, drained, aboutToDrain))
		}
	}
	return all
}

// leavingPods returns the pods of a group that are out of service, or about to be. The value is false if a Failover has
// yet to write the pod's directive.
func (in Input) leavingPods(group *assess.MemberGroup, drained, aboutToDrain map[string]bool) map[types.UID]bool {
	leaving := map[types.UID]bool{}
	for i := range group.Pods {
		switch pod := &group.Pods[i]; {
		case hangsAfterEviction(group, pod):
			leaving[pod.UID] = true
		case drained[pod.Name] || aboutToDrain[pod.Name]:
			leaving[pod.UID] = in.hasDrainDirective(*pod)
		}
	}
	return leaving
}

// hangsAfterEviction reports whether Rollcall has evicted a pod that was still in service, and the pod hasn't
// recovered since. Such a pod must be taken out of service, although it is terminating, unless it is paused.
//
// Otherwise kube-proxy would send new connections to the pod until its address is gone. Conntrack then keeps these
// connections on that address, and a client without a connect timeout waits for two minutes.
func hangsAfterEviction(group *assess.MemberGroup, pod *cluster.Pod) bool {
	if !pod.Terminating || group.ControllerState.FailoverPaused || group.Evidence[pod.Name].ExemptFromFailover {
		return false
	}
	v := group.Judgement.Verdicts[pod.Name]
	return (v.State.IsFailed() || v.StateWithoutExemption.IsFailed()) &&
		slices.ContainsFunc(group.RecentRestarts, func(r v1alpha1.Restart) bool { return group.Presence.Namespace+"/"+r.Server == pod.Name })
}

// hasDrainDirective reports whether a directive takes the pod out of service. It ignores a directive for an
// earlier pod with the same name.
func (in Input) hasDrainDirective(pod cluster.Pod) bool {
	directive, writing := in.PendingDrains[pod.Name]
	if !writing {
		directive = in.Directives[pod.Name]
	}
	return directive.Drain && !pod.IsOtherPodsIncarnation(directive.Incarnation)
}

// addToAnnotations adds the result of leavingPods to the desired annotations of the pods' EndpointSlices. A pod without a
// directive is only added where it is already listed.
func (in Input) addToAnnotations(all map[types.NamespacedName]sliceAnnotation, d *cluster.Diversion, leaving map[types.UID]bool) {
	if len(leaving) == 0 {
		return
	}
	for service := range d.PodsByService {
		for _, slice := range in.Endpoints.ForService(d.Namespace, service) {
			key := cluster.KeyOf(slice)
			for i := range slice.Endpoints {
				ref := slice.Endpoints[i].TargetRef
				if ref == nil {
					continue
				}
				if isDrained, isLeaving := leaving[ref.UID]; isDrained || isLeaving && slices.Contains(cluster.OutOfServicePods(slice, in.InstallationNamespace), ref.UID) {
					all[key] = sliceAnnotation{slice, append(all[key].pods, ref.UID)}
				}
			}
		}
	}
}
