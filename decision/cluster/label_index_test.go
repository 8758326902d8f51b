package cluster

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
	"k8s.io/apimachinery/pkg/util/intstr"
	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// drawLabels draws from few labels and values, so that many pods and Services have some in common.
func drawLabels(t *rapid.T, name string, accepting bool) map[string]string {
	drawn := map[string]string{}
	for _, key := range []string{"app", "part-of", "tier"} {
		if v := rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, name+" "+key); v != "" {
			drawn[key] = v
		}
	}
	if v := rapid.SampledFrom([]string{"", "true", "false"}).Draw(t, name+" accepting"); accepting && v != "" {
		drawn[v1alpha1.AcceptingLabel] = v
	}
	return drawn
}

func newRequirement(t *rapid.T, key string, operator selection.Operator, values ...string) labels.Requirement {
	r, err := labels.NewRequirement(key, operator, values)
	if err != nil {
		t.Fatal(err)
	}
	return *r
}

func sortedPodNames(pods []*corev1.Pod) []string {
	var names []string
	for _, p := range pods {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return names
}

// A labelIndex uses its index only after a few lookups. The test makes enough lookups to check both the scan
// and the index.
func TestLabelIndexFindsSameObjectsAsFullSearch(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		objects := NewObjectCache()
		for i := range rapid.IntRange(0, 12).Draw(t, "pods") {
			objects.Put(&corev1.Pod{
				Namespace: "shop", Name: fmt.Sprint("pod-", i), Labels: drawLabels(t, "pod", true),
				Spec: corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: 80}}}}},
			})
		}
		for i := range rapid.IntRange(0, 12).Draw(t, "services") {
			objects.Put(&corev1.Service{
				Namespace: "shop", Name: fmt.Sprint("service-", i),
				Spec: corev1.ServiceSpec{
					Selector: drawLabels(t, "service", true), ClusterIP: rapid.SampledFrom([]string{"10.0.0.1", corev1.ClusterIPNone}).Draw(t, "address"),
					Ports: []corev1.ServicePort{{Port: 80}},
				},
			})
		}
		// The labelIndex must never return objects of another namespace.
		objects.Put(&corev1.Pod{Namespace: "other", Name: "other", Labels: map[string]string{"app": "a"}})
		objects.Put(&corev1.Service{
			Namespace: "other", Name: "other",
			Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "a"}, Ports: []corev1.ServicePort{{Port: 80}}},
		})
		d := newLabelIndex(objects)
		for query := range maxUnindexedLookups + 4 {
			selector := labels.SelectorFromSet(drawLabels(t, "selector", false))
			switch rapid.IntRange(0, 4).Draw(t, "kind") {
			case 0:
				selector = labels.Nothing() // a Presence with an invalid selector gets this one
			case 1:
				selector = selector.Add(newRequirement(t, "app", selection.In, "a", "b"))
			case 2:
				selector = selector.Add(newRequirement(t, "tier", selection.NotIn, "a"))
			case 3:
				selector = selector.Add(newRequirement(t, "app", selection.DoesNotExist))
			}
			var want []*corev1.Pod
			for _, p := range objects.pods["shop"] {
				if selector.Matches(labels.Set(p.Labels)) {
					want = append(want, p)
				}
			}
			got := d.matchingPods("shop", selector)
			if !slices.Equal(sortedPodNames(got), sortedPodNames(want)) {
				t.Fatalf("query %d: %s selects %v, want %v", query, selector, sortedPodNames(got), sortedPodNames(want))
			}
			candidates, all := d.candidateServices("shop", got), slices.Collect(maps.Values(objects.services["shop"]))
			byName := func(a, b *corev1.Pod) int { return strings.Compare(a.Name, b.Name) }
			slices.SortFunc(got, byName)
			slices.SortFunc(want, byName)
			port := intstr.FromString("web")
			for _, mode := range []v1alpha1.DivertMode{v1alpha1.DivertLabel, v1alpha1.DivertReadinessGate} {
				if got, want := diversionForMode(mode, got, candidates, port), diversionForMode(mode, want, all, port); !reflect.DeepEqual(got, want) {
					t.Fatalf("query %d: with mode %s, got %+v, want %+v", query, mode, got, want)
				}
			}
		}
	})
}
