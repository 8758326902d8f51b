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

// workloads plans the changes of the pod templates.
func (p *planner) workloads() error {
	done := map[types.UID]bool{}
	for _, pod := range p.live {
		owner := metav1.GetControllerOf(pod)
		if owner == nil {
			if !p.Undo {
				p.note("Pod %s belongs to no workload. If you recreate it, give it the label %s: %q. Otherwise the Service won't route to it.", pod.Name, key, on)
			}
			continue
		}
		if done[owner.UID] {
			continue
		}
		known, err := p.workload(pod, owner)
		if err != nil {
			return err
		}
		done[owner.UID] = known
	}
	return nil
}

// workload plans the change of a pod's owner. It returns true if this is enough for all pods of
// that owner.
func (p *planner) workload(pod *corev1.Pod, owner *metav1.OwnerReference) (known bool, err error) {
	switch w := p.listed[owner.UID].is.(type) {
	case *appsv1.ReplicaSet:
		return p.replicaSet(pod, w)
	case *appsv1.StatefulSet:
		return true, p.statefulSet(w)
	case *appsv1.DaemonSet:
		return true, p.daemonSet(w)
	}
	return false, p.foreign(pod, owner.Kind, owner.Name)
}

// foreign handles a workload whose pod template this command can't change.
func (p *planner) foreign(pod *corev1.Pod, kind, name string) error {
	switch _, has := pod.Labels[key]; {
	case p.Undo:
		p.note("%s %s creates pod %s. If its pod template has the label %s, remove it there.", kind, name, pod.Name, key)
	case !has:
		return fmt.Errorf("%s %s creates pod/%s, and this command can't change its pod template. Add the label %s: %q there, and run this command again when the pods have it",
			kind, name, pod.Name, key, on)
	default:
		p.note("%s %s creates pod %s. Make sure that its pod template has the label %s: %q. Otherwise the Service won't route to new pods.", kind, name, pod.Name, key, on)
	}
	return nil
}

// managed adds a note if another object owns a workload, and may revert the change.
func (p *planner) managed(o metav1.Object, name string) {
	if owner := metav1.GetControllerOf(o); owner != nil {
		p.note("%s belongs to %s %s, which may revert the change. Make the change there as well.", name, owner.Kind, owner.Name)
	}
}

func (p *planner) replicaSet(pod *corev1.Pod, rs *appsv1.ReplicaSet) (known bool, err error) {
	owner := metav1.GetControllerOf(rs)
	if owner == nil {
		change, needed, err := p.template(objectOf("ReplicaSet", rs), &rs.Spec.Template)
		if needed {
			p.step(p.templated("ReplicaSet")+" No pod restarts.", Observed, []Change{change})
		}
		return true, err
	}
	switch w := p.listed[owner.UID].is.(type) {
	case *appsv1.Deployment:
		return true, p.deployment(pod, rs, w)
	case *unstructured.Unstructured:
		return true, p.argo(pod, rs, w)
	}
	return false, p.foreign(pod, owner.Kind, owner.Name)
}

func (p *planner) statefulSet(s *appsv1.StatefulSet) error {
	object := objectOf("StatefulSet", s)
	change, needed, err := p.template(object, &s.Spec.Template)
	rolling := s.Spec.UpdateStrategy.Type != appsv1.OnDeleteStatefulSetStrategyType
	var partition int32
	if r := s.Spec.UpdateStrategy.RollingUpdate; rolling && r != nil && r.Partition != nil {
		partition = *r.Partition
	}
	switch {
	case err != nil:
		return err
	case needed && partition > 0:
		return fmt.Errorf("%s has spec.updateStrategy.rollingUpdate.partition %d, so Kubernetes would recreate the pods below it from the old template, without the label. Set the partition to 0, wait for %s, and run this command again",
			object, partition, p.rollout(object))
	case !needed && !p.Undo && !p.following() && rolling && s.Status.CurrentRevision != s.Status.UpdateRevision:
		return fmt.Errorf("%s is being rolled out, and may still create pods without the label. Wait for %s, and run this command again", object, p.rollout(object))
	case needed:
		p.managed(s, object.String())
		limit := 1
		if r := s.Spec.UpdateStrategy.RollingUpdate; r != nil {
			limit = atOnce(r.MaxUnavailable, len(p.live))
		}
		return p.restarting(object, s.UID, change, rolling, limit, false)
	}
	return nil
}

