package serving

import (
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
)

// annotation is the pods that the annotation of a slice should name.
type annotation struct {
	slice *discoveryv1.EndpointSlice
	pods  []types.UID
}

// endpoints makes the annotation of each EndpointSlice name exactly its pods that are out of service. It
// needs no memory, so it also cleans up after a deleted Presence and after etcd has lost its data. last
// are the pods that admission leaves in service, because a slice has no other ready endpoint.
func (s State) endpoints(out, leaving map[string]bool) (effects []effect.Effect, last map[types.UID]bool) {
	last = map[types.UID]bool{}
	for key, a := range s.annotations(out, leaving) {
		slices.Sort(a.pods)
		a.pods = slices.Compact(a.pods)
		named := cluster.OutOfServicePods(a.slice, s.Installation)
		ready := cluster.ReadyPods(a.slice)
		inService := slices.DeleteFunc(slices.Clone(a.pods), func(pod types.UID) bool { return !slices.Contains(ready, pod) })
		spared := slices.ContainsFunc(ready, func(pod types.UID) bool { return !slices.Contains(a.pods, pod) })
		// If the webhook was down when Kubernetes wrote the slice, the same annotation must be written again.
		if !slices.Equal(named, a.pods) || spared && len(inService) > 0 {
			returns := slices.ContainsFunc(named, func(pod types.UID) bool { return !slices.Contains(a.pods, pod) })
			effects = append(effects, effect.SetOutOfService{Slice: key, Pods: a.pods, Resync: returns})
		}
		for _, pod := range inService {
			last[pod] = last[pod] || !spared
		}
	}
	return effects, last
}

// annotations returns the wanted annotation of each slice that has one or needs one.
func (s State) annotations(out, leaving map[string]bool) map[types.NamespacedName]annotation {
	all := map[types.NamespacedName]annotation{}
	for key, slice := range s.Endpoints.Annotated() {
		all[key] = annotation{slice: slice}
	}
	for slice, pods := range s.OnFailedNodes {
		all[cluster.KeyOf(slice)] = annotation{slice, pods}
	}
	for _, pop := range s.Result.Groups {
		if d := &pop.Diversion; d.Mode == v1alpha1.DivertEndpointSlice && !d.ModeUnavailable {
			for _, pod := range pop.Pods {
				if out[pod.Name] || leaving[pod.Name] {
					s.annotate(all, d, pod)
				}
			}
		}
	}
	return all
}

// annotate adds a pod to the annotations of its slices if a directive takes it out of service. While a
// Failover is about to write that directive, the pod stays as it is.
func (s State) annotate(all map[types.NamespacedName]annotation, d *cluster.Diversion, pod cluster.Pod) {
	directive, writing := s.Draining[pod.Name]
	if !writing {
		directive = s.Directives[pod.Name]
	}
	out := directive.Drain && !pod.IsForeignIncarnation(directive.Incarnation) // a new pod with the same name hasn't failed
	for service := range d.PodsByService {
		for _, slice := range s.Endpoints.ForService(d.Namespace, service) {
			named := slices.Contains(cluster.OutOfServicePods(slice, s.Installation), pod.UID)
			if cluster.HasEndpoint(slice, pod.UID) && (out || named) {
				key := cluster.KeyOf(slice)
				all[key] = annotation{slice, append(all[key].pods, pod.UID)}
			}
		}
	}
}
