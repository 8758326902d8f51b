package controllers

import (
	"slices"
	"time"

	"github.com/go-logr/logr"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

// spreadSettleTime is how long all replicas must have been ready, and the target node Alive, before a pod is evicted.
// Sooner than that, the drain of a node or a rollout may be about to remove the next replica.
const spreadSettleTime = 30 * time.Second

// choosePodToSpread returns the replica to evict from a node. It returns nil if some replica hasn't been ready for
// spreadSettleTime, or if the replicas have different revisions. It never chooses a pod with a PersistentVolumeClaim, or
// the pod self, which runs the leader.
func choosePodToSpread(replicas []corev1.Pod, node, self string, now time.Time) (chosen *corev1.Pod) {
	for i := range replicas {
		p := &replicas[i]
		if !isSettled(p, now) || revisionOf(p) != revisionOf(&replicas[0]) {
			return nil
		}
		if p.Spec.NodeName == node && p.Name != self && !hasVolumeClaim(p) {
			chosen = p
		}
	}
	return chosen
}

func isSettled(p *corev1.Pod, now time.Time) bool {
	return p.DeletionTimestamp == nil && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue && now.Sub(c.LastTransitionTime.Time) >= spreadSettleTime
	})
}

func revisionOf(p *corev1.Pod) string {
	return p.Labels[appsv1.ControllerRevisionHashLabelKey] + p.Labels[appsv1.DefaultDeploymentUniqueLabelKey]
}

// hasVolumeClaim reports whether a pod has a volume that may tie it to its node or zone.
func hasVolumeClaim(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil })
}

// nodeAllowsPod reports whether the labels and taints of a node allow a pod.
func nodeAllowsPod(node *corev1.Node, pod *corev1.Pod) bool {
	matches, err := nodeaffinity.GetRequiredNodeAffinity(pod).Match(node)
	_, isRepelled := scheduling.FindMatchingUntoleratedTaint(logr.Discard(), node.Spec.Taints, pod.Spec.Tolerations,
		func(t *corev1.Taint) bool { return t.Effect != corev1.TaintEffectPreferNoSchedule }, false)
	return err == nil && matches && !isRepelled && !node.Spec.Unschedulable && node.DeletionTimestamp == nil
}

// hasRoom reports whether a node has enough free resources for a pod's requests, next to the pods that already run
// there. Without room, an eviction would do harm: the pod's spread constraint would keep its replacement Pending.
func hasRoom(node *corev1.Node, podsOnNode []corev1.Pod, pod *corev1.Pod) bool {
	needed, count := resource.PodRequests(pod, resource.PodResourcesOptions{}), int64(1)
	for i := range podsOnNode {
		if pods.IsFinished(&podsOnNode[i]) {
			continue
		}
		count++
		for name, request := range resource.PodRequests(&podsOnNode[i], resource.PodResourcesOptions{}) {
			if sum, isNeeded := needed[name]; isNeeded {
				sum.Add(request)
				needed[name] = sum
			}
		}
	}
	for name, sum := range needed {
		if sum.Cmp(node.Status.Allocatable[name]) > 0 {
			return false
		}
	}
	return count <= node.Status.Allocatable.Pods().Value()
}
