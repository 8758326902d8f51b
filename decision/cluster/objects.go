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
	"github.com/rollcall-dev/rollcall/internal/affinity"
	"github.com/rollcall-dev/rollcall/internal/optout"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// ObjectCache holds the Kubernetes objects that the controller has seen. They are shared with its informer
// cache, so they must not be changed.
type ObjectCache struct {
	presences          map[types.NamespacedName]*v1alpha1.Presence
	nodes              map[string]*corev1.Node
	pods               map[string]map[string]*corev1.Pod // by namespace and name
	services           map[string]map[string]*corev1.Service
	ingresses          map[string]map[string]*affinity.Ingress
	areIngressesDenied bool
	gatewayObjects     affinity.Graph
	optedOutNamespaces map[string]bool                  // namespaces that have opted out of node failover with a label
	namespaceModes     map[string]v1alpha1.FailoverMode // those that have a mode
	podIndex           *podIndex                        // see indexedPods
}

// NewObjectCache returns an empty ObjectCache.
func NewObjectCache() *ObjectCache {
	return &ObjectCache{
		presences: map[types.NamespacedName]*v1alpha1.Presence{}, nodes: map[string]*corev1.Node{},
		pods: map[string]map[string]*corev1.Pod{}, services: map[string]map[string]*corev1.Service{},
		ingresses: map[string]map[string]*affinity.Ingress{},
	}
}

// Put adds or replaces an object. It reports whether the Inventory may have changed.
func (o *ObjectCache) Put(object metav1.Object) bool {
	switch updated := object.(type) {
	case *v1alpha1.Presence:
		key := KeyOf(updated)
		old := o.presences[key]
		o.presences[key] = updated.Resolved()
		return old == nil || old.UID != updated.UID || old.Generation != updated.Generation ||
			!maps.Equal(old.Annotations, updated.Annotations) || v1alpha1.InstallationOf(old) != v1alpha1.InstallationOf(updated) ||
			old.IsDerived() != updated.IsDerived() || !equality.Semantic.DeepEqual(old.Status.FromService, updated.Status.FromService)
	case *corev1.Node:
		old := o.nodes[updated.Name]
		o.nodes[updated.Name] = updated
		return old == nil || NodeMarkersOf(old) != NodeMarkersOf(updated) || !maps.Equal(old.Labels, updated.Labels) ||
			!equality.Semantic.DeepEqual(old.Spec.Taints, updated.Spec.Taints)
	case *corev1.Pod:
		old := putNamespaced(o.pods, updated.Namespace, updated.Name, updated)
		o.podIndex.replace(old, updated)
		return old == nil || PodOf(old) != PodOf(updated) || old.Status.Phase != updated.Status.Phase || !maps.Equal(old.Labels, updated.Labels) ||
			!maps.Equal(old.Annotations, updated.Annotations) || !slices.Equal(old.Status.PodIPs, updated.Status.PodIPs) ||
			pods.IsAgent(updated) && notRunningReason(old) != notRunningReason(updated)
	case *corev1.Namespace:
		old, choice := o.NamespaceChoice(updated.Name), optout.Of(updated)
		o.Delete(updated)
		if choice.FailoverOff {
			o.optedOutNamespaces = setEntry(o.optedOutNamespaces, updated.Name, true)
		}
		if choice.Mode != "" {
			o.namespaceModes = setEntry(o.namespaceModes, updated.Name, choice.Mode)
		}
		return old != o.NamespaceChoice(updated.Name)
	case *corev1.Service:
		old := putNamespaced(o.services, updated.Namespace, updated.Name, updated)
		return old == nil || !equality.Semantic.DeepEqual(old.Spec, updated.Spec) || !maps.Equal(old.Annotations, updated.Annotations) ||
			optout.Of(old) != optout.Of(updated)
	}
	return false
}

// Delete removes an object.
func (o *ObjectCache) Delete(object metav1.Object) {
	switch deleted := object.(type) {
	case *v1alpha1.Presence:
		delete(o.presences, KeyOf(deleted))
	case *corev1.Node:
		delete(o.nodes, deleted.Name)
	case *corev1.Pod:
		o.podIndex.replace(o.Pod(deleted.Namespace, deleted.Name), nil)
		delete(o.pods[deleted.Namespace], deleted.Name)
	case *corev1.Namespace:
		delete(o.optedOutNamespaces, deleted.Name)
		delete(o.namespaceModes, deleted.Name)
	case *corev1.Service:
		delete(o.services[deleted.Namespace], deleted.Name)
	}
}

func putNamespaced[T any](all map[string]map[string]*T, namespace, name string, object *T) (old *T) {
	old = all[namespace][name]
	all[namespace] = setEntry(all[namespace], name, object)
	return old
}

// setEntry sets an entry of a map that may be nil.
func setEntry[V any](all map[string]V, key string, value V) map[string]V {
	if all == nil {
		all = map[string]V{}
	}
	all[key] = value
	return all
}

// NamespaceChoice returns what the labels of a namespace say about moving clients.
func (o *ObjectCache) NamespaceChoice(namespace string) optout.Choice {
	return optout.Choice{Mode: o.namespaceModes[namespace], FailoverOff: o.optedOutNamespaces[namespace]}
}

// ServiceSelects reports whether a pod belongs to a Service, even while AcceptingLabel keeps it out.
func ServiceSelects(s *corev1.Service, pod *corev1.Pod) bool {
	return s.Spec.Type != corev1.ServiceTypeExternalName && selectorMatches(s.Spec.Selector, pod.Labels, true)
}

// Services iterates over the Services of a namespace, in no order.
func (o *ObjectCache) Services(namespace string) iter.Seq[*corev1.Service] {
	return maps.Values(o.services[namespace])
}

// Presence returns the Presence with the given key, even if it belongs to another Rollcall installation. It
// returns nil if there is none.
func (o *ObjectCache) Presence(key types.NamespacedName) *v1alpha1.Presence { return o.presences[key] }

// Presences iterates over all Presences, in no order.
func (o *ObjectCache) Presences(yield func(*v1alpha1.Presence) bool) {
	for _, p := range o.presences {
		if !yield(p) {
			return
		}
	}
}

// Pod returns a pod, whether or not a Presence selects it. It is nil if there is none.
func (o *ObjectCache) Pod(namespace, name string) *corev1.Pod { return o.pods[namespace][name] }

// Pods iterates over all pods, in no order.
func (o *ObjectCache) Pods(yield func(*corev1.Pod) bool) {
	for _, pods := range o.pods {
		for _, p := range pods {
			if !yield(p) {
				return
			}
		}
	}
}

// PodNamesOnNode returns the sorted names of a namespace's pods on a node.
func (o *ObjectCache) PodNamesOnNode(namespace, node string) []string {
	var names []string
	for _, p := range o.PodsOnNode(node) {
		if p.Namespace == namespace {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names)
	return names
}

// KeyOf returns the namespace and the name of an object.
func KeyOf(o metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}
