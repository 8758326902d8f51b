package cluster

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// Change says how much a changed object matters.
type Change int

const (
	// NoChange means that the fields that an inventory uses are the same as before.
	NoChange Change = iota
	// UnwatchedChange means that the object has changed, but isn't part of the inventory.
	UnwatchedChange
	// InventoryChange means that the next inventory may differ from the last one.
	InventoryChange
)

// Apply puts an object into the ObjectCache or deletes it, and notes which parts of the inventory it affects.
func (b *InventoryBuilder) Apply(object metav1.Object, deleted bool) Change {
	namespace, name := object.GetNamespace(), object.GetName()
	oldPod, oldService := b.objects.pods[namespace][name], b.objects.services[namespace][name]
	differs, isWatched := deleted, true
	if deleted {
		b.objects.Delete(object)
	} else {
		differs = b.objects.Put(object)
	}
	if _, isPresence := object.(*v1alpha1.Presence); isPresence {
		b.notePresence(namespace, name, differs)
	}
	if !differs {
		return NoChange
	}
	switch object.(type) {
	case *corev1.Node:
		b.changedNodes[name] = true
	case *corev1.Pod:
		isWatched = b.notePod(namespace, name, oldPod)
	case *corev1.Service:
		isWatched = b.noteService(namespace, oldService, b.objects.services[namespace][name])
	case *corev1.Namespace:
		isWatched = false
	}
	if !isWatched && b.last != nil {
		return UnwatchedChange
	}
	return InventoryChange
}

// notePresence makes the next inventory use the cached version of a Presence. differs is false if only its
// status has changed.
func (b *InventoryBuilder) notePresence(namespace, name string, differs bool) {
	e, p := b.entries[namespace][name], b.objects.Presence(types.NamespacedName{Namespace: namespace, Name: name})
	if e != nil && !differs && equality.Semantic.DeepEqual(e.presence.Spec, p.Spec) {
		e.presence, b.statusesChanged = p, true
		return
	}
	if e != nil {
		b.removed = append(b.removed, e)
		delete(b.entries[namespace], name)
		delete(b.selectors, namespace)
	}
	if p != nil {
		putNamespaced(b.entries, namespace, name, &presenceEntry{presence: p, isOutdated: true})
	}
	b.ordered, b.changedNamespaces[namespace] = nil, true
}

// notePod marks as outdated the Presences that select a changed pod, or selected it before the change. It reports
// whether the pod is part of the inventory.
func (b *InventoryBuilder) notePod(namespace, name string, old *corev1.Pod) (isWatched bool) {
	pod := b.objects.Pod(namespace, name)
	if namespace == b.installation.Namespace && (isOwnPod(old) || isOwnPod(pod)) {
		b.ownPodsChanged, isWatched = true, true
	}
	if b.selectors[namespace] == nil && len(b.entries[namespace]) > 0 {
		b.selectors[namespace] = indexSelectors(b.entries[namespace])
	}
	for _, e := range b.selectors[namespace].candidates(old, pod) {
		i, matched := slices.BinarySearch(e.podNames, name)
		switch matches := pod != nil && e.selector.Matches(labels.Set(pod.Labels)); {
		case !matches && !matched:
			continue
		case !matched:
			e.podNames = slices.Insert(e.podNames, i, name)
		case !matches:
			e.podNames = slices.Delete(e.podNames, i, i+1)
		}
		b.markOutdated(e)
		isWatched = true
	}
	return isWatched
}

// isOwnPod reports whether the inventory depends on a pod of the installation's namespace, even if no Presence
// selects it. p can be nil.
func isOwnPod(p *corev1.Pod) bool { return p != nil && pods.IsAgent(p) || spreadComponentOf(p) != "" }

// noteService marks as outdated the Presences with a pod that a changed Service selects. versions are the Service
// before and after the change, and either can be nil. It reports whether it has marked any Presence.
func (b *InventoryBuilder) noteService(namespace string, versions ...*corev1.Service) (isWatched bool) {
	b.index.forgetServices(namespace)
	return b.markPresencesOf(namespace, versions...)
}

func (b *InventoryBuilder) markPresencesOf(namespace string, versions ...*corev1.Service) (isWatched bool) {
	for _, e := range b.entries[namespace] {
		for pod := range b.matchingPods(e) {
			if slices.ContainsFunc(versions, func(s *corev1.Service) bool {
				return s != nil && (selectorMatches(s.Spec.Selector, pod.Labels, true) || selectorMatches(s.Spec.Selector, pod.Labels, false))
			}) {
				b.markOutdated(e)
				isWatched = true
				break
			}
		}
	}
	return isWatched
}

func (b *InventoryBuilder) markOutdated(e *presenceEntry) {
	e.isOutdated, b.changedNamespaces[e.presence.Namespace] = true, true
}

// IsSliceWatched reports whether an EndpointSlice may belong to a Service of watched pods.
func (b *InventoryBuilder) IsSliceWatched(slice *discoveryv1.EndpointSlice) bool {
	service := serviceOf(slice).Name
	for _, e := range b.entries[slice.Namespace] {
		if d := &e.uncontested.Diversion; e.isOutdated || d.PodsByService[service] != nil || slices.Contains(d.DivertableServices, service) {
			return true
		}
	}
	return false
}
