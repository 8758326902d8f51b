package routes

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestTheIndexFindsWhatAScanOfAllSlicesFinds(t *testing.T) {
	random, index, all := rand.New(rand.NewPCG(1, 2)), NewIndex(), map[string]*discoveryv1.EndpointSlice{}
	oneOf := func(values ...string) string { return values[random.IntN(len(values))] }
	pod := &corev1.Pod{UID: "pod", Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: "10.0.0.1"}, {IP: "fd00::1"}}}}
	for step := range 2000 {
		name := fmt.Sprint(random.IntN(8))
		if before := all[name]; before != nil {
			index.RemoveSlice(before)
			delete(all, name)
		}
		if random.IntN(4) > 0 {
			slice := &discoveryv1.EndpointSlice{Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: oneOf("a", "b", "c")}}
			for range random.IntN(4) {
				slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
					Addresses: []string{oneOf("10.0.0.1", "fd00::1", "10.0.0.2")}, TargetRef: &corev1.ObjectReference{UID: types.UID(oneOf("pod", "other", "another", ""))},
				})
			}
			all[name] = slice
			index.AddSlice(slice)
		}
		for _, service := range []string{"a", "b", "c"} {
			var want Service
			for _, slice := range all {
				if ServiceNameOf(slice) == service {
					want.Slices = append(want.Slices, *slice)
				}
			}
			if isListed, _ := want.Find(pod); isListed != slices.Contains(index.Listing(pod), service) || len(index.Service(service).Slices) != len(want.Slices) {
				t.Fatalf("step %d: the index has %v and %v, want for %s: %v", step, index.Listing(pod), index.Service(service).Slices, service, want.Slices)
			}
		}
	}
	for _, slice := range all {
		index.RemoveSlice(slice)
	}
	if len(index.servicesByMember)+len(index.slicesByService) > 0 {
		t.Errorf("without slices, the index still has %+v", index)
	}
}

func TestSelectingIgnoresOnlyRollcallsLabel(t *testing.T) {
	index := NewIndex()
	for name, selector := range map[string]map[string]string{
		"plain": {"app": "web"}, "adopted": {"app": "web", v1alpha1.AcceptingLabel: "true"},
		"other": {"app": "shop"}, "narrower": {"app": "web", "track": ""}, "manual": nil,
	} {
		index.SetService(&corev1.Service{Name: name, Spec: corev1.ServiceSpec{Selector: selector}})
	}
	got := index.Selecting(&corev1.Pod{Labels: map[string]string{"app": "web", v1alpha1.AcceptingLabel: "false"}})
	if len(got) != 2 || got[0].Name != "adopted" || got[1].Name != "plain" {
		t.Errorf("got %v, want the Services adopted and plain", got)
	}
}
