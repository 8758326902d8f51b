package adoption

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// HeldLabel marks a Deployment that an adoption has paused and must resume. It isn't an annotation,
// because Kubernetes copies those to ReplicaSets, and back after a rollback.
const HeldLabel = "rollcall.dev/adopting"

// deployment changes the pod template of a Deployment without a rollout.
//
// Kubernetes starts a rollout if no ReplicaSet has the same pod template as the Deployment
// (FindNewReplicaSet in pkg/controller/deployment/util; the label pod-template-hash doesn't count).
// A change in the template of a ReplicaSet restarts no pods. The plan therefore makes the same
// change in both. The Deployment is paused in between, so that its controller doesn't create a new
// ReplicaSet.
//
// The Deployment's status.observedGeneration shows that the Deployment controller has seen the
// pause. The ReplicaSets' status.observedGeneration shows that it has seen their change, too: the
// Deployment controller and the ReplicaSet controller read ReplicaSets from the same cache.
//
// Older ReplicaSets get the label too. Otherwise the Service wouldn't route to the pods after a
// rollback.
func (p *planner) deployment(pod *corev1.Pod, of *appsv1.ReplicaSet, d *appsv1.Deployment) error {
	object := objectOf("Deployment", d)
	change, needed, err := p.template(object, &d.Spec.Template)
	if err != nil {
		return err
	}
	held := d.Spec.Paused && d.Labels[HeldLabel] == on
	if !needed && !held && (p.Undo || p.following()) {
		return nil
	}
	all := p.revisions(d)
	current := newest(d, all)
	switch {
	case current == nil && d.Spec.Paused:
		return fmt.Errorf("%s is paused, and has changes that aren't rolled out. Resume it, wait for %s, and run this command again", object, p.rollout(object))
	case current == nil || current.UID != of.UID || slices.ContainsFunc(all, func(rs *appsv1.ReplicaSet) bool { return rs != current && populated(rs) }):
		return fmt.Errorf("%s is being rolled out (pod %s belongs to ReplicaSet %s). Wait for %s, and run this command again", object, pod.Name, of.Name, p.rollout(object))
	case !needed && !held:
		return nil
	}
	for _, rs := range all {
		if rs == current {
			break
		}
		if alike(&rs.Spec.Template, &current.Spec.Template, key) {
			return fmt.Errorf("%s has an older ReplicaSet %s that differs from the current one only in the label, and Kubernetes would switch back to it. Delete it (it has no pods), and run this command again: kubectl delete replicaset %s -n %s",
				object, rs.Name, rs.Name, rs.Namespace)
		}
	}
	sets, err := p.templates(all)
	if err != nil {
		return err
	}
	p.managed(d, object.String())
	if !d.Spec.Paused {
		held = true
		p.step("Pause the Deployment for a moment, so that Kubernetes doesn't restart its pods while the templates differ.", Observed, []Change{{Object: object, Edits: []Edit{
			{Path: []string{"metadata", "labels", HeldLabel}, From: some(d.Labels[HeldLabel]), To: on},
			{Path: []string{"spec", "paused"}, To: true},
		}}})
	}
	title := "Add the label to the pod templates of its ReplicaSets. Old revisions get it too, so that a rollback keeps it."
	if p.Undo {
		title = "Remove the label from the pod templates of its ReplicaSets."
	}
	p.step(title, Observed, sets)
	title = p.templated("Deployment") + " No pod restarts, because a ReplicaSet has the same template."
	if !needed {
		change.Edits = nil
		title = "The pod template of the Deployment is correct."
	}
	if held {
		title += " Resume the Deployment."
		change.Edits = append(change.Edits,
			Edit{Path: []string{"spec", "paused"}, From: true},
			Edit{Path: []string{"metadata", "labels", HeldLabel}, From: on})
	}
	if len(change.Edits) > 0 {
		p.step(title, Observed, []Change{change})
	}
	return nil
}

// revisions returns the ReplicaSets of a workload, the oldest first. Kubernetes uses the same
// order.
func (p *planner) revisions(of metav1.Object) []*appsv1.ReplicaSet {
	var all []*appsv1.ReplicaSet
	for i := range p.ReplicaSets {
		if rs := &p.ReplicaSets[i]; owned(rs, of.GetUID()) {
			all = append(all, rs)
		}
	}
	slices.SortFunc(all, func(a, b *appsv1.ReplicaSet) int {
		if d := a.CreationTimestamp.Compare(b.CreationTimestamp.Time); d != 0 {
			return d
		}
		return strings.Compare(a.Name, b.Name)
	})
	return all
}

// newest returns the current ReplicaSet of a Deployment. If an interrupted adoption has left the
// Deployment paused, it returns the one that will be current.
func newest(d *appsv1.Deployment, all []*appsv1.ReplicaSet) *appsv1.ReplicaSet {
	for _, rs := range all {
		if alike(&rs.Spec.Template, &d.Spec.Template) {
			return rs
		}
	}
	for _, rs := range all {
		if d.Spec.Paused && populated(rs) && alike(&rs.Spec.Template, &d.Spec.Template, key) {
			return rs
		}
	}
	return nil
}

// alike reports whether two pod templates are equal, except for their hashes and the given labels.
func alike(a, b *corev1.PodTemplateSpec, but ...string) bool {
	a, b = a.DeepCopy(), b.DeepCopy()
	for _, l := range append(but, appsv1.DefaultDeploymentUniqueLabelKey, rolloutHash) {
		delete(a.Labels, l)
		delete(b.Labels, l)
	}
	return equality.Semantic.DeepEqual(a, b)
}

// populated reports whether a ReplicaSet has pods, or should have some.
func populated(rs *appsv1.ReplicaSet) bool {
	return rs.Status.Replicas > 0 || rs.Spec.Replicas == nil || *rs.Spec.Replicas > 0
}
