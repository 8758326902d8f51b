package cluster

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// endpointSliceManager is the value of the managed-by label on EndpointSlices that Kubernetes generates from
// a Service's selector. Rollcall doesn't change other slices, because no controller would restore their
// endpoints afterwards.
const endpointSliceManager = "endpointslice-controller.k8s.io"

// EndpointSlices holds the slices that the controller has seen. They are shared with its informer cache, so
// they must not be changed.
type EndpointSlices struct {
	byService map[types.NamespacedName]map[string]*discoveryv1.EndpointSlice
	// withOutOfServicePods are the slices that have an out-of-service annotation from any Rollcall
	// installation.
	withOutOfServicePods map[types.NamespacedName]*discoveryv1.EndpointSlice
	// changedServices collects the result of the next call of TakeChangedServices. It is nil before the first call.
	changedServices map[types.NamespacedName]bool
}

// NewEndpointSlices returns an empty collection.
func NewEndpointSlices() *EndpointSlices {
	return &EndpointSlices{
		byService:            map[types.NamespacedName]map[string]*discoveryv1.EndpointSlice{},
		withOutOfServicePods: map[types.NamespacedName]*discoveryv1.EndpointSlice{},
	}
}

// Put adds or replaces a slice.
func (e *EndpointSlices) Put(s *discoveryv1.EndpointSlice) {
	e.Delete(s)
	if s.Labels[discoveryv1.LabelManagedBy] != endpointSliceManager {
		return
	}
	service := serviceOf(s)
	if e.byService[service] == nil {
		e.byService[service] = map[string]*discoveryv1.EndpointSlice{}
	}
	e.byService[service][s.Name] = s
	for key := range s.Annotations {
		if strings.HasPrefix(key, v1alpha1.OutOfServicePrefix) {
			e.withOutOfServicePods[KeyOf(s)] = s
		}
	}
}

// Delete removes a slice.
func (e *EndpointSlices) Delete(s *discoveryv1.EndpointSlice) {
	service := serviceOf(s)
	if e.changedServices != nil {
		e.changedServices[service] = true
	}
	delete(e.byService[service], s.Name)
	if len(e.byService[service]) == 0 {
		delete(e.byService, service)
	}
	delete(e.withOutOfServicePods, KeyOf(s))
}

// TakeChangedServices returns the Services with a slice that has changed since the last call. The first call
// returns none.
func (e *EndpointSlices) TakeChangedServices() map[types.NamespacedName]bool {
	changed := e.changedServices
	e.changedServices = map[types.NamespacedName]bool{}
	return changed
}

func serviceOf(s *discoveryv1.EndpointSlice) types.NamespacedName {
	return types.NamespacedName{Namespace: s.Namespace, Name: s.Labels[discoveryv1.LabelServiceName]}
}

// ForService returns the slices of a Service, sorted by name.
func (e *EndpointSlices) ForService(namespace, service string) []*discoveryv1.EndpointSlice {
	return slices.SortedFunc(maps.Values(e.byService[types.NamespacedName{Namespace: namespace, Name: service}]),
		func(a, b *discoveryv1.EndpointSlice) int { return cmp.Compare(a.Name, b.Name) })
}

// All iterates over all slices, in no order.
func (e *EndpointSlices) All(yield func(*discoveryv1.EndpointSlice) bool) {
	for _, byName := range e.byService {
		for _, s := range byName {
			if !yield(s) {
				return
			}
		}
	}
}

// WithOutOfServicePods returns the slices that have an out-of-service annotation from any Rollcall
// installation. Callers must not change the map.
func (e *EndpointSlices) WithOutOfServicePods() map[types.NamespacedName]*discoveryv1.EndpointSlice {
	return e.withOutOfServicePods
}

// OutOfServicePods returns the UIDs of the pods that the given Rollcall installation lists in its
// out-of-service annotation on a slice.
func OutOfServicePods(s *discoveryv1.EndpointSlice, installation string) (pods []types.UID) {
	for uid := range strings.SplitSeq(s.Annotations[v1alpha1.OutOfServiceAnnotation(installation)], ",") {
		if uid != "" {
			pods = append(pods, types.UID(uid))
		}
	}
	return pods
}

// IsEndpointReady reports whether an endpoint is ready. A missing condition counts as ready.
func IsEndpointReady(e *discoveryv1.Endpoint) bool {
	return e.Conditions.Ready == nil || *e.Conditions.Ready
}

// ReadyPods returns the pods with a ready endpoint in a slice.
func ReadyPods(s *discoveryv1.EndpointSlice) []types.UID {
	pods := make([]types.UID, 0, len(s.Endpoints))
	for i := range s.Endpoints {
		if e := &s.Endpoints[i]; e.TargetRef != nil && IsEndpointReady(e) {
			pods = append(pods, e.TargetRef.UID)
		}
	}
	return pods
}

// routesToPod reports whether a Service sends new clients to a pod.
func (e *EndpointSlices) routesToPod(namespace, service string, pod types.UID) bool {
	return slices.ContainsFunc(e.ForService(namespace, service), func(s *discoveryv1.EndpointSlice) bool {
		for i := range s.Endpoints {
			if e := &s.Endpoints[i]; e.TargetRef != nil && e.TargetRef.UID == pod && IsEndpointReady(e) {
				return true
			}
		}
		return false
	})
}
