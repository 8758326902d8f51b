package routes

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// Cause says why Kubernetes has taken a pod out of a Service. It is empty if Kubernetes hasn't done so.
type Cause string

// The causes. They are label values of a metric.
const (
	Terminating Cause = "terminating"
	Deselected  Cause = "deselected"
	Unready     Cause = "unready"
)

// causeOf returns why a Service doesn't route to a pod. The result is empty if Rollcall has taken the pod out, because
// the Failover then decides about the connections.
func causeOf(pod *corev1.Pod, s Service) Cause {
	isListed, isRouted := s.Find(pod)
	hasSelector := len(s.Spec.Selector) > 0
	switch {
	case isRouted:
		return ""
	case pod.DeletionTimestamp != nil:
		return Terminating
	case hasSelector && !Selects(s.Service, pod), !hasSelector && !isListed:
		return Deselected
	case !hasSelector, isUnreadyByItself(pod):
		return Unready
	}
	return ""
}

// isUnreadyByItself is false for a pod that only Rollcall's readiness gate keeps from being ready.
func isUnreadyByItself(pod *corev1.Pod) bool {
	if v1alpha1.GateOf(pod) == corev1.ConditionFalse {
		return conditionOf(pod, corev1.ContainersReady).Status == corev1.ConditionFalse
	}
	return conditionOf(pod, corev1.PodReady).Status == corev1.ConditionFalse
}

// hasBeenReady is false for a pod that is still starting. Such a pod hasn't left its Services.
func hasBeenReady(pod *corev1.Pod) bool {
	ready := conditionOf(pod, corev1.PodReady)
	return ready.Status == corev1.ConditionTrue || slices.ContainsFunc(pod.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool {
		return s.State.Running != nil && ready.LastTransitionTime.After(s.State.Running.StartedAt.Time)
	})
}

func conditionOf(pod *corev1.Pod, kind corev1.PodConditionType) corev1.PodCondition {
	for _, c := range pod.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.PodCondition{}
}

// readinessPeriod returns the longest time between two readiness probes of a container.
func readinessPeriod(pod *corev1.Pod) (longest time.Duration) {
	for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		if c.ReadinessProbe != nil {
			longest = max(longest, time.Duration(c.ReadinessProbe.PeriodSeconds)*time.Second)
		}
	}
	return longest
}

// AreReplicas reports whether two pods of a namespace have the same owner, or run the same application according to
// their labels. A connection between them is probably a link such as replication.
func AreReplicas(a, b *corev1.Pod) bool {
	if owner, other := metav1.GetControllerOfNoCopy(a), metav1.GetControllerOfNoCopy(b); owner != nil && other != nil && owner.UID == other.UID {
		return true
	}
	type application struct{ app, name, instance string }
	of := func(p *corev1.Pod) application {
		return application{p.Labels["app"], p.Labels[pods.NameLabel], p.Labels["app.kubernetes.io/instance"]}
	}
	first := of(a)
	return (first.app != "" || first.name != "") && first == of(b)
}
