package routes

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Index holds the Services and EndpointSlices of one namespace. It finds those of a pod without reading the others. It
// shares the objects with its callers, who must not change them. It isn't safe for concurrent use.
type Index struct {
	services        map[string]*corev1.Service
	slicesByService map[string][]*discoveryv1.EndpointSlice
	// servicesByMember has a Service's name once for each of its endpoints: see membersOf.
	servicesByMember map[string][]string
}

// NewIndex returns an empty Index.
func NewIndex() *Index {
	return &Index{services: map[string]*corev1.Service{}, slicesByService: map[string][]*discoveryv1.EndpointSlice{}, servicesByMember: map[string][]string{}}
}

// SetService adds or replaces a Service.
func (x *Index) SetService(s *corev1.Service) { x.services[s.Name] = s }

// RemoveService removes a Service, but not its slices.
func (x *Index) RemoveService(s *corev1.Service) { delete(x.services, s.Name) }

// AddSlice adds a slice. Remove its previous version first.
func (x *Index) AddSlice(slice *discoveryv1.EndpointSlice) {
	service := ServiceNameOf(slice)
	x.slicesByService[service] = append(x.slicesByService[service], slice)
	for _, member := range membersOf(slice) {
		x.servicesByMember[member] = append(x.servicesByMember[member], service)
	}
}

// RemoveSlice removes the slice with the same name and Service, if there is one.
func (x *Index) RemoveSlice(slice *discoveryv1.EndpointSlice) {
	service := ServiceNameOf(slice)
	i := slices.IndexFunc(x.slicesByService[service], func(s *discoveryv1.EndpointSlice) bool { return s.Name == slice.Name })
	if i < 0 {
		return
	}
	for _, member := range membersOf(x.slicesByService[service][i]) {
		removeAt(x.servicesByMember, member, slices.Index(x.servicesByMember[member], service))
	}
	removeAt(x.slicesByService, service, i)
}

func removeAt[T any](lists map[string][]T, key string, i int) {
	lists[key] = slices.Delete(lists[key], i, i+1)
	if len(lists[key]) == 0 {
		delete(lists, key)
	}
}

// ServiceNameOf returns the name of a slice's Service, or "".
func ServiceNameOf(slice *discoveryv1.EndpointSlice) string {
	return slice.Labels[discoveryv1.LabelServiceName]
}

// membersOf returns what belongsTo compares for each endpoint: the UID of its pod, or else its addresses.
func membersOf(slice *discoveryv1.EndpointSlice) (members []string) {
	for _, e := range slice.Endpoints {
		if e.TargetRef != nil && e.TargetRef.UID != "" {
			members = append(members, string(e.TargetRef.UID))
		} else {
			members = append(members, e.Addresses...)
		}
	}
	return members
}

// Listing returns the names of the Services that have an endpoint of a pod. A name can occur more than once.
func (x *Index) Listing(pod *corev1.Pod) []string {
	names := slices.Clone(x.servicesByMember[string(pod.UID)])
	for _, ip := range pod.Status.PodIPs {
		names = append(names, x.servicesByMember[ip.IP]...)
	}
	return names
}

// Service returns a Service with its slices.
func (x *Index) Service(name string) Service {
	s := Service{Service: x.services[name]}
	if s.Service == nil {
		s.Service = &corev1.Service{Name: name}
	}
	for _, slice := range x.slicesByService[name] {
		s.Slices = append(s.Slices, *slice)
	}
	return s
}

// Selecting returns the Services for which MaySelect is true, sorted by name. It looks at each selector.
func (x *Index) Selecting(pod *corev1.Pod) (found []corev1.Service) {
	for _, s := range x.services {
		if MaySelect(s, pod) {
			found = append(found, *s)
		}
	}
	slices.SortFunc(found, func(a, b corev1.Service) int { return strings.Compare(a.Name, b.Name) })
	return found
}

// MaySelect reports whether a Service selects a pod with some value of Rollcall's label.
func MaySelect(s *corev1.Service, pod *corev1.Pod) bool {
	for key, wanted := range s.Spec.Selector {
		if value, exists := pod.Labels[key]; key != v1alpha1.AcceptingLabel && (!exists || value != wanted) {
			return false
		}
	}
	return len(s.Spec.Selector) > 0
}
