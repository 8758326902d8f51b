package replay

import (
	"slices"
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
)

// endpointSliceModel holds the EndpointSlices of the recording. The controller of this run decides which of
// their pods are out of service, not the recorded controller.
type endpointSliceModel struct {
	installation     string
	baseSlices       map[types.NamespacedName]*discoveryv1.EndpointSlice // with all pods in service
	outOfServicePods map[types.NamespacedName][]types.UID
}

func newEndpointSliceModel(installation string) endpointSliceModel {
	return endpointSliceModel{installation, map[types.NamespacedName]*discoveryv1.EndpointSlice{}, map[types.NamespacedName][]types.UID{}}
}

// adaptRecorded adapts a recorded slice to this run. Pods that are out of service at the beginning stay out.
func (e endpointSliceModel) adaptRecorded(input core.EndpointSliceUpdate, beginning bool) core.EndpointSliceUpdate {
	key := cluster.KeyOf(input.Slice)
	if input.Deleted {
		delete(e.baseSlices, key)
		delete(e.outOfServicePods, key)
		return input
	}
	named := cluster.OutOfServicePods(input.Slice, e.installation)
	if beginning {
		e.outOfServicePods[key] = named
	}
	e.baseSlices[key] = withReady(input.Slice, named, true)
	delete(e.baseSlices[key].Annotations, v1alpha1.OutOfServiceAnnotation(e.installation))
	return e.afterAdmission(key)
}

// applyEffect carries out an effect, and returns the changed slice.
func (e endpointSliceModel) applyEffect(eff effect.SetOutOfService) []core.Input {
	if e.baseSlices[eff.Slice] == nil {
		return nil
	}
	e.outOfServicePods[eff.Slice] = eff.Pods
	return []core.Input{e.afterAdmission(eff.Slice)}
}

// afterAdmission returns a slice as the admission policy would change it in this run.
func (e endpointSliceModel) afterAdmission(key types.NamespacedName) core.EndpointSliceUpdate {
	slice, out := e.baseSlices[key], e.outOfServicePods[key]
	if len(out) == 0 {
		return core.EndpointSliceUpdate{Slice: slice}
	}
	var marked []types.UID
	if slices.ContainsFunc(cluster.ReadyPods(slice), func(pod types.UID) bool { return !slices.Contains(out, pod) }) {
		marked = out
	}
	slice = withReady(slice, marked, false)
	uids := make([]string, len(out))
	for i, uid := range out {
		uids[i] = string(uid)
	}
	metav1.SetMetaDataAnnotation(&slice.ObjectMeta, v1alpha1.OutOfServiceAnnotation(e.installation), strings.Join(uids, ","))
	return core.EndpointSliceUpdate{Slice: slice}
}

// withReady returns a copy of a slice in which the endpoints of the given pods have the given readiness.
func withReady(slice *discoveryv1.EndpointSlice, pods []types.UID, ready bool) *discoveryv1.EndpointSlice {
	slice = slice.DeepCopy()
	for i := range slice.Endpoints {
		if e := &slice.Endpoints[i]; e.TargetRef != nil && slices.Contains(pods, e.TargetRef.UID) {
			e.Conditions.Ready = &ready
		}
	}
	return slice
}

// addEndpointActions adds an action for each pod that leaves its Services or returns. To add each action
// once, it tracks only one EndpointSlice per pod.
func (t *timelineBuilder) addEndpointActions(r *judge.Result, e effect.SetOutOfService) {
	for i := range r.Inventory.Presences {
		for _, pod := range r.Inventory.Presences[i].Pods {
			slice, wasOut := t.outOfService[pod.UID]
			switch out := slices.Contains(e.Pods, pod.UID); {
			case out && !wasOut:
				t.outOfService[pod.UID] = e.Slice
				t.current.Actions = append(t.current.Actions, serviceMembershipAction(pod.Name, false))
			case !out && wasOut && slice == e.Slice:
				delete(t.outOfService, pod.UID)
				t.current.Actions = append(t.current.Actions, serviceMembershipAction(pod.Name, true))
			}
		}
	}
}
