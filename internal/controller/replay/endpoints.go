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

// endpoints are the EndpointSlices of the recording. Their pods are out of service as the controller of this
// run wants it, and not as the recorded one did.
type endpoints struct {
	installation string
	plain        map[types.NamespacedName]*discoveryv1.EndpointSlice // with all pods in service
	out          map[types.NamespacedName][]types.UID
}

func newEndpoints(installation string) endpoints {
	return endpoints{installation, map[types.NamespacedName]*discoveryv1.EndpointSlice{}, map[types.NamespacedName][]types.UID{}}
}

// recorded adapts a recorded slice to this run. Pods that are out of service at the beginning stay out.
func (e endpoints) recorded(is core.Slice, beginning bool) core.Slice {
	key := cluster.KeyOf(is.Slice)
	if is.Deleted {
		delete(e.plain, key)
		delete(e.out, key)
		return is
	}
	named := cluster.OutOfServicePods(is.Slice, e.installation)
	if beginning {
		e.out[key] = named
	}
	e.plain[key] = withReady(is.Slice, named, true)
	delete(e.plain[key].Annotations, v1alpha1.OutOfServiceAnnotation(e.installation))
	return e.admitted(key)
}

// do carries out an effect, and returns the changed slice.
func (e endpoints) do(of effect.SetOutOfService) []core.Input {
	if e.plain[of.Slice] == nil {
		return nil
	}
	e.out[of.Slice] = of.Pods
	return []core.Input{e.admitted(of.Slice)}
}

// admitted returns a slice as admission leaves it in this run.
func (e endpoints) admitted(key types.NamespacedName) core.Slice {
	slice, out := e.plain[key], e.out[key]
	if len(out) == 0 {
		return core.Slice{Slice: slice}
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
	return core.Slice{Slice: slice}
}

// withReady returns a copy of a slice in which the endpoints of some pods are ready or not.
func withReady(slice *discoveryv1.EndpointSlice, pods []types.UID, ready bool) *discoveryv1.EndpointSlice {
	slice = slice.DeepCopy()
	for i := range slice.Endpoints {
		if e := &slice.Endpoints[i]; e.TargetRef != nil && slices.Contains(pods, e.TargetRef.UID) {
			e.Conditions.Ready = &ready
		}
	}
	return slice
}

// tellEndpoints tells which pods leave their Services or return. It follows one slice of each pod.
func (t *teller) tellEndpoints(r *judge.Result, e effect.SetOutOfService) {
	for i := range r.Roster.Presences {
		for _, pod := range r.Roster.Presences[i].Pods {
			slice, wasOut := t.outOfService[pod.UID]
			switch out := slices.Contains(e.Pods, pod.UID); {
			case out && !wasOut:
				t.outOfService[pod.UID] = e.Slice
				t.now.Effects = append(t.now.Effects, service(pod.Name, false))
			case !out && wasOut && slice == e.Slice:
				delete(t.outOfService, pod.UID)
				t.now.Effects = append(t.now.Effects, service(pod.Name, true))
			}
		}
	}
}
