// Package cluster turns Kubernetes objects into what the controller decides on: which nodes
// there are, which pods and nodes each Presence selects, and how pods are taken out of service.
package cluster

import (
	"iter"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// Objects are the Kubernetes objects that the controller has seen. They are shared with its
// cache: read them only.
type Objects struct {
	presences map[types.NamespacedName]*v1alpha1.Presence `snapshot:"presences"`
	nodes     map[string]*corev1.Node                     `snapshot:"nodes"`
	pods      map[string]map[string]*corev1.Pod           `snapshot:"pods"` // by namespace and name
	services  map[string]map[string]*corev1.Service       `snapshot:"services"`
	optedOut  map[string]bool                             `snapshot:"optedOut"` // the namespaces whose label opts out of the failover of nodes
}

// NewObjects makes an empty collection.
func NewObjects() *Objects {
	return &Objects{
		presences: map[types.NamespacedName]*v1alpha1.Presence{}, nodes: map[string]*corev1.Node{},
		pods: map[string]map[string]*corev1.Pod{}, services: map[string]map[string]*corev1.Service{},
	}
}

// Put adds or replaces an object. It tells whether Read may give another result now.
func (o *Objects) Put(object metav1.Object) bool {
	switch now := object.(type) {
	case *v1alpha1.Presence:
		key := KeyOf(now)
		was := o.presences[key]
		o.presences[key] = now
		return was == nil || was.UID != now.UID || was.Generation != now.Generation ||
			!maps.Equal(was.Annotations, now.Annotations) || v1alpha1.InstallationOf(was) != v1alpha1.InstallationOf(now)
	case *corev1.Node:
		was := o.nodes[now.Name]
		o.nodes[now.Name] = now
		return was == nil || MarksOf(was) != MarksOf(now) || !maps.Equal(was.Labels, now.Labels) ||
			!equality.Semantic.DeepEqual(was.Spec.Taints, now.Spec.Taints)
	case *corev1.Pod:
		was := put(o.pods, now.Namespace, now.Name, now)
		return was == nil || PodOf(was) != PodOf(now) || was.Status.Phase != now.Status.Phase || !maps.Equal(was.Labels, now.Labels) ||
			pods.IsAgent(now) && ails(was) != ails(now)
	case *corev1.Namespace:
		if delete(o.optedOut, now.Name); v1alpha1.OptsOut(now.Labels) {
			o.optedOut = with(o.optedOut, now.Name, true)
		}
	case *corev1.Service:
		was := put(o.services, now.Namespace, now.Name, now)
		return was == nil || !equality.Semantic.DeepEqual(was.Spec, now.Spec) || !maps.Equal(was.Annotations, now.Annotations)
	}
	return false
}

// Delete removes an object.
func (o *Objects) Delete(object metav1.Object) {
	switch gone := object.(type) {
	case *v1alpha1.Presence:
		delete(o.presences, KeyOf(gone))
	case *corev1.Node:
		delete(o.nodes, gone.Name)
	case *corev1.Pod:
		delete(o.pods[gone.Namespace], gone.Name)
	case *corev1.Namespace:
		delete(o.optedOut, gone.Name)
	case *corev1.Service:
		delete(o.services[gone.Namespace], gone.Name)
	}
}

func put[T any](all map[string]map[string]*T, namespace, name string, object *T) (was *T) {
	was = all[namespace][name]
	all[namespace] = with(all[namespace], name, object)
	return was
}

// with sets an entry of a map that may be nil.
func with[V any](all map[string]V, key string, value V) map[string]V {
	if all == nil {
		all = map[string]V{}
	}
	all[key] = value
	return all
}

// OptsOut tells whether a namespace has opted out of the failover of nodes.
func (o *Objects) OptsOut(namespace string) bool { return o.optedOut[namespace] }

// Services iterates over the Services of a namespace, in no order.
func (o *Objects) Services(namespace string) iter.Seq[*corev1.Service] {
	return maps.Values(o.services[namespace])
}

// Presence returns a Presence, of this installation or another. It is nil if there is none.
func (o *Objects) Presence(key types.NamespacedName) *v1alpha1.Presence { return o.presences[key] }

// Presences iterates over all Presences, in no order.
func (o *Objects) Presences(yield func(*v1alpha1.Presence) bool) {
	for _, p := range o.presences {
		if !yield(p) {
			return
		}
	}
}

// Pod returns a pod, whether or not a Presence selects it. It is nil if there is none.
func (o *Objects) Pod(namespace, name string) *corev1.Pod { return o.pods[namespace][name] }

// Pods iterates over all pods, in no order.
func (o *Objects) Pods(yield func(*corev1.Pod) bool) {
	for _, pods := range o.pods {
		for _, p := range pods {
			if !yield(p) {
				return
			}
		}
	}
}

// PodsOn returns the names of a namespace's pods on a node, in order.
func (o *Objects) PodsOn(namespace, node string) []string {
	var names []string
	for name, p := range o.pods[namespace] {
		if p.Spec.NodeName == node {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// KeyOf returns the namespace and the name of an object.
func KeyOf(o metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}
