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

// PausedByAdoptionLabel marks a Deployment that kubectl presence adopt has paused and must resume. It is a
// label, because Kubernetes would copy an annotation to the ReplicaSets and restore it on a rollback.
const PausedByAdoptionLabel = "rollcall.dev/adopting"

// planDeployment changes the pod template of a Deployment without a rollout.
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
func (p *planner) planDeployment(pod *corev1.Pod, podReplicaSet *appsv1.ReplicaSet, d *appsv1.Deployment) error {
	object := workloadRef("Deployment", d)
	change, needed, err := p.podTemplateLabelChange(object, &d.Spec.Template)
	if err != nil {
		return err
	}
	pausedByUs := d.Spec.Paused && d.Labels[PausedByAdoptionLabel] == labelValueTrue
	if !needed && !pausedByUs && (p.Undo || p.serviceSelectsAcceptingLabel()) {
		return nil
	}
	replicaSets := p.replicaSetsOf(d)
	current := currentReplicaSet(d, replicaSets)
	switch {
	case current == nil && d.Spec.Paused:
		return fmt.Errorf("%s is paused, and has changes that aren't rolled out. Resume it, wait for %s, and run this command again",
			object, p.rolloutStatusCommand(object))
	case current == nil || current.UID != podReplicaSet.UID ||
		slices.ContainsFunc(replicaSets, func(rs *appsv1.ReplicaSet) bool { return rs != current && hasReplicas(rs) }):
		return fmt.Errorf("%s is being rolled out (pod %s belongs to ReplicaSet %s). Wait for %s, and run this command again",
			object, pod.Name, podReplicaSet.Name, p.rolloutStatusCommand(object))
	case !needed && !pausedByUs:
		return nil
	}
	for _, rs := range replicaSets {
		if rs == current {
			break
		}
		if templatesEqual(&rs.Spec.Template, &current.Spec.Template, acceptingLabelKey) {
			return fmt.Errorf("%s has an older ReplicaSet %s that differs from the current one only in the label, and Kubernetes would switch back to it. "+
				"Delete it (it has no pods), and run this command again: kubectl delete replicaset %s -n %s",
				object, rs.Name, rs.Name, rs.Namespace)
		}
	}
	replicaSetChanges, err := p.replicaSetChanges(replicaSets)
	if err != nil {
		return err
	}
	p.warnIfWorkloadHasOwner(d, object.String())
	if !d.Spec.Paused {
		pausedByUs = true
		p.addStep("Pause the Deployment for a moment, so that Kubernetes doesn't restart its pods while the templates differ.",
			WaitObservedGeneration, []ObjectChange{{Object: object, Edits: []FieldEdit{
				{Path: []string{"metadata", "labels", PausedByAdoptionLabel}, OldValue: nilIfEmpty(d.Labels[PausedByAdoptionLabel]), NewValue: labelValueTrue},
				{Path: []string{"spec", "paused"}, NewValue: true},
			}}})
	}
	title := "Add the label to the pod templates of its ReplicaSets. Old revisions get it too, so that a rollback keeps it."
	if p.Undo {
		title = "Remove the label from the pod templates of its ReplicaSets."
	}
	p.addStep(title, WaitObservedGeneration, replicaSetChanges)
	title = p.templateStepTitle("Deployment") + " No pod restarts, because a ReplicaSet has the same template."
	if !needed {
		change.Edits = nil
		title = "The pod template of the Deployment is correct."
	}
	if pausedByUs {
		title += " Resume the Deployment."
		change.Edits = append(change.Edits,
			FieldEdit{Path: []string{"spec", "paused"}, OldValue: true},
			FieldEdit{Path: []string{"metadata", "labels", PausedByAdoptionLabel}, OldValue: labelValueTrue})
	}
	if len(change.Edits) > 0 {
		p.addStep(title, WaitObservedGeneration, []ObjectChange{change})
	}
	return nil
}

// replicaSetsOf returns the ReplicaSets of a workload, the oldest first. Kubernetes uses the same
// order.
func (p *planner) replicaSetsOf(owner metav1.Object) []*appsv1.ReplicaSet {
	var replicaSets []*appsv1.ReplicaSet
	for i := range p.ReplicaSets {
		if rs := &p.ReplicaSets[i]; isControlledBy(rs, owner.GetUID()) {
			replicaSets = append(replicaSets, rs)
		}
	}
	slices.SortFunc(replicaSets, func(a, b *appsv1.ReplicaSet) int {
		if d := a.CreationTimestamp.Compare(b.CreationTimestamp.Time); d != 0 {
			return d
		}
		return strings.Compare(a.Name, b.Name)
	})
	return replicaSets
}

// currentReplicaSet returns the ReplicaSet whose pod template equals the Deployment's. If an interrupted run
// of kubectl presence adopt has left the Deployment paused, the templates may differ in the label
// rollcall.dev/accepting.
func currentReplicaSet(d *appsv1.Deployment, replicaSets []*appsv1.ReplicaSet) *appsv1.ReplicaSet {
	for _, rs := range replicaSets {
		if templatesEqual(&rs.Spec.Template, &d.Spec.Template) {
			return rs
		}
	}
	for _, rs := range replicaSets {
		if d.Spec.Paused && hasReplicas(rs) && templatesEqual(&rs.Spec.Template, &d.Spec.Template, acceptingLabelKey) {
			return rs
		}
	}
	return nil
}

// templatesEqual reports whether two pod templates are equal, except for their hashes and the given labels.
func templatesEqual(a, b *corev1.PodTemplateSpec, ignoredLabels ...string) bool {
	a, b = a.DeepCopy(), b.DeepCopy()
	for _, l := range append(ignoredLabels, appsv1.DefaultDeploymentUniqueLabelKey, rolloutHashLabel) {
		delete(a.Labels, l)
		delete(b.Labels, l)
	}
	return equality.Semantic.DeepEqual(a, b)
}

// hasReplicas reports whether a ReplicaSet has pods, or should have some.
func hasReplicas(rs *appsv1.ReplicaSet) bool {
	return rs.Status.Replicas > 0 || rs.Spec.Replicas == nil || *rs.Spec.Replicas > 0
}
