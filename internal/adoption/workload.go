package adoption

import (
	"fmt"
	"math"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// planWorkloads plans the changes of the pod templates.
func (p *planner) planWorkloads() error {
	done := map[types.UID]bool{}
	for _, pod := range p.livePods {
		owner := metav1.GetControllerOf(pod)
		if owner == nil {
			if !p.Undo {
				p.addNote("Pod %s belongs to no workload. If you recreate it, give it the label %s: %q. Otherwise the Service won't route to it.",
					pod.Name, acceptingLabelKey, labelValueTrue)
			}
			continue
		}
		if done[owner.UID] {
			continue
		}
		coversAllPods, err := p.planWorkload(pod, owner)
		if err != nil {
			return err
		}
		done[owner.UID] = coversAllPods
	}
	return nil
}

// planWorkload adds the steps that change the pod template of a pod's owner. coversAllPods is true if the
// caller can skip the other pods of the same owner.
func (p *planner) planWorkload(pod *corev1.Pod, owner *metav1.OwnerReference) (coversAllPods bool, err error) {
	switch w := p.workloadsByUID[owner.UID].resource.(type) {
	case *appsv1.ReplicaSet:
		return p.planReplicaSet(pod, w)
	case *appsv1.StatefulSet:
		return true, p.planStatefulSet(w)
	case *appsv1.DaemonSet:
		return true, p.planDaemonSet(w)
	}
	return false, p.handleUnsupportedWorkload(pod, owner.Kind, owner.Name)
}

// handleUnsupportedWorkload handles a workload whose pod template this command can't change. It returns an
// error if the pod lacks the accepting label, and otherwise adds a note.
func (p *planner) handleUnsupportedWorkload(pod *corev1.Pod, kind, name string) error {
	switch _, has := pod.Labels[acceptingLabelKey]; {
	case p.Undo:
		p.addNote("%s %s creates pod %s. If its pod template has the label %s, remove it there.", kind, name, pod.Name, acceptingLabelKey)
	case !has:
		return fmt.Errorf("%s %s creates pod/%s, and this command can't change its pod template. "+
			"Add the label %s: %q there, and run this command again when the pods have it",
			kind, name, pod.Name, acceptingLabelKey, labelValueTrue)
	default:
		p.addNote("%s %s creates pod %s. Make sure that its pod template has the label %s: %q. Otherwise the Service won't route to new pods.",
			kind, name, pod.Name, acceptingLabelKey, labelValueTrue)
	}
	return nil
}

// warnIfWorkloadHasOwner adds a note to the plan if the workload is controlled by another object, because
// that object's controller may revert the change.
func (p *planner) warnIfWorkloadHasOwner(o metav1.Object, name string) {
	if owner := metav1.GetControllerOf(o); owner != nil {
		p.addNote("%s belongs to %s %s, which may revert the change. Make the change there as well.", name, owner.Kind, owner.Name)
	}
}

func (p *planner) planReplicaSet(pod *corev1.Pod, rs *appsv1.ReplicaSet) (coversAllPods bool, err error) {
	owner := metav1.GetControllerOf(rs)
	if owner == nil {
		change, needed, err := p.podTemplateLabelChange(workloadRef("ReplicaSet", rs), &rs.Spec.Template)
		if needed {
			p.addStep(p.templateStepTitle("ReplicaSet")+" No pod restarts.", WaitObservedGeneration, []ObjectChange{change})
		}
		return true, err
	}
	switch w := p.workloadsByUID[owner.UID].resource.(type) {
	case *appsv1.Deployment:
		return true, p.planDeployment(pod, rs, w)
	case *unstructured.Unstructured:
		return true, p.planArgoRollout(pod, rs, w)
	}
	return false, p.handleUnsupportedWorkload(pod, owner.Kind, owner.Name)
}

func (p *planner) planStatefulSet(s *appsv1.StatefulSet) error {
	object := workloadRef("StatefulSet", s)
	change, needed, err := p.podTemplateLabelChange(object, &s.Spec.Template)
	rolling := s.Spec.UpdateStrategy.Type != appsv1.OnDeleteStatefulSetStrategyType
	var partition int32
	if r := s.Spec.UpdateStrategy.RollingUpdate; rolling && r != nil && r.Partition != nil {
		partition = *r.Partition
	}
	switch {
	case err != nil:
		return err
	case needed && partition > 0:
		return fmt.Errorf("%s has spec.updateStrategy.rollingUpdate.partition %d, so Kubernetes would recreate the pods below it from the old template, "+
			"without the label. Set the partition to 0, wait for %s, and run this command again",
			object, partition, p.rolloutStatusCommand(object))
	case !needed && !p.Undo && !p.serviceSelectsAcceptingLabel() && rolling && s.Status.CurrentRevision != s.Status.UpdateRevision:
		return fmt.Errorf("%s is being rolled out, and may still create pods without the label. Wait for %s, and run this command again",
			object, p.rolloutStatusCommand(object))
	case needed:
		p.warnIfWorkloadHasOwner(s, object.String())
		maxUnavailable := 1
		if r := s.Spec.UpdateStrategy.RollingUpdate; r != nil {
			maxUnavailable = scaledPodCount(r.MaxUnavailable, len(p.livePods))
		}
		return p.planChangeWithPodRestart(object, s.UID, change, rolling, maxUnavailable, false)
	}
	return nil
}

func (p *planner) planDaemonSet(d *appsv1.DaemonSet) error {
	object := workloadRef("DaemonSet", d)
	change, needed, err := p.podTemplateLabelChange(object, &d.Spec.Template)
	if err != nil || !needed {
		return err
	}
	p.warnIfWorkloadHasOwner(d, object.String())
	maxUnavailable, surges := 1, false
	if r := d.Spec.UpdateStrategy.RollingUpdate; r != nil {
		maxUnavailable, surges = scaledPodCount(r.MaxUnavailable, len(p.livePods)), r.MaxSurge != nil && scaledPodCount(r.MaxSurge, len(p.livePods)) > 0
	}
	return p.planChangeWithPodRestart(object, d.UID, change, d.Spec.UpdateStrategy.Type != appsv1.OnDeleteDaemonSetStrategyType, maxUnavailable, surges)
}

// planChangeWithPodRestart adds a step that changes the pod template of a StatefulSet or DaemonSet. rolling
// is true if the update strategy is RollingUpdate, in which case Kubernetes restarts up to maxUnavailable
// pods at once. surges is true if new pods start before old ones stop.
func (p *planner) planChangeWithPodRestart(object ObjectRef, uid types.UID, change ObjectChange, rolling bool, maxUnavailable int, surges bool) error {
	readyPods := p.readyPodCount(uid)
	switch {
	case !rolling:
		p.addStep(p.templateStepTitle(object.Kind.Kind)+" No pod restarts, because the updateStrategy is OnDelete.",
			WaitObservedGeneration, []ObjectChange{change})
	case readyPods > 0 && readyPods <= maxUnavailable && !surges:
		return fmt.Errorf("%s has the updateStrategy RollingUpdate, so Kubernetes restarts its pods when the pod template changes, "+
			"and service/%s would have no endpoints meanwhile. Set spec.updateStrategy.type to OnDelete first, or start more pods",
			object, p.Service.Name)
	case !p.AllowRestart:
		return fmt.Errorf("%s has the updateStrategy RollingUpdate, so Kubernetes restarts its pods when the pod template changes. "+
			"Add --restart to allow that, or set spec.updateStrategy.type to OnDelete first",
			object)
	default:
		p.addStep(p.templateStepTitle(object.Kind.Kind)+" THIS RESTARTS ALL ITS PODS, one after another. The next step waits for that.",
			WaitRolledOut, []ObjectChange{change})
	}
	return nil
}

// readyPodCount returns how many of the Service's ready pods belong to a workload. If other workloads also
// have ready pods, it returns math.MaxInt, because restarting this workload can't leave the Service without
// endpoints.
func (p *planner) readyPodCount(ownerUID types.UID) int {
	n := 0
	for _, pod := range p.livePods {
		switch {
		case !isPodReady(pod) || pod.Labels[acceptingLabelKey] == labelValueFalse:
		case isControlledBy(pod, ownerUID):
			n++
		default:
			return math.MaxInt
		}
	}
	return n
}

// scaledPodCount resolves a number or a percentage of total to a number of pods. The default is 1.
func scaledPodCount(v *intstr.IntOrString, total int) int {
	if v == nil {
		return 1
	}
	n, err := intstr.GetScaledValueFromIntOrPercent(v, total, true)
	if err != nil {
		return total
	}
	return n
}

// templateStepTitle returns the title of a step that changes a pod template.
func (p *planner) templateStepTitle(kind string) string {
	if p.Undo {
		return "Remove the label from the pod template of the " + kind + "."
	}
	return "Add the label to the pod template of the " + kind + ", for new pods."
}

// rolloutStatusCommand returns the command that waits for the rollout of a workload.
func (p *planner) rolloutStatusCommand(o ObjectRef) string {
	return "kubectl rollout status " + strings.ToLower(o.Kind.Kind) + "/" + o.Name + " -n " + p.Service.Namespace
}

// podTemplateLabelChange returns the change that a pod template needs, if any.
func (p *planner) podTemplateLabelChange(o ObjectRef, t *corev1.PodTemplateSpec) (change ObjectChange, needed bool, err error) {
	value, has := t.Labels[acceptingLabelKey]
	if has && value != labelValueTrue {
		return ObjectChange{}, false, fmt.Errorf("the pod template of %s has the label %s: %q. Set it to %q, or remove it, and run this command again",
			o, acceptingLabelKey, value, labelValueTrue)
	}
	return ObjectChange{Object: o, Edits: []FieldEdit{{Path: []string{"spec", "template", "metadata", "labels", acceptingLabelKey}, OldValue: nilIfEmpty(value), NewValue: nilIfEmpty(p.desiredLabelValue)}}}, value != p.desiredLabelValue, nil
}

// replicaSetChanges returns the changes that the pod templates of ReplicaSets need.
func (p *planner) replicaSetChanges(replicaSets []*appsv1.ReplicaSet) ([]ObjectChange, error) {
	var changes []ObjectChange
	for _, rs := range replicaSets {
		change, needed, err := p.podTemplateLabelChange(workloadRef("ReplicaSet", rs), &rs.Spec.Template)
		if err != nil {
			return nil, err
		}
		if needed {
			changes = append(changes, change)
		}
	}
	return changes, nil
}
