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

// workload is a Deployment, ReplicaSet, StatefulSet, DaemonSet or Rollout from a State.
type workload struct {
	ObjectRef
	resource metav1.Object
	selector *metav1.LabelSelector // nil for a Rollout
}

// indexWorkloads returns the workloads in a State by UID.
func (s *State) indexWorkloads() map[types.UID]workload {
	all := map[types.UID]workload{}
	add := func(kind string, o metav1.Object, selector *metav1.LabelSelector) {
		all[o.GetUID()] = workload{workloadRef(kind, o), o, selector}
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

func workloadRef(kind string, o metav1.Object) ObjectRef {
	gvk := appsv1.SchemeGroupVersion.WithKind(kind)
	if kind == RolloutKind.Kind {
		gvk = RolloutKind
	}
	return ObjectRef{Kind: gvk, Name: o.GetName(), UID: o.GetUID()}
}

// topOwner returns the workload that creates a pod: the Deployment, for example, and not its
// ReplicaSet. It returns nil if the pod belongs to no workload.
func (p *planner) topOwner(pod *corev1.Pod) *metav1.OwnerReference {
	ref := metav1.GetControllerOf(pod)
	if ref == nil {
		return nil
	}
	if rs, ok := p.workloadsByUID[ref.UID].resource.(*appsv1.ReplicaSet); ok {
		if parent := metav1.GetControllerOf(rs); parent != nil {
			return parent
		}
	}
	return ref
}

// rolloutOf returns the Rollout that a pod belongs to, or nil.
func (p *planner) rolloutOf(pod *corev1.Pod) *unstructured.Unstructured {
	ref := p.topOwner(pod)
	if ref == nil {
		return nil
	}
	r, _ := p.workloadsByUID[ref.UID].resource.(*unstructured.Unstructured)
	return r
}

// podTemplateOwner returns the object whose manifest contains the pod template of a pod. It returns false if
// the State doesn't have that object.
func (p *planner) podTemplateOwner(pod *corev1.Pod) (ObjectRef, bool) {
	ref := p.topOwner(pod)
	if ref == nil {
		return podLabelChange(pod, "").Object, true
	}
	w, known := p.workloadsByUID[ref.UID]
	if !known {
		return ObjectRef{Kind: schema.GroupVersionKind{Kind: ref.Kind}, Name: ref.Name, UID: ref.UID}, false
	}
	if r, ok := w.resource.(*unstructured.Unstructured); ok {
		object, _, err := p.rolloutTemplate(r, w.ObjectRef)
		return object, err == nil
	}
	return w.ObjectRef, true
}

// podOwner is a workload that finds its pods with a selector.
type podOwner struct {
	name     string // in the form kind/name
	kind     string
	selector labels.Selector
	// parentDeploymentName is the Deployment that owns a ReplicaSet, in the form kind/name.
	parentDeploymentName string
}

// ownerChain returns the workloads that a pod belongs to, the direct owner first.
func (p *planner) ownerChain(pod *corev1.Pod) []podOwner {
	ref, top := metav1.GetControllerOf(pod), p.topOwner(pod)
	if ref == nil {
		return nil
	}
	w, known := p.workloadsByUID[ref.UID]
	if !known {
		return []podOwner{{name: strings.ToLower(ref.Kind) + "/" + ref.Name, kind: ref.Kind, selector: p.OtherWorkloadSelectors[ref.UID].Selector}}
	}
	direct := podOwner{name: w.String(), kind: ref.Kind, selector: parseSelector(w.selector)}
	d, topKnown := p.workloadsByUID[top.UID]
	switch {
	case top.UID == ref.UID:
		return []podOwner{direct}
	case topKnown && top.Kind == "Deployment":
		direct.parentDeploymentName = d.String()
		return []podOwner{direct, {name: direct.parentDeploymentName, kind: top.Kind, selector: parseSelector(d.selector)}}
	default: // e.g. an Argo Rollout, which shares its selector with its ReplicaSets
		return []podOwner{{name: strings.ToLower(top.Kind) + "/" + top.Name, kind: top.Kind, selector: direct.selector}}
	}
}

// ownerUsingAcceptingLabel returns the pod's owner whose selector depends on the label
// rollcall.dev/accepting, or nil. Changing the label would orphan the pod from that owner.
func (p *planner) ownerUsingAcceptingLabel(pod *corev1.Pod) *podOwner {
	var found *podOwner
	for _, o := range p.ownerChain(pod) {
		if o.selector != nil && (DependsOnAcceptingLabel(o.selector) || excludesAcceptingLabel(o.selector)) {
			found = &o // prefer the topmost owner, because the user's manifest defines it
		}
	}
	return found
}

// checkOwnerSelectors returns an error if a workload's selector depends on the label rollcall.dev/accepting.
// Changing the label would then orphan a pod, which would keep running next to its replacement.
func (p *planner) checkOwnerSelectors() error {
	noted := map[types.UID]bool{}
	for _, pod := range p.livePods {
		if o := p.ownerUsingAcceptingLabel(pod); o != nil {
			return fmt.Errorf("%s selects its pods by the label %s: if Rollcall changed the label of a pod, %s would lose the pod and start another. %s. "+
				"Or set failover.divert to %s in the Presence",
				o.name, acceptingLabelKey, o.name, o.selectorFixHint(pod.Namespace), v1alpha1.DivertReadinessGate)
		}
		ref := metav1.GetControllerOf(pod)
		if ref == nil || noted[ref.UID] || p.OtherWorkloadSelectors[ref.UID].ReadError == "" {
			continue
		}
		noted[ref.UID] = true
		p.addNote("The selector of %s %s can't be read: %s. Make sure that it doesn't contain the label %s. "+
			"Otherwise %s loses a pod when Rollcall takes it out of service.",
			ref.Kind, ref.Name, p.OtherWorkloadSelectors[ref.UID].ReadError, acceptingLabelKey, ref.Name)
	}
	return nil
}

// selectorFixHint returns instructions for removing the accepting label from the workload's selector. Most workloads
// must be recreated, because their selector is immutable.
func (o *podOwner) selectorFixHint(namespace string) string {
	const recreate = "Remove the label from spec.selector in the manifest, run kubectl delete %s -n %s --cascade=orphan, which keeps the pods, " +
		"and apply the manifest"
	switch {
	case o.kind == "ReplicationController":
		return fmt.Sprintf("Remove the label from spec.selector: kubectl edit %s -n %s", o.name, namespace)
	case o.kind == "Deployment":
		return fmt.Sprintf(recreate+". Then run kubectl rollout restart %s -n %s", o.name, namespace, o.name, namespace)
	case o.parentDeploymentName != "": // only the ReplicaSet selects the label; its Deployment no longer does
		return fmt.Sprintf("Replace the ReplicaSet: kubectl rollout restart %s -n %s", o.parentDeploymentName, namespace)
	default:
		return fmt.Sprintf(recreate, o.name, namespace)
	}
}
