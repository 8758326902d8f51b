package adoption

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// RolloutKind is the kind of Argo Rollouts.
var RolloutKind = schema.GroupVersionKind{Group: "argoproj.io", Version: "v1alpha1", Kind: "Rollout"}

// rolloutHashLabel is the label that Argo uses to distinguish the ReplicaSets of a Rollout.
const rolloutHashLabel = "rollouts-pod-template-hash"

// planArgoRollout changes the pod template of a Rollout without restarting its pods.
//
// Argo looks for a ReplicaSet with the hash of the pod template, and then for one with an equal
// template (FindNewReplicaSet in utils/replicaset). The plan changes the ReplicaSets first, which
// keeps their hashes, and then the Rollout. In between, Argo must have seen the ReplicaSets, but no
// status shows that.
//
// The change can't be undone without restarting the pods. After the change, the Rollout matches its ReplicaSet only by
// the template, and no longer by the hash.
func (p *planner) planArgoRollout(pod *corev1.Pod, current *appsv1.ReplicaSet, r *unstructured.Unstructured) error {
	rollout := workloadRef(RolloutKind.Kind, r)
	object, template, err := p.rolloutTemplate(r, rollout)
	if err != nil {
		return err
	}
	change, needed, err := p.podTemplateLabelChange(object, template)
	if err != nil || !needed && p.serviceSelectsAcceptingLabel() {
		return err
	}
	status := func(field string) string {
		s, _, _ := unstructured.NestedString(r.Object, "status", field)
		return s
	}
	replicaSets := p.replicaSetsOf(r)
	stable := status("stableRS")
	if stable == "" || stable != status("currentPodHash") || current.Labels[rolloutHashLabel] != stable ||
		slices.ContainsFunc(replicaSets, func(rs *appsv1.ReplicaSet) bool { return rs.UID != current.UID && hasReplicas(rs) }) {
		return fmt.Errorf("%s is being rolled out (pod %s belongs to ReplicaSet %s). Wait until it is healthy, and run this command again: "+
			"kubectl argo rollouts status %s -n %s",
			rollout, pod.Name, current.Name, r.GetName(), r.GetNamespace())
	}
	if !needed {
		return nil
	}
	for _, strategy := range []string{"canary", "blueGreen"} {
		if _, has, _ := unstructured.NestedFieldNoCopy(r.Object, "spec", "strategy", strategy, "antiAffinity"); has {
			return fmt.Errorf("%s has spec.strategy.%s.antiAffinity, so its pods restart when the pod template changes. "+
				"Add the label %s: %q to the pod template of %s yourself, and run this command again when it is rolled out",
				rollout, strategy, acceptingLabelKey, labelValueTrue, object)
		}
	}
	for _, rs := range replicaSets {
		if rs.UID != current.UID && templatesEqual(&rs.Spec.Template, &current.Spec.Template, acceptingLabelKey) {
			return fmt.Errorf("%s has another ReplicaSet %s that differs from the current one only in the label, and Argo would switch to it. "+
				"Delete it (it has no pods), and run this command again: kubectl delete replicaset %s -n %s",
				rollout, rs.Name, rs.Name, rs.Namespace)
		}
	}
	replicaSetChanges, err := p.replicaSetChanges(replicaSets)
	if err != nil {
		return err
	}
	p.warnIfWorkloadHasOwner(r, rollout.String())
	p.addStep("Add the label to the pod templates of its ReplicaSets. Old revisions get it too, so that a rollback keeps it.",
		WaitFixedDelay, replicaSetChanges)
	waitFor := WaitObservedGeneration
	if object != rollout {
		waitFor = WaitFixedDelay
	}
	p.addStep(p.templateStepTitle(object.Kind.Kind)+" No pod restarts, because a ReplicaSet has the same template.", waitFor, []ObjectChange{change})
	return nil
}

// rolloutTemplate returns the pod template of a Rollout, and the object that contains it: the Rollout,
// or the Deployment in its spec.workloadRef.
func (p *planner) rolloutTemplate(r *unstructured.Unstructured, rollout ObjectRef) (ObjectRef, *corev1.PodTemplateSpec, error) {
	ref, _, _ := unstructured.NestedStringMap(r.Object, "spec", "workloadRef")
	if len(ref) == 0 {
		fields, _, err := unstructured.NestedMap(r.Object, "spec", "template")
		var template corev1.PodTemplateSpec
		if err == nil {
			err = runtime.DefaultUnstructuredConverter.FromUnstructured(fields, &template)
		}
		if err != nil {
			return rollout, nil, fmt.Errorf("the pod template of %s can't be read: %w", rollout, err)
		}
		return rollout, &template, nil
	}
	for i := range p.Deployments {
		d := &p.Deployments[i]
		if ref["kind"] != "Deployment" || d.Name != ref["name"] {
			continue
		}
		object := workloadRef("Deployment", d)
		if slices.ContainsFunc(p.replicaSetsOf(d), hasReplicas) {
			return object, nil, fmt.Errorf("%s still runs pods, beside those of %s. Scale it down, and run this command again: "+
				"kubectl scale %s -n %s --replicas=0",
				object, rollout, object, d.Namespace)
		}
		return object, &d.Spec.Template, nil
	}
	return rollout, nil, fmt.Errorf("%s takes its pod template from %s %s, which this command can't change. "+
		"Add the label %s: %q there, and run this command again when the pods have it",
		rollout, ref["kind"], ref["name"], acceptingLabelKey, labelValueTrue)
}
