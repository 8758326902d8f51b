package prestop

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// FailsToCreatePods reports whether the cluster has refused the ReplicaSet's last pod. Kubernetes writes the condition
// before its next attempt.
//
// Any cause counts. The condition keeps the message of the first refusal, so a later one may be due to the hook.
func FailsToCreatePods(rs *appsv1.ReplicaSet) bool {
	return slices.ContainsFunc(rs.Status.Conditions, func(c appsv1.ReplicaSetCondition) bool {
		return c.Type == appsv1.ReplicaSetReplicaFailure && c.Status == corev1.ConditionTrue && c.Reason != "FailedDelete"
	})
}

// WasRefused reports whether a pod lacks the hook because of a refusal. The ReplicaSet's condition ends with the first
// pod that passes, so that pod is the record for the later ones.
func WasRefused(p metav1.Object) bool {
	return isMarked(p) && p.GetAnnotations()[v1alpha1.PreStopSkippedAnnotation] == string(v1alpha1.PreStopRefused)
}