func (p *planner) daemonSet(d *appsv1.DaemonSet) error {
	object := objectOf("DaemonSet", d)
	change, needed, err := p.template(object, &d.Spec.Template)
	if err != nil || !needed {
		return err
	}
	p.managed(d, object.String())
	limit, surges := 1, false
	if r := d.Spec.UpdateStrategy.RollingUpdate; r != nil {
		limit, surges = atOnce(r.MaxUnavailable, len(p.live)), r.MaxSurge != nil && atOnce(r.MaxSurge, len(p.live)) > 0
	}
	return p.restarting(object, d.UID, change, d.Spec.UpdateStrategy.Type != appsv1.OnDeleteDaemonSetStrategyType, limit, surges)
}

// restarting changes a pod template for which Kubernetes restarts the pods, unless rolling is false
// (OnDelete). Kubernetes restarts at most limit pods at once. surges is true if it starts new pods
// before it stops old ones.
func (p *planner) restarting(object Object, uid types.UID, change Change, rolling bool, limit int, surges bool) error {
	left := p.remaining(uid)
	switch {
	case !rolling:
		p.step(p.templated(object.Kind.Kind)+" No pod restarts, because the updateStrategy is OnDelete.", Observed, []Change{change})
	case left > 0 && left <= limit && !surges:
		return fmt.Errorf("%s has the updateStrategy RollingUpdate, so Kubernetes restarts its pods when the pod template changes, and service/%s would have no endpoints meanwhile. Set spec.updateStrategy.type to OnDelete first, or start more pods",
			object, p.Service.Name)
	case !p.Restart:
		return fmt.Errorf("%s has the updateStrategy RollingUpdate, so Kubernetes restarts its pods when the pod template changes. Add --restart to allow that, or set spec.updateStrategy.type to OnDelete first",
			object)
	default:
		p.step(p.templated(object.Kind.Kind)+" THIS RESTARTS ALL ITS PODS, one after another. The next step waits for that.", RolledOut, []Change{change})
	}
	return nil
}

// remaining returns how many ready pods of the Service a workload has. If other workloads have
// ready pods too, it returns math.MaxInt.
func (p *planner) remaining(of types.UID) int {
	n := 0
	for _, pod := range p.live {
		switch {
		case !ready(pod) || pod.Labels[key] == off:
		case owned(pod, of):
			n++
		default:
			return math.MaxInt
		}
	}
	return n
}

// atOnce converts a number or a percentage of pods. The default is 1.
func atOnce(v *intstr.IntOrString, total int) int {
	if v == nil {
		return 1
	}
	n, err := intstr.GetScaledValueFromIntOrPercent(v, total, true)
	if err != nil {
		return total
	}
	return n
}

// templated returns the title of a step that changes a pod template.
func (p *planner) templated(kind string) string {
	if p.Undo {
		return "Remove the label from the pod template of the " + kind + "."
	}
	return "Add the label to the pod template of the " + kind + ", for new pods."
}

// rollout returns the command that waits for the rollout of a workload.
func (p *planner) rollout(o Object) string {
	return "kubectl rollout status " + strings.ToLower(o.Kind.Kind) + "/" + o.Name + " -n " + p.Service.Namespace
}

// template returns the change that a pod template needs, if any.
func (p *planner) template(o Object, t *corev1.PodTemplateSpec) (change Change, needed bool, err error) {
	value, has := t.Labels[key]
	if has && value != on {
		return Change{}, false, fmt.Errorf("the pod template of %s has the label %s: %q. Set it to %q, or remove it, and run this command again", o, key, value, on)
	}
	return Change{Object: o, Edits: []Edit{{Path: []string{"spec", "template", "metadata", "labels", key}, From: some(value), To: some(p.want)}}}, value != p.want, nil
}

// templates returns the changes that the pod templates of ReplicaSets need.
func (p *planner) templates(all []*appsv1.ReplicaSet) ([]Change, error) {
	var changes []Change
	for _, rs := range all {
		change, needed, err := p.template(objectOf("ReplicaSet", rs), &rs.Spec.Template)
		if err != nil {
			return nil, err
		}
		if needed {
			changes = append(changes, change)
		}
	}
	return changes, nil
}
