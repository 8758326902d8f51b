// Package drain checks whether a pod can be drained, and follows the progress. The controller moves the clients.
package drain

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// Check returns the Presence of a pod. It returns an error if the pod can't be drained.
func Check(ctx context.Context, c *cluster.Client, key client.ObjectKey, presenceName string) (*v1alpha1.Presence, error) {
	s, err := c.ReadPodObjects(ctx, key)
	if err != nil {
		return nil, err
	}
	if s.Pod == nil {
		return nil, c.UnknownPodError(ctx, s)
	}
	owner, reason := choosePresence(s.Presences, s.Pod, presenceName)
	if reason == "" {
		reason = drainBlockedReason(owner, s)
	}
	if reason != "" {
		return nil, output.Failuref("can't drain pod %s: %s", key.Name, reason)
	}
	return owner, nil
}

// choosePresence returns the Presence that manages a pod. If there is none, or if name is set and differs
// from that Presence's name, it returns an explanation instead.
func choosePresence(presences []v1alpha1.Presence, pod *corev1.Pod, name string) (presence *v1alpha1.Presence, reason string) {
	presence = cluster.PresenceForPod(presences, pod)
	if name != "" && (presence == nil || presence.Name != name) {
		i := slices.IndexFunc(presences, func(p v1alpha1.Presence) bool { return p.Name == name })
		switch {
		case i < 0:
			return nil, fmt.Sprintf("namespace %s has no Presence %s of servers. Leave out --presence, or list them: kubectl get presences -n %s", pod.Namespace, name, pod.Namespace)
		case !cluster.SelectsPod(&presences[i], pod):
			return nil, fmt.Sprintf("Presence %s doesn't select it. Leave out --presence, or change spec.servers.selector", name)
		}
		return nil, fmt.Sprintf("the older Presence %s selects it too, and only that one applies. Leave out --presence", presence.Name)
	}
	if presence == nil {
		return nil, fmt.Sprintf("no Presence in namespace %s selects it. Create one, or give the pod the labels of spec.servers.selector", pod.Namespace)
	}
	return presence, ""
}

// drainBlockedReason explains why draining a pod would have no effect, and how the user can fix that. It
// returns "" if nothing blocks the drain.
func drainBlockedReason(presence *v1alpha1.Presence, s *cluster.PodObjects) string {
	pod, failovers := s.Pod, s.Failovers
	if c := meta.FindStatusCondition(presence.Status.Conditions, v1alpha1.ConditionAccepted); c != nil && c.Status == metav1.ConditionFalse {
		return fmt.Sprintf("Rollcall doesn't apply its Presence %s (%s): %s", presence.Name, c.Reason, c.Message)
	}
	if pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
		return "it has ended and has no clients"
	}
	// The drain of a Service's pod takes over from a Failover of the controller.
	isHeartbeatServer := presence.Resolved().Spec.Servers.Probe.Heartbeats()
	for i := range failovers {
		fo := &failovers[i]
		if fo.Spec.Count == nil && cluster.IsFailoverInProgress(fo) && (isHeartbeatServer || fo.Spec.Reason == v1alpha1.FailoverDrain) {
			return fmt.Sprintf("Failover %s is already moving its clients. To follow it: kubectl get failover %s -n %s -w", fo.Name, fo.Name, fo.Namespace)
		}
	}
	if fo := cluster.ActiveDrainFailover(s); fo != nil {
		return fmt.Sprintf("Failover %s has drained it already. To put the server back in service: %s", fo.Name, cluster.UndrainCommand(fo))
	}
	if c := cluster.BlockingDivertCondition(presence, pod); c != nil {
		return fmt.Sprintf("Services would keep sending clients to it (%s): %s", c.Reason, c.Message)
	}
	if _, ok := presence.Annotations[v1alpha1.PausedAnnotation]; ok {
		return fmt.Sprintf("its Presence is paused. To resume: kubectl presence resume %s -n %s", presence.Name, presence.Namespace)
	}
	if _, ok := pod.Annotations[v1alpha1.PausedAnnotation]; ok {
		return fmt.Sprintf("it is paused. To resume: kubectl presence resume pod/%s -n %s", pod.Name, pod.Namespace)
	}
	if c := meta.FindStatusCondition(presence.Status.Conditions, v1alpha1.ConditionFrozen); c != nil && c.Status == metav1.ConditionTrue && c.Reason == v1alpha1.ReasonPaused {
		return `Rollcall is paused. To resume, run "rollcall resume" in a controller pod`
	}
	return ""
}
