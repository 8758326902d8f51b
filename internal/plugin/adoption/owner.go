package adoption

import (
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// workload is a workload in a State.
type workload struct {
	Object
	is       metav1.Object
	selector *metav1.LabelSelector // nil for a Rollout
}

// byUID returns the workloads in a State by UID.
func (s *State) byUID() map[types.UID]workload {
	all := map[types.UID]workload{}
	add := func(kind string, o metav1.Object, selector *metav1.LabelSelector) {
		all[o.GetUID()] = workload{objectOf(kind, o), o, selector}
	}
	for i := range s.Deployments {
		add("Deployment", &s.Deployments[i], s.Deployments[i].Spec.Selector)
	}
	for i := range s.ReplicaSets {
		add("ReplicaSet", &s.ReplicaSets[i], s.ReplicaSets[i].Spec.Selector)
	}
	for i := range s.StatefulSets {
		add("StatefulSet", &s.StatefulSets[i], s.StatefulSets[i].Spec.Selector)
	}
	for i := range s.DaemonSets {
		add("DaemonSet", &s.DaemonSets[i], s.DaemonSets[i].Spec.Selector)
	}
	for i := range s.Rollouts {
		add(RolloutKind.Kind, &s.Rollouts[i], nil)
	}
	return all
}

func objectOf(kind string, o metav1.Object) Object {
	of := appsv1.SchemeGroupVersion.WithKind(kind)
	if kind == RolloutKind.Kind {
		of = RolloutKind
	}
	return Object{Kind: of, Name: o.GetName(), UID: o.GetUID()}
}

// creator returns the workload that creates a pod: the Deployment, for example, and not its
// ReplicaSet. It returns nil if the pod belongs to no workload.
func (p *planner) creator(pod *corev1.Pod) *metav1.OwnerReference {
	of := metav1.GetControllerOf(pod)
	if of == nil {
		return nil
	}
	if rs, ok := p.listed[of.UID].is.(*appsv1.ReplicaSet); ok {
		if above := metav1.GetControllerOf(rs); above != nil {
			return above
		}
	}
	return of
}

// rolloutOf returns the Rollout that a pod belongs to, or nil.
func (p *planner) rolloutOf(pod *corev1.Pod) *unstructured.Unstructured {
	of := p.creator(pod)
	if of == nil {
		return nil
	}
	r, _ := p.listed[of.UID].is.(*unstructured.Unstructured)
	return r
}

// written returns the object whose manifest contains the pod template of a pod. It returns false if
// the State doesn't have that object.
func (p *planner) written(pod *corev1.Pod) (Object, bool) {
	of := p.creator(pod)
	if of == nil {
		return labelled(pod, "").Object, true
	}
	w, known := p.listed[of.UID]
	if !known {
		return Object{Kind: schema.GroupVersionKind{Kind: of.Kind}, Name: of.Name, UID: of.UID}, false
	}
	if r, ok := w.is.(*unstructured.Unstructured); ok {
		object, _, err := p.templateOf(r, w.Object)
		return object, err == nil
	}
	return w.Object, true
}

// owner is a workload that finds its pods with a selector.
type owner struct {
	object   string // as kubectl writes it
	kind     string
	selector labels.Selector
	// above is the Deployment of a ReplicaSet, as kubectl writes it.
	above string
}

// owners returns the workloads that a pod belongs to. The nearest one comes first.
func (p *planner) owners(pod *corev1.Pod) []owner {
	of, above := metav1.GetControllerOf(pod), p.creator(pod)
	if of == nil {
		return nil
	}
	w, known := p.listed[of.UID]
	if !known {
		return []owner{{object: strings.ToLower(of.Kind) + "/" + of.Name, kind: of.Kind, selector: p.Bindings[of.UID].Selector}}
	}
	near := owner{object: w.String(), kind: of.Kind, selector: selectorOf(w.selector)}
	d, deployed := p.listed[above.UID]
	switch {
	case above.UID == of.UID:
		return []owner{near}
	case deployed && above.Kind == "Deployment":
		near.above = d.String()
		return []owner{near, {object: near.above, kind: above.Kind, selector: selectorOf(d.selector)}}
	default: // such as a Rollout, which uses its own selector for its ReplicaSets
		return []owner{{object: strings.ToLower(above.Kind) + "/" + above.Name, kind: above.Kind, selector: near.selector}}
	}
}

// bound returns the workload of a pod that would lose the pod if the label changed, or nil.
func (p *planner) bound(pod *corev1.Pod) *owner {
	var found *owner
	for _, o := range p.owners(pod) {
		if o.selector != nil && (Binds(o.selector) || forbids(o.selector)) {
			found = &o // the last one is the one in the user's manifest
		}
	}
	return found
}

// attached returns an error if a workload would lose its pod when Rollcall takes the pod out of
// service. The pod would keep running beside the one that replaces it.
func (p *planner) attached() error {
	noted := map[types.UID]bool{}
	for _, pod := range p.live {
		if o := p.bound(pod); o != nil {
			return fmt.Errorf("%s selects its pods by the label %s: if Rollcall changed the label of a pod, %s would lose the pod and start another. %s. Or set failover.divert to %s in the Presence",
				o.object, key, o.object, o.remedy(pod.Namespace), v1alpha1.DivertReadinessGate)
		}
		of := metav1.GetControllerOf(pod)
		if of == nil || noted[of.UID] || p.Bindings[of.UID].Unread == "" {
			continue
		}
		noted[of.UID] = true
		p.note("The selector of %s %s can't be read: %s. Make sure that it doesn't contain the label %s. Otherwise %s loses a pod when Rollcall takes it out of service.",
			of.Kind, of.Name, p.Bindings[of.UID].Unread, key, of.Name)
	}
	return nil
}

// remedy says how to remove the label from the selector. Kubernetes doesn't allow that change for
// most workloads.
func (o *owner) remedy(namespace string) string {
	const recreate = "Remove the label from spec.selector in the manifest, run kubectl delete %s -n %s --cascade=orphan, which keeps the pods, and apply the manifest"
	switch {
	case o.kind == "ReplicationController":
		return fmt.Sprintf("Remove the label from spec.selector: kubectl edit %s -n %s", o.object, namespace)
	case o.kind == "Deployment":
		return fmt.Sprintf(recreate+". Then run kubectl rollout restart %s -n %s", o.object, namespace, o.object, namespace)
	case o.above != "": // the Deployment has another selector by now
		return fmt.Sprintf("Replace the ReplicaSet: kubectl rollout restart %s -n %s", o.above, namespace)
	default:
		return fmt.Sprintf(recreate, o.object, namespace)
	}
}
