package controllers

import (
	"maps"
	"reflect"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/cluster"
)

// maxSharedTemplates limits the number of workloads that a podSlimmer remembers. At the limit, the podSlimmer forgets
// all of them. The only cost is that later pods share less memory.
const maxSharedTemplates = 10_000

// podSlimmer is cluster.StripUnusedFields for a cache of pods. It also lets the pods of a workload share their labels,
// owners and containers, which saves a third of their memory. The zero value is ready, and safe for concurrent
// use.
type podSlimmer struct {
	mu        sync.Mutex
	templates map[types.UID]podTemplate // by workload
}

// podTemplate holds the fields that are usually equal in all pods of a workload. The values come from the pod that was
// transformed last.
type podTemplate struct {
	labels     map[string]string
	owners     []metav1.OwnerReference
	containers []corev1.Container
}

// Transform returns the slim version of an object.
func (s *podSlimmer) Transform(object any) (any, error) {
	slim, err := cluster.StripUnusedFields(object)
	if pod, isPod := slim.(*corev1.Pod); isPod && len(pod.OwnerReferences) > 0 {
		s.shareWorkloadFields(pod)
	}
	return slim, err
}

func (s *podSlimmer) shareWorkloadFields(pod *corev1.Pod) {
	s.mu.Lock()
	defer s.mu.Unlock()
	workload := pod.OwnerReferences[0].UID
	if t, known := s.templates[workload]; known {
		if maps.Equal(pod.Labels, t.labels) {
			pod.Labels = t.labels
		}
		if reflect.DeepEqual(pod.OwnerReferences, t.owners) {
			pod.OwnerReferences = t.owners
		}
		if reflect.DeepEqual(pod.Spec.Containers, t.containers) {
			pod.Spec.Containers = t.containers
		}
	} else if s.templates == nil || len(s.templates) >= maxSharedTemplates {
		s.templates = map[types.UID]podTemplate{}
	}
	s.templates[workload] = podTemplate{pod.Labels, pod.OwnerReferences, pod.Spec.Containers}
}
