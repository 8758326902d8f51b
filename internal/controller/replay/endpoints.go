package replay

import (
	"maps"
	"slices"
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
)

// endpointSliceModel simulates the EndpointSlices in a replay. The slices come from the recording, but the
// replayed controller decides which of their pods are out of service.
type endpointSliceModel struct {
	installationName           string
	slicesWithAllPodsInService map[types.NamespacedName]*discoveryv1.EndpointSlice // with all pods in service
	outOfServicePods           map[types.NamespacedName][]types.UID
}

func newEndpointSliceModel(installation string) endpointSliceModel {
	return endpointSliceModel{installation, map[types.NamespacedName]*discoveryv1.EndpointSlice{}, map[types.NamespacedName][]types.UID{}}
}

// adaptRecordedUpdate rewrites a recorded EndpointSlice so that only the pods chosen by the replayed
// controller are out of service. Pods that were out of service when the recording began stay out.
func (e endpointSliceModel) adaptRecordedUpdate(input core.EndpointSliceUpdate, beginning bool) core.EndpointSliceUpdate {
	key := cluster.KeyOf(input.Slice)
	if input.Deleted {
		delete(e.slicesWithAllPodsInService, key)
		delete(e.outOfServicePods, key)
		return input
	}
	named := cluster.OutOfServicePods(input.Slice, e.installationName)
	if beginning {
		e.outOfServicePods[key] = named
	}
	e.slicesWithAllPodsInService[key] = withPodsReady(input.Slice, named, true)
	delete(e.slicesWithAllPodsInService[key].Annotations, v1alpha1.OutOfServiceAnnotation(e.installationName))
	return e.applyAdmissionPolicy(key)
}

// applyEffect sets which pods of an EndpointSlice are out of service, and returns the resulting update of the
// slice.
func (e endpointSliceModel) applyEffect(eff effect.SetOutOfService) []core.Input {
	if e.slicesWithAllPodsInService[eff.Slice] == nil {
		return nil
	}
	e.outOfServicePods[eff.Slice] = eff.Pods
	return []core.Input{e.applyAdmissionPolicy(eff.Slice)}
}

// applyAdmissionPolicy simulates Rollcall's admission policy. It returns the slice with its out-of-service
// pods marked as not ready, unless no ready pod would be left.
func (e endpointSliceModel) applyAdmissionPolicy(key types.NamespacedName) core.EndpointSliceUpdate {
	slice, out := e.slicesWithAllPodsInService[key], e.outOfServicePods[key]
	if len(out) == 0 {
		return core.EndpointSliceUpdate{Slice: slice}
	}
	var marked []types.UID
	if slices.ContainsFunc(cluster.ReadyPods(slice), func(pod types.UID) bool { return !slices.Contains(out, pod) }) {
		marked = out
	}
	slice = withPodsReady(slice, marked, false)
	uids := make([]string, len(out))
	for i, uid := range out {
		uids[i] = string(uid)
	}
	metav1.SetMetaDataAnnotation(&slice.ObjectMeta, v1alpha1.OutOfServiceAnnotation(e.installationName), strings.Join(uids, ","))
	return core.EndpointSliceUpdate{Slice: slice}
}

// withPodsReady returns a copy of a slice in which the endpoints of the given pods have the given readiness.
func withPodsReady(slice *discoveryv1.EndpointSlice, pods []types.UID, ready bool) *discoveryv1.EndpointSlice {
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
func (t *timelineBuilder) addEndpointActions(r *assess.Result, e effect.SetOutOfService) {
	update := func(uid types.UID, name string) {
		slice, wasOut := t.outOfServiceSliceByPod[uid]
		switch out := slices.Contains(e.Pods, uid); {
		case out && !wasOut:
			t.outOfServiceSliceByPod[uid] = e.Slice
			t.pendingEntry.Actions = append(t.pendingEntry.Actions, serviceMembershipAction(name, false))
		case !out && wasOut && slice == e.Slice:
			delete(t.outOfServiceSliceByPod, uid)
			t.pendingEntry.Actions = append(t.pendingEntry.Actions, serviceMembershipAction(name, true))
		}
	}
	for i := range r.Inventory.Presences {
		for _, pod := range r.Inventory.Presences[i].Pods {
			update(pod.UID, pod.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.unselectedServers)) {
		update(t.recordedStates.podUIDs[name], name)
	}
}
