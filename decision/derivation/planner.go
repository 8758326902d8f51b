// Package derivation decides what Rollcall takes from Services: the settings of each Presence with
// servers.service, and which Services get a derived Presence. It does no I/O. Package controllers/derive
// gives it the objects, and carries out its plans.
//
// It isn't part of the core, because it reads the headers of probes. They may be secrets, and users share the
// core's recordings.
package derivation

import (
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/prestop"
)

// Config configures a Planner.
type Config struct {
	Installation v1alpha1.Installation
	// WatchServices makes the Planner derive Presences. Without it, the Planner deletes the derived ones.
	WatchServices bool
	Template      Template
	// AddsPreStop makes the Planner say whether pods are eligible for the preStop hook. It then needs the workloads.
	AddsPreStop bool
}

// Planner keeps the objects of a cluster, and plans one namespace at a time. It never changes the objects.
// Only one goroutine may use it.
type Planner struct {
	cfg        Config
	namespaces map[string]*namespace
	changed    map[string]bool // the namespaces that need a new plan
	places     places
}

// namespace holds the objects of one namespace, by name.
type namespace struct {
	object    *corev1.Namespace // nil while the Planner hasn't got it
	services  map[string]*corev1.Service
	presences map[string]*v1alpha1.Presence // of pods, and of all installations
	pods      podIndex
	workloads map[prestop.WorkloadRef]Object
	// written are the settings that the caller has written, by the UID of the Presence. They have the paths
	// and headers of probes, which cached Presences lack.
	written map[types.UID]*v1alpha1.ServiceSettings
	// inheritances has the results of PutJSON, by the UID of the Presence.
	inheritances map[types.UID]inheritance
	reported     map[noticeKey]bool // the notices that the last plan has found
}

// NewPlanner returns a Planner without objects.
func NewPlanner(cfg Config) *Planner {
	return &Planner{
		cfg: cfg, namespaces: map[string]*namespace{}, changed: map[string]bool{},
		places: places{claims: map[string][]*v1alpha1.Presence{}, stale: map[string]bool{}},
	}
}

func (p *Planner) namespaceOf(o metav1.Object) (string, *namespace) {
	name := o.GetNamespace()
	if _, ok := o.(*corev1.Namespace); ok {
		name = o.GetName()
	}
	if p.namespaces[name] == nil {
		p.namespaces[name] = &namespace{
			services: map[string]*corev1.Service{}, presences: map[string]*v1alpha1.Presence{}, workloads: map[prestop.WorkloadRef]Object{},
		}
	}
	return name, p.namespaces[name]
}

// Put adds or replaces a Namespace, a Service, a workload, a pod or a Presence. Of a pod, it needs the metadata and
// the phase. The headers in a Presence must be hidden, as by cluster.StripUnusedFields.
func (p *Planner) Put(o metav1.Object) {
	name, ns := p.namespaceOf(o)
	changed := false
	switch o := o.(type) {
	case *corev1.Pod:
		changed = ns.pods.put(o)
	case *appsv1.Deployment, *appsv1.StatefulSet:
		w := prestop.WorkloadOf(o)
		old := ns.workloads[w.WorkloadRef]
		ns.workloads[w.WorkloadRef] = o.(Object)
		changed = old == nil || !sameMetadata(old, o) || prestop.WorkloadOf(old) != w
	case *corev1.Namespace:
		changed, ns.object = ns.object == nil || !sameMetadata(ns.object, o), o
	case *corev1.Service:
		old := ns.services[o.Name]
		ns.services[o.Name] = o
		changed = old == nil || !sameMetadata(old, o) || !equality.Semantic.DeepEqual(old.Spec, o.Spec)
	case *v1alpha1.Presence:
		if o.Spec.Servers == nil {
			p.Delete(o) // a Presence of servers may have had this name
			return
		}
		old := ns.presences[o.Name]
		ns.presences[o.Name] = o
		changed = old == nil || !sameMetadata(old, o) || !equality.Semantic.DeepEqual(old.Status.FromService, o.Status.FromService)
	}
	if changed {
		p.changed[name], p.places.stale[name] = true, true
	}
}

// Delete removes an object.
func (p *Planner) Delete(o metav1.Object) {
	name, ns := p.namespaceOf(o)
	changed := true
	switch o := o.(type) {
	case *corev1.Pod:
		changed = ns.pods.delete(o.Name)
	case *appsv1.Deployment, *appsv1.StatefulSet:
		delete(ns.workloads, prestop.WorkloadOf(o).WorkloadRef)
	case *corev1.Namespace:
		ns.object = nil
	case *corev1.Service:
		delete(ns.services, o.Name)
	case *v1alpha1.Presence:
		changed = ns.presences[o.Name] != nil
		delete(ns.presences, o.Name)
	}
	if ns.object == nil && len(ns.services)+len(ns.presences)+len(ns.workloads)+len(ns.pods.all) == 0 {
		delete(p.namespaces, name)
		if p.places.claims[name] != nil {
			p.places.stale[name] = true
			p.sharePlaces() // no plan follows for this namespace
		}
	} else if changed {
		p.changed[name], p.places.stale[name] = true, true
	}
}

func sameMetadata(a, b metav1.Object) bool {
	return a.GetUID() == b.GetUID() && a.GetGeneration() == b.GetGeneration() && maps.Equal(a.GetLabels(), b.GetLabels()) &&
		maps.Equal(a.GetAnnotations(), b.GetAnnotations()) &&
		a.GetDeletionTimestamp().Equal(b.GetDeletionTimestamp()) && equality.Semantic.DeepEqual(a.GetOwnerReferences(), b.GetOwnerReferences())
}

// TakeChanged returns the sorted namespaces that need a new plan, and forgets them. A pod changes its
// namespace only if it is the first or the last of its revision that a selector matches.
func (p *Planner) TakeChanged() []string {
	names := slices.Sorted(maps.Keys(p.changed))
	clear(p.changed)
	return names
}

// PutSpec adds a complete pod that Plan.Read has asked for. The Planner ignores it if the pod was replaced.
func (p *Planner) PutSpec(pod *corev1.Pod) {
	if ns := p.namespaces[pod.Namespace]; ns != nil {
		ns.pods.putSpec(pod)
	}
}

// MarkWritten records that a status of Plan.Statuses is written.
func (p *Planner) MarkWritten(s Status) {
	if ns := p.namespaces[s.Presence.Namespace]; ns != nil {
		if ns.written == nil {
			ns.written = map[types.UID]*v1alpha1.ServiceSettings{}
		}
		ns.written[s.Presence.UID] = s.Settings
	}
}
