package pods

import (
	"maps"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// HasIdentity reports whether a pod may have data or a role of its own. Only a ReplicaSet promises that its pods are
// alike. The pods of a StatefulSet, a DaemonSet or a database's operator aren't.
func HasIdentity(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner == nil || owner.Kind != "ReplicaSet"
}

// IsGeneratedLabel reports whether controllers set a label, so that it differs between the pods of one workload.
func IsGeneratedLabel(key string) bool {
	switch key {
	case appsv1.DefaultDeploymentUniqueLabelKey, appsv1.ControllerRevisionHashLabelKey, appsv1.StatefulSetPodNameLabel, appsv1.PodIndexLabel,
		"pod-template-generation", "rollouts-pod-template-hash", corev1.LabelTopologyZone, corev1.LabelTopologyRegion, v1alpha1.AcceptingLabel:
		return true
	}
	return false
}

// OwnLabels returns the labels that a pod has from its owner's template. Pods with the same ones have the same
// NetworkPolicies, unless a policy selects a generated label.
func OwnLabels(all map[string]string) map[string]string {
	own := maps.Clone(all)
	maps.DeleteFunc(own, func(key, _ string) bool { return IsGeneratedLabel(key) })
	return own
}
